package httpapi

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"lockd/api"
	"lockd/internal/access"
	"lockd/internal/pki"
)

const (
	defaultTokenTTL = tokenTTL(access.DefaultTokenTTL)
	minTokenTTL     = time.Second
	maxTokenTTL     = 10 * 365 * 24 * time.Hour
	maxTokenGrace   = 30 * 24 * time.Hour
	// minLeaseKeyGrace covers the leases that are made while the lease key changes.
	minLeaseKeyGrace = 10 * time.Second

	maxCallerNameBytes = 256
	maxRules           = 100
)

// errOperatorOnly refuses what only an operator of a node may do, who can read its data
// directory. Otherwise the first client of an open cluster could make itself its administrator.
var errOperatorOnly = errors.New("while the cluster is open, tokens, rules and keys are changed only on the machine of a node, through admin.sock in its data directory: lockd access --data-dir DIR")

func (x *requestContext) checkOperator(r *http.Request) error {
	_, isOperator := access.CallerOf(r.Context())
	if x.matchedRoute.needs == access.Admin && x.matchedRoute.method != http.MethodGet && x.caller.InOpenCluster && !isOperator {
		return errOperatorOnly
	}
	return nil
}

func (s *Server) getAccess(x *requestContext, r *http.Request) error {
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	shown := api.AccessPolicy{Secured: !p.Open, Tokens: []api.AccessToken{}, Grants: []api.AccessGrant{}, Authorities: string(p.Authorities)}
	for i := range p.Tokens {
		shown.Tokens = append(shown.Tokens, tokenView(&p.Tokens[i]))
	}
	for _, g := range p.Grants {
		shown.Grants = append(shown.Grants, api.AccessGrant{Name: g.Name, Rules: g.Rules.Strings()})
	}
	return x.replyJSON(http.StatusOK, &shown)
}

func tokenView(t *access.Token) api.AccessToken {
	return api.AccessToken{ID: string(t.ID), Name: t.Name, Rules: t.Rules.Strings(), ExpiresAt: api.Time{Time: t.ExpiresAt}, MadeBy: t.MadeBy}
}

// checkAccess tells whether a name may do something, and by which rule.
func (s *Server) checkAccess(x *requestContext, r *http.Request) error {
	q := r.URL.Query()
	name := q.Get("name")
	if err := checkCallerName("name", name); err != nil {
		return err
	}
	wanted, err := access.ParseRule(q.Get("needs"))
	if err != nil || strings.HasSuffix(wanted.Namespace, "*") {
		return invalidField("needs", "must be such as lock:jobs/nightly, read:jobs or operate")
	}
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	rule, allowed := p.RulesOf(name, time.Now()).Allow(access.Need(wanted))
	return x.replyJSON(http.StatusOK, &api.AccessCheck{Allowed: allowed, Rule: rule.String()})
}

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

type createTokenRequest struct {
	Name  string      `json:"name"`
	Rules callerRules `json:"rules"`
	TTL   tokenTTL    `json:"ttl"`
}

func (s *Server) createToken(x *requestContext, r *http.Request, req *createTokenRequest) error {
	switch err := checkCallerName("name", req.Name); {
	case err != nil:
		return err
	case req.Name == access.Anyone:
		return invalidField("name", "is that of callers without a token")
	case len(req.Rules) == 0:
		return invalidField("rules", "is needed, with one rule at least")
	}
	rules, ttl := access.Rules(req.Rules), time.Duration(cmp.Or(req.TTL, defaultTokenTTL))
	once, err := x.newSecretRequest(r, append([]string{req.Name, ttl.String()}, rules.Strings()...)...)
	if err != nil {
		return err
	}
	t := &access.Token{Name: req.Name, Rules: rules, ExpiresAt: time.Now().Add(ttl)}
	return s.giveToken(x, once, t, access.Change{})
}

