package httpapi

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"lockd/internal/access"
	"lockd/internal/testing/testissuer"
)

// startWithIssuer starts a server at which the issuer's subject "job" may read.
func startWithIssuer(t *testing.T, issuer *testissuer.Issuer) *node {
	return start(t, &fakeService{policy: &access.Policy{
		Issuers: []access.Issuer{{Name: "ci", URL: issuer.URL, Audience: testissuer.Audience, NameClaim: "sub"}},
		Grants: []access.Grant{
			{Name: "ci:job", Rules: access.Rules{{Verb: access.Read}}},
			{Name: access.Anyone, Rules: access.Rules{{Verb: access.Read}}}, // which a refused JWT must not get
		},
	}})
}

func TestJWTWorksInTheAPIAndTheWebPages(t *testing.T) {
	issuer := testissuer.New(t)
	n := startWithIssuer(t, issuer)
	for _, path := range []string{"/v1/cluster", "/ui/cluster"} {
		a := n.ask("GET", path, "", bearer(issuer.Sign(nil))...)
		if a.status != http.StatusOK || a.header.Get("Lockd-Token-Expires") != "" {
			t.Errorf("%s: %d %v", path, a.status, a.header)
		}
		a = n.ask("GET", path, "", bearer(issuer.JWT("<b>visitor", time.Hour))...)
		if a.status != http.StatusUnauthorized || !strings.Contains(a.text, "no grant covers its name") {
			t.Errorf("%s without a grant: %d %s", path, a.status, a.text)
		}
		if strings.HasPrefix(path, "/ui/") && strings.Contains(a.text, "<b>visitor") {
			t.Errorf("a claim has become HTML: %s", a.text)
		}
	}
	refusal := n.ask("POST", acquirePath, "", bearer(issuer.Sign(nil))...).wantProblem(http.StatusForbidden, "forbidden")
	if refusal["needs"] != "lock:jobs/nightly" {
		t.Errorf("the refusal is %v", refusal)
	}
}

func TestLargestJWTFitsInTheHeader(t *testing.T) {
	issuer := testissuer.New(t)
	n := prepare(t, &fakeService{policy: &access.Policy{
		Issuers: []access.Issuer{{Name: "ci", URL: issuer.URL, Audience: "lockd", NameClaim: "sub", JWKS: issuer.JWKS()}},
		Grants:  []access.Grant{{Name: "ci:job", Rules: access.Rules{{Verb: access.Read}}}},
	}})
	n.http.Config = NewHTTPServer(n.server)
	n.http.Start()
	for padding, want := range map[int]int{11_900: http.StatusOK, 12_300: http.StatusUnauthorized} {
		jwt := issuer.Sign(testissuer.Claims{"groups": strings.Repeat("g", padding)})
		if a := n.ask("GET", "/v1/cluster", "", bearer(jwt)...); a.status != want {
			t.Errorf("a JWT of %d bytes: %d %s", len(jwt), a.status, a.text)
		}
	}
}

func TestJWTOfAnUnreachableIssuerIsRetryable(t *testing.T) {
	t.Parallel() // the node waits for the issuer
	issuer := testissuer.New(t)
	issuer.GoDown()
	a := startWithIssuer(t, issuer).ask("GET", "/v1/cluster", "", bearer(issuer.Sign(nil))...)
	a.wantProblem(http.StatusServiceUnavailable, "unavailable")
	if a.header.Get("Retry-After") == "" {
		t.Errorf("the header is %v", a.header)
	}
}
