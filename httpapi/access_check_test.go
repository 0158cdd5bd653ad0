package httpapi

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/internal/testing/testissuer"
)

// namesFixture is a node at which the name "ci" has two valid tokens, an expired one and two grants.
type namesFixture struct {
	t       *testing.T
	node    *node
	svc     *fakeService
	secrets map[string]string // of ci's valid tokens, by id
}

func newNamesFixture(t *testing.T, isOpen, hasClientCA bool) *namesFixture {
	first, jobs := tokenFor(1, "ci", "lock:jobs")
	second, metrics := tokenFor(2, "ci", "metrics")
	_, expired := tokenFor(3, "ci", "admin")
	expired.ExpiresAt = time.Now().Add(-time.Second)
	p := policyOf(jobs, metrics, expired)
	p.Open, p.Issuers = isOpen, []access.Issuer{{Name: "github", NameClaim: "sub"}}
	for _, line := range []string{
		"a* read", "anyone read:public", "c* backup", "ci read:other", "git* admin", "github:acme/* lock:jobs",
	} {
		name, rule, _ := strings.Cut(line, " ")
		_, parsed := tokenFor(0, name, rule)
		p.Grants = append(p.Grants, access.Grant{Name: name, Rules: parsed.Rules})
	}
	svc := &fakeService{policy: p}
	return &namesFixture{
		t: t, svc: svc, node: start(t, svc, func(c *Config) { c.HasClientCA = hasClientCA }),
		secrets: map[string]string{string(jobs.ID): first, string(metrics.ID): second},
	}
}

// serve sends a request with a proof of a name, and decodes a successful response unless to is nil.
func (f *namesFixture) serve(r *http.Request, proof access.Proof, name, tokenID string, to any) int {
	f.t.Helper()
	switch proof {
	case access.TokenProof:
		r.Header.Set("Authorization", "Bearer "+f.secrets[tokenID])
	case access.CertificateProof:
		leaf := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)}
		r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{leaf}}}
	case access.SocketProof:
		r = r.WithContext(access.WithCaller(r.Context(), access.Operator(name)))
	}
	w := httptest.NewRecorder()
	f.node.server.Handler().ServeHTTP(w, r)
	if to != nil && w.Code == http.StatusOK {
		if err := json.Unmarshal(w.Body.Bytes(), to); err != nil {
			f.t.Fatal(err)
		}
	}
	return w.Code
}

func (f *namesFixture) asOperator(method, path, body string, to any) int {
	f.t.Helper()
	return f.serve(localRequest(method, path, body), access.SocketProof, "root", "", to)
}

func (f *namesFixture) can(name, needs string) (result api.AccessCheckDetails) {
	f.t.Helper()
	query := url.Values{"name": {name}, "needs": {needs}}
	if status := f.asOperator("GET", "/v1/access/check?"+query.Encode(), "", &result); status != http.StatusOK {
		f.t.Fatalf("can %s %s: %d", name, needs, status)
	}
	return result
}

func TestCheckAgreesWithRealRequests(t *testing.T) {
	requests := map[string][2]string{
		"lock:jobs/x": {"POST", "/v1/namespaces/jobs/locks/x/acquire"},
		"read:other":  {"GET", "/v1/namespaces/other/locks"},
		"read:public": {"GET", "/v1/namespaces/public/locks"},
		"metrics":     {"GET", "/metrics"}, "admin": {"GET", "/v1/access"},
	}
	for _, mode := range [][2]bool{{false, false}, {false, true}, {true, false}, {true, true}} {
		isOpen, hasClientCA := mode[0], mode[1]
		f := newNamesFixture(t, isOpen, hasClientCA)
		for _, name := range []string{"ci", "alice", "bob", access.Anyone} {
			// All the ways in which a client with this name can call.
			var ways []api.AccessVerdict
			if name == access.Anyone || isOpen && !hasClientCA {
				ways = append(ways, api.AccessVerdict{Proof: "none"})
			}
			if name != access.Anyone && hasClientCA {
				ways = append(ways, api.AccessVerdict{Proof: "certificate"})
			}
			for id := range f.secrets {
				if name == "ci" {
					ways = append(ways, api.AccessVerdict{Proof: "token", TokenID: id})
				}
			}
			for needs, request := range requests {
				isServed := func(v api.AccessVerdict) bool {
					status := f.serve(localRequest(request[0], request[1], ""), access.Proof(v.Proof), name, v.TokenID, nil)
					return status == http.StatusOK
				}
				got := f.can(name, needs)
				if got.Allowed != slices.ContainsFunc(ways, isServed) ||
					slices.ContainsFunc(got.Callers, func(v api.AccessVerdict) bool { return v.Allowed != isServed(v) }) {
					t.Errorf("open %v, client CA %v: can %s %s: %+v", isOpen, hasClientCA, name, needs, got)
				}
			}
		}
	}
}

