package oidc

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"lockd/internal/access"
	"lockd/internal/testing/testissuer"
)

type claims = testissuer.Claims

// fixture is a Verifier with the issuer "ci", whose subjects that begin with "job" have a grant.
type fixture struct {
	*Verifier
	t      testing.TB
	issuer *testissuer.Issuer
	policy *access.Policy
}

func newFixture(t testing.TB, issuer *testissuer.Issuer) *fixture {
	f := &fixture{Verifier: New(Config{}), t: t, issuer: issuer}
	t.Cleanup(f.Close)
	f.fetcher.minInterval, f.fetcher.maxWait = 0, time.Minute
	f.configure(func(*access.Issuer) {})
	return f
}

func (f *fixture) configure(change func(*access.Issuer)) {
	issuer := access.Issuer{Name: "ci", URL: f.issuer.URL, Audience: testissuer.Audience, NameClaim: "sub"}
	change(&issuer)
	f.policy = &access.Policy{
		Issuers: []access.Issuer{issuer},
		Grants:  []access.Grant{{Name: "ci:job*", Rules: access.Rules{{Verb: access.Lock}}}},
	}
}

func (f *fixture) verify(text string) error {
	_, err := f.Verify(f.t.Context(), f.policy, text, time.Now())
	return err
}

func (f *fixture) wantAccepted(text string) {
	f.t.Helper()
	if err := f.verify(text); err != nil {
		f.t.Errorf("not accepted: %v", err)
	}
}

func (f *fixture) wantRefused(text, reason string) {
	f.t.Helper()
	err := f.verify(text)
	if _, ok := errors.AsType[*RefusedError](err); !ok || !strings.Contains(err.Error(), reason) {
		f.t.Errorf("got %v, want a refusal with %q", err, reason)
	} else if strings.Contains(err.Error(), text) {
		f.t.Errorf("the error has the JWT: %v", err)
	}
}

func (f *fixture) wantUnavailable(text string) {
	f.t.Helper()
	if err := f.verify(text); !errors.As(err, new(*KeysUnavailableError)) {
		f.t.Errorf("got %v, want unavailable keys", err)
	}
}

// refresh runs the periodic refresh to its end.
func (f *fixture) refresh() {
	f.Maintain(f.policy, time.Now().Add(refreshInterval))
	f.fetcher.running.Wait()
}

// signWith returns a JWT with valid claims and no key id.
func (f *fixture) signWith(algorithm jose.SignatureAlgorithm, key any, options *jose.SignerOptions) string {
	payload := must(base64.RawURLEncoding.DecodeString(strings.Split(f.issuer.Sign(nil), ".")[1]))
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, options))
	return must(must(signer.Sign(payload)).CompactSerialize())
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestValidJWTs(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	expiry := time.Now().Add(time.Hour).Truncate(time.Second)
	c, err := f.Verify(t.Context(), f.policy, f.issuer.Sign(claims{"sub": "job:7", "exp": expiry.Unix()}), time.Now())
	if err != nil || c.Name != "ci:job:7" || !c.ExpiresAt.Equal(expiry) || !c.MaySome(access.Lock, "") {
		t.Errorf("got %+v, %v", c, err)
	}
	f.wantAccepted(f.issuer.Sign(claims{"aud": []string{"other", testissuer.Audience}}))
	f.wantAccepted(f.issuer.Sign(claims{"nbf": time.Now().Add(maxClockLag / 2).Unix()}))
	f.wantAccepted(f.issuer.Sign(claims{"exp": float64(expiry.Unix()) + 0.5, "iat": nil}))
	f.wantAccepted(f.issuer.SignWithHeader(claims{"kid": nil}, nil))
	if got := f.issuer.Requests(); got != 2 {
		t.Errorf("%d requests, want one for each document", got)
	}
}

