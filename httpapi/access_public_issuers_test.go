package httpapi

import (
	"net/http"
	"net/url"
	"testing"

	"lockd/internal/access"
)

func TestPatternAtAPublicIssuerNeedsTheWholeAccount(t *testing.T) {
	const github, gitlab = "https://token.actions.githubusercontent.com", "https://gitlab.com"
	for _, tt := range []struct {
		url, claim        string
		accepted, refused []string
	}{
		{
			github, "sub",
			[]string{
				"repo:acme/*", "repo:acme/shop:*", "repo:acme@*", "repo:acme@123/*", "repo:acme/shop:pull_request",
				"repository_owner:acme:*", "environment:prod:repository_owner_id:123:*",
			},
			[]string{
				"*", "re*", "repo:*", "repo:acme*", "repo:/*", "repo:@*", "repository_owner:acme*",
				"repository_owner_id:123*", "ref:refs/heads/*", "environment:eu/*",
			},
		},
		{github, "repository", []string{"acme/*", "acme/shop"}, []string{"*", "acme*"}},
		{github, "repository_owner", []string{"acme"}, []string{"*", "acme*"}},
		{github, "ref", nil, []string{"refs/heads/*"}},
		{
			gitlab, "sub",
			[]string{"project_path:acme/*", "project_path:acme/team/shop:*", "project_id:42:*"},
			[]string{"*", "project_path:*", "project_path:acme*", "project_id:42*"},
		},
		{gitlab, "namespace_path", []string{"acme", "acme/*"}, []string{"acme*"}},
		{github + "/acme-enterprise", "sub", []string{"*", "repo:*"}, nil},
		{"https://gitlab.example.com", "sub", []string{"*", "project_path:*"}, nil},
	} {
		p := &access.Policy{Issuers: []access.Issuer{{Name: "ci", URL: tt.url, NameClaim: tt.claim}}}
		svc := &fakeService{policy: p}
		f := &namesFixture{t: t, svc: svc, node: start(t, svc)}
		put := func(name, rules string, want int) {
			t.Helper()
			before := svc.changesSeen()
			status := f.asOperator("PUT", "/v1/access/grants/"+url.PathEscape("ci:"+name), `{"rules":[`+rules+`]}`, nil)
			if isStored := svc.changesSeen() != before; status != want || isStored != (want == http.StatusOK) {
				t.Errorf("%s, claim %s: %s with [%s]: %d, stored %v", tt.url, tt.claim, name, rules, status, isStored)
			}
		}
		for _, name := range tt.accepted {
			put(name, `"lock"`, http.StatusOK)
		}
		for _, name := range tt.refused {
			put(name, `"lock"`, http.StatusBadRequest)
			put(name, ``, http.StatusOK) // a stored one can be removed
		}
	}
}