func TestCheckOfAJWTUsesOnlyGrantsOfItsIssuer(t *testing.T) {
	f := newNamesFixture(t, false, false)
	want := []api.AccessVerdict{{Proof: "jwt", Allowed: true, Rule: "lock:jobs"}}
	if got := f.can("github:acme/shop", "lock:jobs/x"); !got.Allowed || !slices.Equal(got.Callers, want) {
		t.Errorf("with a grant: %+v", got)
	}
	for _, name := range []string{"github:acme/shop", "github:other"} {
		if got := f.can(name, "operate"); got.Allowed {
			t.Errorf("%s has the rules of git*: %+v", name, got)
		}
	}
}

func TestPatternsDoNotMatchCallersWithoutCredentials(t *testing.T) {
	f := newNamesFixture(t, false, true)
	const path = "/v1/namespaces/jobs/locks"
	f.node.ask("GET", path, "").wantStatus(http.StatusUnauthorized)
	if status := f.serve(localRequest("GET", path, ""), access.CertificateProof, "alice", "", nil); status != http.StatusOK {
		t.Errorf("alice: %d", status)
	}
}

func TestGrantWarnsOfRulesThatDiffer(t *testing.T) {
	for _, tt := range []struct {
		isOpen, hasClientCA bool
		name, rules, proof  string
		warnings            []string // a part of each
	}{
		{false, true, "ci", ``, "certificate", []string{"rules of c*", "keep their own rules"}},
		{false, true, "bob", `"read"`, "certificate", nil},
		{false, false, "bob", `"read"`, "certificate", []string{"no --client-ca"}},
		{false, false, "bob", ``, "certificate", []string{"no grant had exactly this name"}},
		{false, false, "github:acme%2F*", ``, "jwt", nil},
		{false, false, "github:acme%2F*", `"lock:lab"`, "jwt", []string{"replace lock:jobs"}},
		{false, false, "github:acme%2F*", `"lock:lab","lock:jobs"`, "jwt", nil},
		{false, false, "github:ac*", ``, "jwt", []string{"no grant had", "their own names: github:acme/*"}},
		{false, false, "github:repo:*", `"read"`, "jwt", []string{"everybody who can get a JWT"}},
		{false, false, "github:repo:acme%2Fshop*", `"read"`, "jwt", []string{`"github:repo:acme/shop-other"`}},
		{false, false, "github:repo:acme%2Fshop:*", `"read"`, "jwt", nil},
		{false, false, "gitlab:acme", `"read"`, "certificate", []string{`add the issuer "gitlab"`, "rules of git*"}},
		{false, false, "github:other", `"read"`, "jwt", nil},
		{false, false, "github:*", `"read"`, "jwt", []string{"everybody who can get a JWT"}},
		{false, false, "anyone", `"read"`, "none", []string{"replace read:public"}},
		{true, false, "anyone", ``, "none", []string{"is open"}},
	} {
		var got api.AccessGrantResult
		f := newNamesFixture(t, tt.isOpen, tt.hasClientCA)
		f.asOperator("PUT", "/v1/access/grants/"+tt.name, `{"rules":[`+tt.rules+`]}`, &got)
		if got.Proof != tt.proof || !slices.EqualFunc(got.Warnings, tt.warnings, strings.Contains) {
			t.Errorf("%+v: %+v", tt, got)
		}
	}
}

