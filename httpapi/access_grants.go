package httpapi

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/http"
	"strings"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/access"
)

// callerRules are at most maxRules rules.
type callerRules access.Rules

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (rs *callerRules) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	var texts []string
	if err := json.UnmarshalDecode(d, &texts); err != nil || texts == nil {
		return err
	}
	rules, err := parseCallerRules("", texts)
	*rs = callerRules(rules)
	return err
}

func parseCallerRules(field string, texts []string) (access.Rules, error) {
	rules, err := access.ParseRules(texts)
	if err != nil {
		return nil, invalidField(field, "has a text that is no rule: "+err.Error())
	}
	if len(rules) > maxRules {
		return nil, invalidFieldf(field, "must be at most %d", maxRules)
	}
	for _, rule := range rules {
		if err := checkRuleNames(rule); err != nil {
			shown := guard.ShortenForError(rule.String())
			return nil, invalidFieldf(field, "has the rule %q, which can never match: %v", shown, err)
		}
	}
	return rules, nil
}

func grantViews(p *access.Policy) []api.AccessGrant {
	views := make([]api.AccessGrant, len(p.Grants))
	for i, g := range p.Grants {
		views[i] = api.AccessGrant{Name: g.Name, Rules: g.Rules.Strings()}
	}
	return views
}

// checkGrantPattern is checkCallerName for the name of a grant, which may end with "*".
func checkGrantPattern(name string) error {
	return checkCallerName("name", strings.TrimSuffix(name, "*"))
}

func checkCallerName(field, name string) error {
	switch {
	case name == "":
		return invalidField(field, "is needed")
	case strings.Contains(name, "*"):
		return invalidField(field, `must not have "*"`)
	}
	return checkText(field, name, maxCallerNameBytes)
}

// putGrant replaces the rules of a name that callers prove with a certificate or a JWT, or of
// access.Anyone.
func (s *Server) putGrant(rc *requestContext, r *http.Request) error {
	name := rc.pathVars[0]
	if err := cmp.Or(s.refuseIfDeclared(r.Context()), checkGrantPattern(name)); err != nil {
		return err
	}
	var req struct {
		Rules *callerRules `json:"rules"`
	}
	if err := rc.decodeBody(r, maxBodyBytes, &req); err != nil {
		return err
	}
	if req.Rules == nil {
		return invalidField("rules", "is needed; an empty list takes all rules away")
	}
	g := access.Grant{Name: name, Rules: access.Rules(*req.Rules)}
	once, err := rc.newAccessRequest(r, g.Rules.Strings()...)
	if err != nil {
		return err
	}
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	refusal := checkNewGrant(p, g, s.cfg.IsSecure)
	if refusal != nil && len(g.Rules) > 0 { // a stored one can still be removed
		_, err = s.refuseUnlessRetry(once, refusal)
	} else {
		_, err = s.service.ChangeAccess(once.ctx, access.Change{Grant: &g})
	}
	return rc.reply(s.describeGrant(p, g), err)
}

// checkNewGrant refuses what checkGrantName refuses, and a rule that this node would ignore.
func checkNewGrant(p *access.Policy, g access.Grant, isSecure bool) error {
	if err := checkGrantName(p, g.Name); err != nil {
		return err
	}
	if unlimited := g.UnlimitedAnonymousLocks(); isSecure && len(unlimited) > 0 {
		return invalidFieldf("rules", "cannot include %q, because a node with --secure does not let anyone acquire every lock: "+
			"give the clients access tokens, or name a namespace, as in lock:jobs", unlimited[0].String())
	}
	return nil
}