// giveToken fills in a new token, makes it known to the cluster as a part of a change, and
// answers with it.
func (s *Server) giveToken(x *requestContext, once *accessRequest, t *access.Token, c access.Change) error {
	_, t.ID, t.Hash = access.NewToken([access.TokenRandomBytes]byte(once.secret()))
	t.MadeBy = x.caller.Name
	c.NewToken = t
	x.auditedResult = tokenView(t) // also if the outcome is unknown
	if _, err := s.service.ChangeAccess(once.ctx, c); err != nil {
		return err
	}
	if first := once.first(); first != nil {
		t = first.Token
	}
	return x.replyToken(once, t)
}

// replyToken responds with the token that a request or its first attempt has created.
func (x *requestContext) replyToken(once *accessRequest, t *access.Token) error {
	text, _, _ := access.NewToken([access.TokenRandomBytes]byte(once.secret()))
	x.auditedResult = tokenView(t)
	x.Header()["Location"] = []string{tokenPath + "/" + string(t.ID)}
	return x.replyJSON(http.StatusCreated, &api.NewAccessToken{Token: text, AccessToken: tokenView(t)})
}

var errNoSuchToken error = &api.NotFoundError{
	Reason: "there is no token with this id; the id is the part after lockd_, without the secret",
}

// pathToken returns the token of a path, or nil if there is none.
func (s *Server) pathToken(x *requestContext, r *http.Request) (*access.Token, error) {
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return nil, err
	}
	return p.FindToken(access.TokenID(x.pathVars[0])), nil
}

// decodeGrace reads the body of a request that replaces a token or the lease key.
func (x *requestContext) decodeGrace(r *http.Request, least time.Duration) (grace time.Duration, err error) {
	req := struct {
		Grace gracePeriod `json:"grace"`
	}{gracePeriod(time.Hour)}
	err = x.decodeBody(r, maxBodyBytes, &req)
	if grace = time.Duration(req.Grace); err == nil && grace < least {
		err = invalidFieldf("grace", "must be at least %v", least)
	}
	return grace, err
}

// rotateToken gives a token out that replaces another one, which ends after a grace period.
func (s *Server) rotateToken(x *requestContext, r *http.Request) error {
	grace, err := x.decodeGrace(r, 0)
	if err != nil {
		return err
	}
	once, err := x.newSecretRequest(r, grace.String())
	if err != nil {
		return err
	}
	old, err := s.pathToken(x, r)
	if err != nil {
		return err
	}
	if old == nil {
		if _, err := s.refuseUnlessRetry(once, errNoSuchToken); err != nil {
			return err
		}
		return x.replyToken(once, once.first().Token)
	}
	now := time.Now()
	t := &access.Token{Name: old.Name, Rules: old.Rules, ExpiresAt: now.Add(time.Duration(defaultTokenTTL))}
	return s.giveToken(x, once, t, access.Change{EndedToken: old.ID, EndsAt: now.Add(grace)})
}

func (s *Server) revokeToken(x *requestContext, r *http.Request, _ *noBody) error {
	once, err := x.newAccessRequest(r)
	if err != nil {
		return err
	}
	t, err := s.pathToken(x, r)
	if err != nil {
		return err
	}
	var nodes []string
	if t == nil {
		nodes, err = s.refuseUnlessRetry(once, errNoSuchToken)
	} else {
		nodes, err = s.service.ChangeAccess(once.ctx, access.Change{EndedToken: t.ID})
	}
	return x.reply(&api.AccessRevocation{ID: x.pathVars[0], Nodes: nodes}, err)
}

// putGrant replaces the rules of a name that callers prove with a certificate, or of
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
	_, err = s.service.ChangeAccess(once.ctx, access.Change{Grant: &g})
	return x.reply(&api.AccessGrant{Name: name, Rules: g.Rules.Strings()}, err)
}

// rotateLeaseKey makes a new key for the proofs of leases. The old one ends after a grace period.
func (s *Server) rotateLeaseKey(x *requestContext, r *http.Request) error {
	grace, err := x.decodeGrace(r, minLeaseKeyGrace)
	if err != nil {
		return err
	}
	once, err := x.newAccessRequest(r, grace.String())
	if err != nil {
		return err
	}
	nodes, err := s.service.RotateLeaseKey(once.ctx, grace)
	return x.reply(&api.LeaseKeyRotation{Nodes: nodes}, err)
}

