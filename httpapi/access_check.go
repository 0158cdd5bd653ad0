package httpapi

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/access"
)

// checkAccess reports whether callers with a name may do something, and by which rule. Each token, and a certificate
// or JWT with that name, is a caller with rules of its own.
func (s *Server) checkAccess(rc *requestContext, r *http.Request) error {
	q := r.URL.Query()
	name := q.Get("name")
	if err := checkCallerName("name", name); err != nil {
		return err
	}
	wanted, err := access.ParseRule(q.Get("needs"))
	if err != nil || strings.HasSuffix(wanted.Namespace, "*") {
		return invalidField("needs", "must be such as lock:jobs/nightly, read:jobs or operate")
	}
	if err := checkRuleNames(wanted); err != nil {
		return invalidField("needs", "is nothing that a request can need: "+err.Error())
	}
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	var result api.AccessCheckDetails
	for _, c := range s.guard.CallersNamed(p, name, time.Now()) {
		rule, allowed := c.Rules.Allow(access.Need(wanted))
		result.Callers = append(result.Callers, api.AccessVerdict{
			Proof: string(c.Proof()), TokenID: string(c.TokenID), Allowed: allowed, Rule: rule.String(),
		})
		if allowed && !result.Allowed {
			result.Allowed, result.Rule = true, rule.String()
		}
	}
	result.Warnings = s.unusedRulesWarnings(p, name)
	if p.Open && wanted.Verb == access.Admin {
		result.Warnings = append(result.Warnings, errOperatorOnly.Error())
	}
	if len(result.Callers) == 0 && len(result.Warnings) == 0 {
		result.Warnings = []string{"no valid token has this name, and no grant matches it"}
	}
	result.Warnings = append(result.Warnings, s.differentFileWarnings(p)...)
	return rc.replyJSON(http.StatusOK, &result)
}

// unusedRulesWarnings returns the reasons why the grants that match a name have no effect at this node.
func (s *Server) unusedRulesWarnings(p *access.Policy, name string) (warnings []string) {
	if p.Open {
		warnings = append(warnings, "the cluster is open, so rules have no effect until lockd access enable")
	}
	if grantProof(p, name) == access.CertificateProof && !s.guard.AcceptsCertificates() && len(p.GrantsOf(name)) > 0 {
		warnings = append(warnings, noClientCAWarning(name))
	}
	for _, g := range p.GrantsOf(name) {
		if ignored := g.UnlimitedAnonymousLocks(); s.cfg.IsSecure && len(ignored) > 0 {
			warnings = append(warnings, fmt.Sprintf("this node has --secure, so it ignores the rule %s of anyone; "+
				"nodes without --secure follow it until you run: lockd access allow anyone", joinFirst(ignored.Strings())))
		}
	}
	return warnings
}

func noClientCAWarning(name string) string {
	warning := "the grants for this name apply only to client certificates, and this node has no --client-ca"
	if prefix, rest, hasColon := strings.Cut(name, ":"); hasColon && !strings.HasPrefix(rest, "//") {
		warning += fmt.Sprintf("; for JWTs, add the issuer %q, or begin with the name of another", prefix)
	}
	return warning
}

// grantProof returns how callers must prove a name to get the rules of its grants.
func grantProof(p *access.Policy, name string) access.Proof {
	switch {
	case name == access.Anyone:
		return access.NoProof
	case p.IssuerOf(name) != nil:
		return access.JWTProof
	}
	return access.CertificateProof
}

// describeGrant returns the response to a new grant. p may be the policy from before the change.
func (s *Server) describeGrant(p *access.Policy, g access.Grant) *api.AccessGrantResult {
	hasName := func(other access.Grant) bool { return other.Name == g.Name }
	after := &access.Policy{Open: p.Open, Issuers: p.Issuers, Grants: slices.DeleteFunc(slices.Clone(p.Grants), hasName)}
	var patterns, tokens []string
	for _, other := range after.GrantsOf(g.Name) {
		patterns = append(patterns, other.Name)
	}
	now := time.Now()
	for _, t := range p.Tokens {
		if g.Matches(t.Name) && now.Before(t.ExpiresAt) {
			tokens = append(tokens, string(t.ID))
		}
	}
	if len(g.Rules) > 0 {
		after.Grants = append(after.Grants, g)
	}
	warnings := s.unusedRulesWarnings(after, g.Name)
	warnings = slices.Concat(warnings, widePatternWarnings(p, g), replacedGrantWarnings(p, g), s.differentFileWarnings(p))
	if len(patterns) > 0 {
		warnings = append(warnings, "these callers also have the rules of "+joinFirst(patterns))
	}
	if len(tokens) > 0 {
		warnings = append(warnings, "grants do not apply to tokens, so these keep their own rules until they are "+
			"revoked: "+joinFirst(tokens))
	}
	return &api.AccessGrantResult{
		AccessGrant: api.AccessGrant{Name: g.Name, Rules: g.Rules.Strings()},
		Proof:       string(grantProof(p, g.Name)), Warnings: warnings,
	}
}

// maxNamesInWarning is the number of tokens or grants that a warning names.
const maxNamesInWarning = 5

func joinFirst(names []string) string {
	if more := len(names) - maxNamesInWarning; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNamesInWarning], ", "), more)
	}
	return strings.Join(names, ", ")
}
