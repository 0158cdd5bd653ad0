package guard

import (
	"errors"
	"net/http/httptest"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/internal/testing/testissuer"
)

func statusOfRefusal(err error) int {
	switch {
	case err == nil:
		return 200
	case errors.As(err, new(*UnauthenticatedError)):
		return 401
	case errors.As(err, new(*api.UnavailableError)):
		return 503
	}
	return 500
}

func guardWithClock(t *testing.T, p *access.Policy, offset time.Duration, hasMajority bool) *Guard {
	policies := new(fixedPolicy)
	policies.policy.Store(p)
	return New(t.Context(), Config{
		ClockOffset:  func() (time.Duration, bool) { return offset, hasMajority },
		IsClockWrong: func() bool { return true }, // a hint, which may be stale
	}, policies)
}

func TestOnlyAWrongClockTurnsARefusalInto503(t *testing.T) {
	issuer, forger := testissuer.New(t), testissuer.New(t)
	token, id, hash := access.NewToken([access.TokenRandomBytes]byte{1})
	unknown, _, _ := access.NewToken([access.TokenRandomBytes]byte{2})
	expiry := time.Now().Add(-time.Second)
	p := policyWithIssuer(issuer)
	p.Issuers[0].JWKS = issuer.JWKS()
	p.Tokens = []access.Token{{ID: id, Name: "job", Hash: hash, ExpiresAt: expiry}}
	expired := issuer.JWT("job", -time.Second)
	early := issuer.Sign(testissuer.Claims{
		"nbf": time.Now().Add(time.Hour).Unix(), "exp": time.Now().Add(2 * time.Hour).Unix(),
	})
	forged := forger.Sign(testissuer.Claims{"iss": issuer.URL, "exp": expiry.Unix()})
	for name, test := range map[string]struct {
		token       string
		offset      time.Duration
		hasMajority bool
		want        int
	}{
		"a token at a fast node":      {token, time.Minute, true, 503},
		"a JWT at a fast node":        {expired, time.Minute, true, 503},
		"a fresh JWT at a slow node":  {early, -time.Hour, true, 503},
		"valid by both times":         {issuer.Sign(nil), time.Minute, true, 200},
		"a token, less than a minute": {token, 59 * time.Second, true, 401},
		"a JWT, less than a minute":   {expired, 59 * time.Second, true, 401},
		"no majority":                 {token, time.Minute, false, 401},
		"a token, expired by both":    {token, -time.Hour, true, 401},
		"a JWT, expired by both":      {issuer.JWT("job", -time.Hour), time.Minute, true, 401},
		"an unknown token":            {unknown, time.Minute, true, 401},
		"a JWT without a grant":       {issuer.JWT("visitor", -time.Second), time.Minute, true, 401},
		"a JWT with a wrong key":      {forged, time.Minute, true, 401},
	} {
		g := guardWithClock(t, p, test.offset, test.hasMajority)
		for range 2 { // the first request must not leave the JWT in the cache
			r := httptest.NewRequest("GET", "/", nil)
			r.Header.Set("Authorization", "Bearer "+test.token)
			if err := g.Identify(r, new(Caller)); statusOfRefusal(err) != test.want {
				t.Errorf("%s: got %v, want the status %d", name, err, test.want)
			}
		}
	}
}

func TestWaitThatAWrongClockEndsGets503(t *testing.T) {
	expiry := time.Now()
	waiter := &Caller{Caller: access.Caller{Name: "job", TokenID: "a", ExpiresAt: expiry}}
	current := &access.Policy{Tokens: []access.Token{{ID: "a", Name: "job", ExpiresAt: expiry}}}
	for name, test := range map[string]struct {
		policy *access.Policy
		offset time.Duration
		want   int
	}{
		"a fast clock":  {current, time.Hour, 503},
		"a right clock": {current, 0, 401},
		"revoked":       {&access.Policy{}, time.Hour, 401},
	} {
		err := guardWithClock(t, test.policy, test.offset, true).LostAccess(t.Context(), waiter)
		if statusOfRefusal(err) != test.want {
			t.Errorf("%s: got %v, want the status %d", name, err, test.want)
		}
	}
}

func TestSlowClockRevivesNoToken(t *testing.T) {
	issuer := testissuer.New(t)
	token, id, hash := access.NewToken([access.TokenRandomBytes]byte{1})
	p := policyWithIssuer(issuer)
	p.Issuers[0].JWKS = issuer.JWKS()
	p.Tokens = []access.Token{{ID: id, Name: "job", Hash: hash, ExpiresAt: time.Now().Add(time.Hour)}}
	for _, text := range []string{token, issuer.JWT("job", time.Hour)} {
		r := httptest.NewRequest("GET", "/", nil)
		r.Header.Set("Authorization", "Bearer "+text)
		var earlier Caller
		if err := guardWithClock(t, p, 0, true).Identify(r, &earlier); err != nil {
			t.Fatal(err)
		}
		for name, test := range map[string]struct {
			offset      time.Duration
			hasMajority bool
			want        int
		}{
			"expired for the majority": {-2 * time.Hour, true, 401},
			"valid for the majority":   {-30 * time.Minute, true, 200},
			"no majority":              {-2 * time.Hour, false, 200},
		} {
			g := guardWithClock(t, p, test.offset, test.hasMajority)
			if err := g.Identify(r, new(Caller)); statusOfRefusal(err) != test.want {
				t.Errorf("%s: a new request got %v, want the status %d", name, err, test.want)
			}
			if err := g.LostAccess(t.Context(), &earlier); statusOfRefusal(err) != test.want {
				t.Errorf("%s: a wait got %v, want the status %d", name, err, test.want)
			}
			if isCurrent, err := g.IsCurrent(t.Context(), &earlier); err != nil || isCurrent != (test.want == 200) {
				t.Errorf("%s: IsCurrent returned %v, %v", name, isCurrent, err)
			}
		}
	}
}