func TestRulesThatCanNeverMatchAreRefused(t *testing.T) {
	f := newNamesFixture(t, false, true)
	wantStatus := func(isValid bool, method, path, body string) {
		t.Helper()
		before := f.svc.changesSeen()
		status := f.asOperator(method, path, body, nil)
		if isValid && status >= 300 || !isValid && (status != http.StatusBadRequest || f.svc.changesSeen() != before) {
			t.Errorf("%s %s %s: %d", method, path, body, status)
		}
	}
	longest := strings.Repeat("n", 128)
	for rule, isValid := range map[string]bool{
		"lock:*": true, "lock:*/x": true, "lock:jobs/.*": true, "lock:jobs/a b/ü": true, "lock:" + longest + "*": true,
		"lock:jobs,read:jobs": false, "lock: jobs": false, "lock:jobs ": false, "lock:jobs:nightly": false, "lock:-*": false,
		"lock:jobs/..": false, "lock:jobs/a\n": false, "lock:" + longest + "n*": false,
		"lock:jobs/" + strings.Repeat("n", 513): false,
	} {
		wantStatus(isValid, "POST", "/v1/access/tokens", fmt.Sprintf(`{"name":"a","rules":[%q]}`, rule))
		wantStatus(isValid, "PUT", "/v1/access/grants/a", fmt.Sprintf(`{"rules":[%q]}`, rule))
		if _, err := access.ParseRule(rule); err != nil {
			t.Errorf("a stored rule does not load: %v", err)
		}
	}
	for name, isValid := range map[string]bool{
		"web-1.example.com": true, "spiffe://prod/*": true, "urn:x:y": true, "git+ssh*": true,
		"github:Zoë B": true, "github:*": true,
		"CN=web": false, "ci ": false, "a,b": false, "zoë": false, "SPIFFE://prod/a": false,
		"zoe@example.com": false, "github:": false,
	} {
		path := "/v1/access/grants/" + url.PathEscape(name)
		wantStatus(isValid, "PUT", path, `{"rules":["read"]}`)
		wantStatus(true, "PUT", path, `{"rules":[]}`)
	}
}

func TestWhoami(t *testing.T) {
	f := newNamesFixture(t, false, true)
	token := f.svc.policy.Tokens[0]
	for _, want := range []api.AccessCaller{
		{Name: "ci", Proof: "token", TokenID: string(token.ID), Rules: token.Rules.Strings()},
		{Name: "ci", Proof: "certificate", Rules: []string{"backup", "read:other"}},
		{Name: "bob", Proof: "certificate", Rules: []string{}},
		{Name: "anyone", Proof: "none", Rules: []string{"read:public"}},
		{Name: "root", Proof: "admin_socket", Rules: []string{"admin"}},
	} {
		var got api.AccessCaller
		f.serve(localRequest("GET", "/v1/whoami", ""), access.Proof(want.Proof), want.Name, want.TokenID, &got)
		if want.TokenID != "" && !got.ExpiresAt.Equal(token.ExpiresAt.Truncate(time.Millisecond)) {
			t.Errorf("the token expires at %v, want %v", got.ExpiresAt, token.ExpiresAt)
		}
		want.Secured, want.ExpiresAt, want.Nodes = true, got.ExpiresAt, f.svc.NodeAddresses()
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestWhoamiWithAJWT(t *testing.T) {
	issuer := testissuer.New(t)
	a := startWithIssuer(t, issuer).ask("GET", "/v1/whoami", "", bearer(issuer.Sign(nil))...)
	var got api.AccessCaller
	if err := json.Unmarshal([]byte(a.text), &got); err != nil || got.Name != "ci:job" || got.Proof != "jwt" ||
		got.Issuer != "ci" || got.ExpiresAt.IsZero() || !slices.Equal(got.Rules, []string{"read"}) {
		t.Errorf("%d %s: %v", a.status, a.text, err)
	}
}
