package httpapi

import (
	"cmp"
	"crypto/subtle"
	"encoding/hex"
	"net/http"
	"time"

	"lockd/api"
	"lockd/internal/access"
)

func tokenView(t *access.Token) api.AccessToken {
	return api.AccessToken{
		ID: string(t.ID), Name: t.Name, Rules: t.Rules.Strings(), ExpiresAt: api.Time{Time: t.ExpiresAt},
		MadeBy: t.MadeBy, Declared: t.IsDeclared,
	}
}

type createTokenRequest struct {
	Name  string      `json:"name"`
	Rules callerRules `json:"rules"`
	TTL   tokenTTL    `json:"ttl"`
}

func checkNewToken(name string, rules access.Rules) error {
	switch err := checkCallerName("name", name); {
	case err != nil:
		return err
	case name == access.Anyone:
		return invalidField("name", "is that of callers without a token")
	case len(rules) == 0:
		return invalidField("rules", "is needed, with one rule at least")
	}
	return nil
}

func (s *Server) createToken(rc *requestContext, r *http.Request, req *createTokenRequest) error {
	if err := checkNewToken(req.Name, access.Rules(req.Rules)); err != nil {
		return err
	}
	t := &access.Token{Name: req.Name, Rules: access.Rules(req.Rules), TTL: time.Duration(req.TTL)}
	// The hash of a request is stored, and a retry may reach a node of the last release, which fills in this TTL.
	hashedTTL := cmp.Or(t.TTL, access.AdminTokenTTL)
	once, err := rc.newSecretRequest(r, append([]string{t.Name, hashedTTL.String()}, t.Rules.Strings()...)...)
	if err != nil {
		return err
	}
	return s.giveToken(rc, once, t, access.Change{})
}

// giveToken fills in a new token, makes it known to the cluster as a part of a change, and
// answers with it.
func (s *Server) giveToken(rc *requestContext, once *accessRequest, t *access.Token, c access.Change) error {
	_, t.ID, t.Hash = access.NewToken([access.TokenRandomBytes]byte(once.secret()))
	t.MadeBy = rc.caller.Name
	t.SetExpiry(time.Now())
	c.NewToken = t
	rc.auditedResult = tokenView(t) // also if the outcome is unknown
	if _, err := s.service.ChangeAccess(once.ctx, c); err != nil {
		return err
	}
	if first := once.first(); first != nil {
		t = first.Token
	}
	return rc.replyToken(once, t)
}

// replyToken responds with the token that a request or its first attempt has created.
func (rc *requestContext) replyToken(once *accessRequest, t *access.Token) error {
	text, _, _ := access.NewToken([access.TokenRandomBytes]byte(once.secret()))
	rc.auditedResult = tokenView(t)
	rc.Header()["Location"] = []string{tokenPath + "/" + string(t.ID)}
	return rc.replyJSON(http.StatusCreated, &api.NewAccessToken{Token: text, AccessToken: tokenView(t)})
}

var errNoSuchToken error = &api.NotFoundError{
	Reason: "there is no token with this id; the id is the part after lockd_, without the secret, " +
		`and "lockd access list" shows it as TOKEN`,
}

// pathToken returns the token of a path, or nil if there is none. It refuses a declared one, which no route can change.
func (s *Server) pathToken(rc *requestContext, r *http.Request) (*access.Token, error) {
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return nil, err
	}
	t := p.FindToken(access.TokenID(rc.pathVars[0]))
	if t != nil && t.IsDeclared {
		return nil, declaredError(p.Declared, "this token comes")
	}
	return t, nil
}

type rotateTokenRequest struct {
	Grace gracePeriod `json:"grace"`
	TTL   tokenTTL    `json:"ttl"` // of the successor; 0 to inherit that of the old token
	// TokenHash lets an admin check that a client has the old token, which may have expired, before it gets the new one.
	TokenHash *string `json:"token_sha256"`
}

// matches reports whether the request has the hash of a token, or none.
func (req *rotateTokenRequest) matches(t *access.Token) bool {
	return req.TokenHash == nil ||
		subtle.ConstantTimeCompare([]byte(*req.TokenHash), hex.AppendEncode(nil, t.Hash[:])) == 1
}

// rotateToken gives a token out that replaces another one, which ends after a grace period.
func (s *Server) rotateToken(rc *requestContext, r *http.Request) error {
	req := rotateTokenRequest{Grace: defaultGrace}
	if err := rc.decodeBody(r, maxBodyBytes, &req); err != nil {
		return err
	}
	grace, ttl := time.Duration(req.Grace), time.Duration(req.TTL)
	meaning := []string{grace.String()}
	if ttl != 0 {
		meaning = append(meaning, ttl.String())
	}
	once, err := rc.newSecretRequest(r, meaning...)
	if err != nil {
		return err
	}
	old, err := s.pathToken(rc, r)
	if err != nil {
		return err
	}
	if old == nil {
		if _, err := s.refuseUnlessRetry(once, errNoSuchToken); err != nil {
			return err
		}
		return rc.replyToken(once, once.first().Token)
	}
	if !req.matches(old) {
		return invalidField("token_sha256", "is not the hash of this token")
	}
	t := &access.Token{Name: old.Name, Rules: old.Rules, TTL: cmp.Or(ttl, old.TTL)}
	return s.giveToken(rc, once, t, access.Change{EndedToken: old.ID, EndsAt: time.Now().Add(grace)})
}

func (s *Server) revokeToken(rc *requestContext, r *http.Request, _ *noBody) error {
	once, err := rc.newAccessRequest(r)
	if err != nil {
		return err
	}
	t, err := s.pathToken(rc, r)
	if err != nil {
		return err
	}
	var nodes []string
	if t == nil {
		nodes, err = s.refuseUnlessRetry(once, errNoSuchToken)
	} else {
		nodes, err = s.service.ChangeAccess(once.ctx, access.Change{EndedToken: t.ID})
	}
	return rc.reply(&api.AccessRevocation{ID: rc.pathVars[0], Nodes: nodes}, err)
}