// changePolicy returns the handler of a change that needs no body. It answers with the new policy.
func (s *Server) changePolicy(c access.Change) handler {
	return withBody(maxBodyBytes, func(x *requestContext, r *http.Request, _ *noBody) error {
		once, err := x.newAccessRequest(r)
		if err != nil {
			return err
		}
		if _, err := s.service.ChangeAccess(once.ctx, c); err != nil {
			return err
		}
		return s.getAccess(x, r)
	})
}

const (
	defaultInvitationTTL = tokenTTL(time.Hour)
	maxInvitationTTL     = tokenTTL(30 * 24 * time.Hour)
	maxInvitationUses    = 1000
)

type invitationRequest struct {
	Node string   `json:"node"`
	Uses number   `json:"uses"`
	TTL  tokenTTL `json:"ttl"`
}

// createInvitation answers with the text that lets a process become a node.
func (s *Server) createInvitation(x *requestContext, r *http.Request, req *invitationRequest) error {
	req.Uses, req.TTL = cmp.Or(req.Uses, 1), cmp.Or(req.TTL, defaultInvitationTTL)
	switch name := strings.TrimSuffix(req.Node, "*"); {
	case req.Node != "*" && !api.IsName(name, api.MaxNodeNameBytes):
		return invalidField("node", `must be the name of the new node, or end with "*"`)
	case req.Uses > maxInvitationUses:
		return invalidFieldf("uses", "must be at most %d", maxInvitationUses)
	case req.TTL > maxInvitationTTL:
		return invalidFieldf("ttl", "must be at most %v", maxInvitationTTL)
	}
	i := access.Invitation{Node: req.Node, Uses: int(req.Uses), ExpiresAt: time.Now().Add(time.Duration(req.TTL))}
	once, err := x.newSecretRequest(r, i.Node, strconv.Itoa(i.Uses), time.Duration(req.TTL).String())
	if err != nil {
		return err
	}
	text, err := s.invitationText(once)
	if err != nil {
		return err
	}
	i.Hash = access.HashInvitation(text)
	if _, err = s.service.ChangeAccess(once.ctx, access.Change{Invitation: &i}); err != nil {
		return err
	}
	if first := once.first(); first != nil {
		if text, err = s.invitationText(once); err != nil {
			return err
		}
		if access.HashInvitation(text) != first.InvitationHash {
			return errInvitationOutdated
		}
		i.ExpiresAt = first.InvitationExpiresAt
	}
	cluster, err := s.service.DescribeCluster(r.Context())
	if err != nil {
		return err
	}
	answer := api.Invitation{Invitation: text, Node: i.Node, Uses: i.Uses, ExpiresAt: api.Time{Time: i.ExpiresAt}, Join: []string{}}
	for _, n := range cluster.Nodes {
		if n.Up {
			answer.Join = append(answer.Join, n.PeerListen)
		}
	}
	return x.replyJSON(http.StatusCreated, &answer)
}

// invitationText returns the invitation of a request, which names the current CA.
func (s *Server) invitationText(once *accessRequest) (string, error) {
	p, err := s.service.AccessPolicy(once.ctx)
	if err != nil {
		return "", err
	}
	authorities, err := pki.DecodeCertificates(p.Authorities)
	if len(authorities) == 0 {
		return "", cmp.Or(err, errNoInvitations)
	}
	return access.NewInvitation(pki.HashKey(authorities[0]), [access.InvitationRandomBytes]byte(once.secret())), nil
}

var errInvitationOutdated error = &api.RefusedError{
	Code:   api.ChangeConflict,
	Detail: "this Idempotency-Key created an invitation for an authority that has since been replaced",
}

var errNoInvitations error = &api.RefusedError{Code: api.ChangeConflict, Detail: "this cluster has no authority of its own, so it has no invitations: its nodes join without certificates, or with those of your own (--peer-ca)"}
