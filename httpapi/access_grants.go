package httpapi

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/http"
	"strings"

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
	rules, err := access.ParseRules(texts)
	if err != nil {
		return invalidField("", "has a text that is no rule: "+err.Error())
	}
	if len(rules) > maxRules {
		return invalidFieldf("", "must be at most %d", maxRules)
	}
	for _, rule := range rules {
		if err := checkRuleNames(rule); err != nil {
			return invalidFieldf("", "has the rule %q, which can never match: %v", guard.ShortenForError(rule.String()), err)
		}
	}
	*rs = callerRules(rules)
	return nil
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
func (s *Server) putGrant(x *requestContext, r *http.Request) error {
	name := x.pathVars[0]
	if err := checkCallerName("name", strings.TrimSuffix(name, "*")); err != nil {
		return err
	}
	var req struct {
		Rules *callerRules `json:"rules"`
	}
	if err := x.decodeBody(r, maxBodyBytes, &req); err != nil {
		return err
	}
	if req.Rules == nil {
		return invalidField("rules", "is needed; an empty list takes all rules away")
	}
	g := access.Grant{Name: name, Rules: access.Rules(*req.Rules)}
	once, err := x.newAccessRequest(r, g.Rules.Strings()...)
	if err != nil {
		return err
	}
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	refusal := cmp.Or(checkGrantName(p, name), s.checkAnonymousRules(g))
	if refusal != nil && len(g.Rules) > 0 { // a stored one can still be removed
		_, err = s.refuseUnlessRetry(once, refusal)
	} else {
		_, err = s.service.ChangeAccess(once.ctx, access.Change{Grant: &g})
	}
	return x.reply(s.describeGrant(p, g), err)
}

// checkAnonymousRules refuses a rule that this node would ignore.
func (s *Server) checkAnonymousRules(g access.Grant) error {
	if unlimited := g.UnlimitedAnonymousLocks(); s.cfg.IsSecure && len(unlimited) > 0 {
		return invalidFieldf("rules", "cannot include %q, because a node with --secure does not let anyone acquire every lock: "+
			"give the clients access tokens, or name a namespace, as in lock:jobs", unlimited[0].String())
	}
	return nil
}