func TestInvalidJWTs(t *testing.T) {
	f, stranger := newFixture(t, testissuer.New(t)), testissuer.New(t)
	sign, now := f.issuer.Sign, time.Now()
	valid, other := strings.Split(sign(nil), "."), strings.Split(sign(claims{"sub": "job2"}), ".")
	unsigned := f.issuer.SignWithHeader(claims{"alg": "none"}, nil)
	_, ownKey, _ := ed25519.GenerateKey(nil)
	f.wantAccepted(strings.Join(valid, "."))
	for name, tt := range map[string]struct{ text, reason string }{
		"wrong audience":    {sign(claims{"aud": "vault"}), `audience is "vault": request one for the audience "lockd"`},
		"no audience":       {sign(claims{"aud": nil}), "audience"},
		"expired":           {sign(claims{"exp": now.Unix() - 1}), "expired at"},
		"no expiry":         {sign(claims{"exp": nil}), "no expiry"},
		"expiry in capital": {sign(claims{"exp": nil, "EXP": now.Unix() + 3600}), "no expiry"},
		"expiry as text":    {sign(claims{"exp": "never"}), "claims are malformed"},
		"milliseconds":      {sign(claims{"exp": now.UnixMilli()}), "seconds since 1970"},
		"not yet valid":     {sign(claims{"nbf": now.Unix() + 3000}), "not valid before"},
		"unknown issuer":    {stranger.Sign(nil), "is unknown"},
		"no issuer":         {sign(claims{"iss": nil}), "is unknown"},
		"longer issuer":     {sign(claims{"iss": f.issuer.URL + "/"}), "is unknown"},
		"control in issuer": {sign(claims{"iss": "\x1b[2J\u202e"}), `"\x1b[2J\u202e"`},
		"no subject":        {sign(claims{"sub": nil}), `claim "sub"`},
		"long subject":      {sign(claims{"sub": strings.Repeat("job", 100)}), "cannot be a name"},
		"subject of lines":  {sign(claims{"sub": "job\nadmin"}), "cannot be a name"},
		"no grant":          {sign(claims{"sub": "visitor"}), `no grant covers its name "ci:visitor"`},
		"alg none":          {unsigned[:strings.LastIndex(unsigned, ".")+1], `algorithm "none"`},
		"symmetric":         {f.signWith(jose.HS256, f.issuer.JWKS(), nil), `algorithm "HS256"`},
		"other algorithm":   {f.issuer.SignWithHeader(claims{"alg": "RS256"}, nil), "signature"},
		"critical header":   {f.issuer.SignWithHeader(claims{"crit": []string{"x"}, "x": 1}, nil), "signature"},
		"changed claims":    {valid[0] + "." + other[1] + "." + valid[2], "signature"},
		"no signature":      {valid[0] + "." + valid[1] + ".", "signature"},
		"two parts":         {valid[0] + "." + valid[1], "malformed"},
		"too long":          {sign(claims{"groups": strings.Repeat("g", maxJWTBytes)}), "the limit is 16384"},
		"own key":           {f.signWith(jose.EdDSA, ownKey, &jose.SignerOptions{EmbedJWK: true}), "signature"},
		"own key URLs": {
			stranger.SignWithHeader(claims{"jku": stranger.URL + testissuer.KeysPath, "x5u": stranger.URL},
				claims{"iss": f.issuer.URL}),
			"no usable key",
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := *f
			f.t = t
			f.wantRefused(tt.text, tt.reason)
		})
	}
	if stranger.Requests() != 0 || len(f.cache.jwts) != 1 {
		t.Errorf("%d requests to a URL from a JWT, and %d cached JWTs", stranger.Requests(), len(f.cache.jwts))
	}
}

func TestEmailAsName(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	f.configure(func(i *access.Issuer) { i.NameClaim = "email" })
	for _, verified := range []any{nil, true, "true"} {
		f.wantAccepted(f.issuer.Sign(claims{"sub": "1", "email": "job@example.com", "email_verified": verified}))
	}
	for _, verified := range []any{false, "false", []string{}} {
		f.wantRefused(f.issuer.Sign(claims{"email": "job@example.com", "email_verified": verified}), "not verified")
	}
}

func TestKeysFromAFile(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	strong, weak := must(rsa.GenerateKey(rand.Reader, 2048)), must(rsa.GenerateKey(rand.Reader, 1024))
	keys := []any{claims{"kty": "future"}, jose.JSONWebKey{Key: &weak.PublicKey}}
	keys = append(keys, jose.JSONWebKey{Key: &strong.PublicKey, Algorithm: "RS256"})
	var edKeys [3]ed25519.PrivateKey
	for i := range edKeys {
		_, edKeys[i], _ = ed25519.GenerateKey(nil)
	}
	keys = append(keys, jose.JSONWebKey{Key: edKeys[0].Public()})
	keys = append(keys, jose.JSONWebKey{Key: edKeys[1].Public(), Use: "enc"}, jose.JSONWebKey{Key: edKeys[2]})
	f.configure(func(i *access.Issuer) { i.JWKS = must(json.Marshal(claims{"keys": keys})) })

	f.wantAccepted(f.signWith(jose.RS256, strong, nil))
	f.wantAccepted(f.signWith(jose.EdDSA, edKeys[0], nil))
	f.wantRefused(f.signWith(jose.PS256, strong, nil), "signature")
	f.wantRefused(f.signWith(jose.RS256, weak, nil), "signature")
	f.wantRefused(f.signWith(jose.EdDSA, edKeys[1], nil), "signature")
	f.wantRefused(f.signWith(jose.EdDSA, edKeys[2], nil), "signature")
	f.wantRefused(f.issuer.Sign(nil), "no usable key")
	f.refresh()
	if f.issuer.Requests() != 0 {
		t.Error("an issuer with a JWKS file was contacted")
	}
}

func TestRotatedKeys(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	old := f.issuer.Sign(nil)
	f.wantAccepted(old)
	f.issuer.Rotate()
	fresh := f.issuer.Sign(nil)
	f.wantAccepted(fresh)
	f.wantAccepted(old)

	f.issuer.RetireOldKeys()
	before := f.issuer.Requests()
	f.Maintain(f.policy, time.Unix(0, 0))
	f.fetcher.running.Wait()
	if f.issuer.Requests() != before {
		t.Error("fresh keys were fetched again")
	}
	f.refresh()
	f.wantRefused(old, "no usable key")
	f.wantAccepted(fresh)
}

