package httpapi

import (
	"regexp"
	"strings"

	"lockd/internal/access"
)

// Anybody can open an account at GitHub or gitlab.com, and get JWTs there for any audience. A pattern that ends before
// the account does, such as "github:repo:acme*", therefore admits whoever registers a fitting name. Only changes are
// checked: a stored grant keeps its effect.

// publicIssuerExamples has a pattern for the claim "sub" for the URL of each public issuer.
var publicIssuerExamples = map[string]string{
	"https://token.actions.githubusercontent.com": "repo:acme/*",
	"https://gitlab.com":                          "project_path:acme/*",
}

// wholeAccountPattern finds an account with its end in "CLAIM:VALUE". The claim "sub" is itself a list of such pairs,
// which an account can choose. The first line has the claims that begin with the account, which GitHub may follow with
// "@" and its id. The second has those whose whole value belongs to one account.
var wholeAccountPattern = regexp.MustCompile(
	`(^|:)(repo|repository|workflow_ref|job_workflow_ref|project_path|namespace_path):[^:/@]+[/@]` +
		`|:(repository_owner|repository_owner_id|repository_id|project_id):[^:]+:`)

// coversStrangers reports whether the name of one of an issuer's grants is a pattern for more than one account of a
// public issuer.
func coversStrangers(issuer *access.Issuer, name string) bool {
	_, isPublic := publicIssuerExamples[issuer.URL]
	prefix, isPattern := strings.CutSuffix(strings.TrimPrefix(name, issuer.Name+":"), "*")
	return isPublic && isPattern && !wholeAccountPattern.MatchString(issuer.NameClaim+":"+prefix)
}

// refusePatternForStrangers returns the error for a new grant for which coversStrangers is true.
func refusePatternForStrangers(issuer *access.Issuer) error {
	const problem = "covers strangers, because anybody can open an account at %s: "
	if issuer.NameClaim != defaultNameClaim {
		return invalidFieldf("name", problem+`write the whole value of the claim %q, or, if that begins with your `+
			`account, the account and "/" before the "*"`, issuer.URL, issuer.NameClaim)
	}
	return invalidFieldf("name", problem+`write your whole account and "/" before the "*", as in %q`,
		issuer.URL, issuer.Name+":"+publicIssuerExamples[issuer.URL])
}
