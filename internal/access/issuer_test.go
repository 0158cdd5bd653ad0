package access

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// policyWithIssuers returns a policy in which each grant has the rule read:GRANT, which shows where a rule came from.
func policyWithIssuers(grants ...string) *Policy {
	p := &Policy{Issuers: []Issuer{
		{Name: "git", URL: "https://git.example", Audience: "lockd", NameClaim: "sub"},
		{Name: "github", URL: "https://github.example", Audience: "lockd", NameClaim: "sub"},
	}}
	for _, name := range grants {
		p.Grants = append(p.Grants, Grant{Name: name, Rules: Rules{{Verb: Read, Namespace: name}}})
	}
	return p
}

func matchingGrants(c Caller) (names []string) {
	for _, r := range c.Rules {
		names = append(names, r.Namespace)
	}
	return names
}

func TestGrantsOfAnIssuerMatchOnlyItsJWTs(t *testing.T) {
	p := policyWithIssuers("*", Anyone, "git*", "git:*", "github*", "github:repo:a/*", "github:repo:a/b")
	github := p.IssuersWithURL("https://github.example")[0]
	for subject, want := range map[string][]string{
		"repo:a/b":                           {"github:repo:a/*", "github:repo:a/b"},
		"repo:a/c":                           {"github:repo:a/*"},
		"repo:other/b":                       nil,
		"*":                                  nil,
		Anyone:                               nil,
		"":                                   nil,
		"repo:a/\n":                          nil,
		"repo:a/\xff":                        nil,
		"repo:a/" + strings.Repeat("x", 256): nil,
	} {
		c, ok := p.CallerWithJWT(github, subject, time.Unix(100, 0))
		if got := matchingGrants(c); ok != (want != nil) || !slices.Equal(got, want) {
			t.Errorf("the subject %q gets %q, %v; want %q", subject, got, ok, want)
		}
	}
	got, want := matchingGrants(p.CallerNamed("github:repo:a/b")), []string{"*", "git*", "github*"}
	if !slices.Equal(got, want) {
		t.Errorf("a certificate with the name of a JWT gets %q, want %q", got, want)
	}
	if i := p.IssuersWithURL("https://github.example/"); i != nil {
		t.Errorf("a similar URL finds %v", i)
	}
}

func TestIssuerInClusterHasNoURL(t *testing.T) {
	p := Policy{Issuers: []Issuer{{Name: "k8s", InCluster: true}}}
	if found := p.IssuersWithURL(""); found != nil {
		t.Errorf("a JWT without the claim iss finds %v", found)
	}
}

func TestRefreshOfACallerWithAJWT(t *testing.T) {
	expiry := time.Unix(100, 0)
	before := policyWithIssuers("git:job")
	caller, _ := before.CallerWithJWT(before.FindIssuer("git"), "job", expiry)
	if _, ok := before.Refresh(&caller, expiry); ok {
		t.Error("the caller outlives its JWT")
	}
	for name, c := range map[string]struct {
		change  func(*Policy)
		isValid bool
	}{
		"nothing":        {func(*Policy) {}, true},
		"another issuer": {func(p *Policy) { p.Issuers = p.Issuers[:1] }, true},
		"the grant":      {func(p *Policy) { p.Grants[0].Name = "git*" }, false},
		"removal":        {func(p *Policy) { p.Issuers = p.Issuers[1:] }, false},
		"the URL":        {func(p *Policy) { p.Issuers[0].URL += "/2" }, false},
		"the audience":   {func(p *Policy) { p.Issuers[0].Audience = "other" }, false},
		"the name claim": {func(p *Policy) { p.Issuers[0].NameClaim = "email" }, false},
		"the keys":       {func(p *Policy) { p.Issuers[0].JWKS = []byte("{}") }, false},
		"the CA":         {func(p *Policy) { p.Issuers[0].CA = []byte("ca") }, false},
	} {
		after := policyWithIssuers("git:job")
		c.change(after)
		got, ok := after.Refresh(&caller, expiry.Add(-time.Second))
		if ok != c.isValid || ok && (got.Issuer == nil || got.Name != "git:job" || !got.ExpiresAt.Equal(expiry)) {
			t.Errorf("after a change of %s: %+v, %v", name, got, ok)
		}
	}
}

func TestJWTDoesNotShareTheScopeOfItsName(t *testing.T) {
	p := policyWithIssuers("git:*")
	first, _ := p.CallerWithJWT(p.FindIssuer("git"), "job", time.Unix(100, 0))
	renewed, _ := p.CallerWithJWT(p.FindIssuer("git"), "job", time.Unix(200, 0))
	namesake := p.CallerNamed("git:job")
	if first.Scope() != renewed.Scope() || first.Scope() == namesake.Scope() {
		t.Errorf("scopes: %q, renewed %q, of a certificate %q", first.Scope(), renewed.Scope(), namesake.Scope())
	}
	if got := first.LeaseMaker(); got != "git:job" {
		t.Errorf("its leases are made by %q", got)
	}
}