func TestIssuerIsDown(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	var counts []bool
	f.fetcher.cfg.CountFetch = func(_ string, succeeded bool) { counts = append(counts, succeeded) }
	f.issuer.GoDown()
	f.wantUnavailable(f.issuer.Sign(nil))
	f.wantRefused(f.issuer.JWT("job", -time.Minute), "expired")
	f.issuer.ComeUp()
	f.wantAccepted(f.issuer.Sign(nil))

	f.issuer.GoDown()
	f.refresh()
	f.wantAccepted(f.issuer.Sign(nil))
	f.issuer.Rotate()
	f.wantUnavailable(f.issuer.Sign(nil))
	if got := fmt.Sprint(counts); got != "[false true false false]" {
		t.Errorf("counted %s", got)
	}
}

func TestHangingIssuerDelaysOnlyUnknownKeys(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	f.wantAccepted(f.issuer.Sign(nil))
	hanging := make(chan struct{}, 1)
	f.issuer.Override(func(_ http.ResponseWriter, r *http.Request) {
		hanging <- struct{}{}
		<-r.Context().Done()
	})
	f.Maintain(f.policy, time.Now().Add(refreshInterval))
	<-hanging
	f.fetcher.maxWait = time.Nanosecond // whoever waits, fails
	f.wantAccepted(f.issuer.Sign(nil))
	f.issuer.Rotate()
	f.wantUnavailable(f.issuer.Sign(nil))
	f.Close()
	f.wantUnavailable(f.issuer.Sign(nil))
}

func TestUnknownKeysCauseFewFetches(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	f.wantAccepted(f.issuer.Sign(nil))
	f.fetcher.minInterval, f.fetcher.maxWait = time.Hour, 10*time.Millisecond
	for i := range 20 { // one at a time, or they could spend maxWait at the gate for signatures
		f.wantUnavailable(f.issuer.SignWithHeader(claims{"kid": fmt.Sprint(i)}, nil))
	}
	if got := f.issuer.Requests(); got != 2 {
		t.Errorf("%d requests, want those of the first fetch", got)
	}
}

// A fetch that began before a key was published does not prove that the key is wrong.
func TestKeyPublishedDuringAFetch(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	source := f.sourceOf(&f.policy.Issuers[0])
	stale := &fetchAttempt{done: make(chan struct{}), began: time.Now().Add(-time.Second)}
	source.pending = stale
	var request sync.WaitGroup
	request.Go(func() { f.wantAccepted(f.issuer.Sign(nil)) })
	stale.done <- struct{}{} // the request has joined the stale attempt, which found nothing
	source.mu.Lock()
	source.pending = nil
	source.mu.Unlock()
	close(stale.done)
	request.Wait()
}

func TestCachedJWTFollowsThePolicy(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	text := f.issuer.Sign(nil)
	f.wantAccepted(text)
	cached := f.cache.get(text)
	f.configure(func(*access.Issuer) {})
	f.refresh()
	f.wantAccepted(text)
	if cached == nil || f.cache.get(text) != cached {
		t.Error("the JWT was verified again, although nothing has changed")
	}
	if _, err := f.Verify(t.Context(), f.policy, text, cached.caller.ExpiresAt); err == nil {
		t.Error("accepted at its expiry")
	}

	f.policy.Grants = nil
	f.wantRefused(text, "no grant")
	f.configure(func(i *access.Issuer) { i.Audience = "other" })
	f.wantRefused(text, "audience")
	f.configure(func(i *access.Issuer) { i.JWKS = testissuer.New(t).JWKS() })
	f.wantRefused(text, "no usable key")
	f.policy = &access.Policy{Grants: f.policy.Grants}
	f.wantRefused(text, "is unknown")
	f.Maintain(f.policy, time.Now())
	if len(f.sources) != 0 || len(f.cache.jwts) != 0 {
		t.Errorf("%d issuers and %d JWTs are left", len(f.sources), len(f.cache.jwts))
	}
}

func TestCacheIsBounded(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	f.wantAccepted(f.issuer.Sign(nil))
	f.Maintain(f.policy, time.Now().Add(2*time.Hour))
	if len(f.cache.jwts) != 0 || f.cache.bytes != 0 {
		t.Errorf("an expired JWT is left, with %d bytes", f.cache.bytes)
	}

	c, padding := newCache(), strings.Repeat("x", maxJWTBytes-8)
	const fits = maxCachedBytes / maxJWTBytes
	for i := range fits + 10 {
		text := fmt.Sprintf("%08d%s", i, padding)
		c.put(&verifiedJWT{text: text})
		c.put(&verifiedJWT{text: text})
		if c.get(text) == nil {
			t.Fatalf("JWT %d is not cached", i)
		}
	}
	if len(c.jwts) != fits || c.bytes != maxCachedBytes {
		t.Errorf("%d JWTs with %d bytes", len(c.jwts), c.bytes)
	}
}
