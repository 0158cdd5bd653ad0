package oidc

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/access"
	"lockd/internal/testing/testissuer"
)

func TestKeysAreFetchedBeforeTheFirstJWT(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	f.Maintain(f.policy, time.Now())
	f.fetcher.running.Wait()
	f.issuer.GoDown()
	f.wantAccepted(f.issuer.Sign(nil))
	if got := f.Fetch(t.Context(), &f.policy.Issuers[0]); got.Keys != 1 || got.Fault == nil || got.IsPending {
		t.Errorf("the status is %+v", got)
	}
	f.configure(func(i *access.Issuer) { i.RenewBySecret = true }) // which an admin may do during the outage
	f.refresh()
	f.wantAccepted(f.issuer.Sign(nil))
}

func TestSetWithoutUsableKeysIsAFault(t *testing.T) {
	f := newFixture(t, testissuer.New(t))
	var log strings.Builder
	var results []bool
	f.fetcher.cfg.Logger = zerolog.New(&log)
	f.fetcher.cfg.CountFetch = func(_ string, ok bool) { results = append(results, ok) }
	jwt := f.issuer.Sign(nil)
	f.wantAccepted(jwt)
	f.issuer.Override(func(w http.ResponseWriter, _ *http.Request) { // serves as both documents
		io.WriteString(w, `{"issuer":"`+f.issuer.URL+`","jwks_uri":"`+f.issuer.URL+`","keys":[{"kty":"new"}]}`)
	})
	f.refresh()
	if got := f.Status(&f.policy.Issuers[0]); got.Keys != 0 || got.Fault == nil || len(results) != 2 || results[1] {
		t.Errorf("the status is %+v, and the results are %v", got, results)
	}
	for _, want := range []string{"has dropped a key", "is ignored", "has no keys"} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("%q is not in %s", want, &log)
		}
	}
	f.wantRefused(jwt, "no usable key")

	f.issuer.ComeUp()
	f.Maintain(f.policy, time.Now())
	f.fetcher.running.Wait()
	if got := f.Status(&f.policy.Issuers[0]); got.Keys != 1 || got.Fault != nil {
		t.Errorf("after the next maintenance, the status is %+v", got)
	}
}

func TestIssuersShareAURL(t *testing.T) {
	f, staging := newFixture(t, testissuer.New(t)), testissuer.New(t)
	f.policy.Issuers = append(f.policy.Issuers,
		access.Issuer{Name: "staging", URL: f.issuer.URL, Audience: "staging", NameClaim: "sub", JWKS: staging.JWKS()})
	f.policy.Grants = append(f.policy.Grants,
		access.Grant{Name: "staging:job", Rules: access.Rules{{Verb: access.Read}}})
	jwt := staging.Sign(claims{"iss": f.issuer.URL, "aud": "staging", "jti": "run-7"})
	for range 2 { // the second time from the cache
		c, err := f.Verify(t.Context(), f.policy, jwt, time.Now())
		if c.Name != "staging:job" || c.JWTID != "run-7" {
			t.Errorf("got %+v, %v", c, err)
		}
	}
	f.wantAccepted(f.issuer.Sign(nil))
	f.wantRefused(staging.Sign(claims{"iss": f.issuer.URL}), "no usable key")
	f.wantRefused(f.issuer.Sign(claims{"aud": []string{"lockd", "staging"}}), "issuers ci and staging")
	f.wantRefused(f.issuer.Sign(claims{"aud": "vault"}), `"lockd" or "staging"`)
}
