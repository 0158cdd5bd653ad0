package httpapi

import (
	"errors"
	"net/http"
	"sync"
	"time"

	"lockd/api"
	"lockd/internal/access"
)

const (
	minTokenTTL   = time.Second
	maxTokenTTL   = 10 * 365 * 24 * time.Hour
	maxTokenGrace = 30 * 24 * time.Hour
	// minLeaseKeyGrace covers the leases that are made while the lease key changes.
	minLeaseKeyGrace = 10 * time.Second

	maxCallerNameBytes = 256
	maxRules           = 100
)

// errOperatorOnly refuses what only an operator of a node may do, who can read its data
// directory. Otherwise the first client of an open cluster could make itself its administrator.
var errOperatorOnly = errors.New("while the cluster is open, tokens, rules and keys are changed only on the machine of a node, through admin.sock in its data directory: lockd access --data-dir DIR")

func (rc *requestContext) checkOperator(r *http.Request) error {
	_, isOperator := access.CallerOf(r.Context())
	if rc.matchedRoute.needs == access.Admin && rc.matchedRoute.method != http.MethodGet && rc.caller.InOpenCluster &&
		!isOperator {
		return errOperatorOnly
	}
	return nil
}

func (s *Server) getAccess(rc *requestContext, r *http.Request) error {
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	shown := api.AccessPolicy{Secured: !p.Open, Tokens: []api.AccessToken{}, Authorities: string(p.Authorities)}
	for i := range p.Tokens {
		shown.Tokens = append(shown.Tokens, tokenView(&p.Tokens[i]))
	}
	shown.Issuers, shown.Grants = s.issuerViews(p), grantViews(p)
	var comparing sync.WaitGroup // a silent node delays each of the two queries
	comparing.Go(func() { s.describeAccessFiles(p, &shown) })
	err = s.addTokenUses(r.Context(), &shown)
	comparing.Wait()
	if err != nil {
		return err
	}
	shown.Invitations = pendingInvitations(p, time.Now())
	// The response to a change shows only a stored CA, because "lockd access enable" then rotates it.
	if s.cfg.OperatorCAs != nil && r.Method == http.MethodGet {
		shown.Authorities = string(s.cfg.OperatorCAs())
	}
	return rc.replyJSON(http.StatusOK, &shown)
}

// defaultGrace is for how long a token or a lease key keeps working after its rotation.
const defaultGrace = gracePeriod(time.Hour)

// rotateLeaseKey makes a new key for the proofs of leases. The old one ends after a grace period.
func (s *Server) rotateLeaseKey(rc *requestContext, r *http.Request) error {
	req := struct {
		Grace gracePeriod `json:"grace"`
	}{defaultGrace}
	if err := rc.decodeBody(r, maxBodyBytes, &req); err != nil {
		return err
	}
	grace := time.Duration(req.Grace)
	if grace < minLeaseKeyGrace {
		return invalidFieldf("grace", "must be at least %v", minLeaseKeyGrace)
	}
	once, err := rc.newAccessRequest(r, grace.String())
	if err != nil {
		return err
	}
	nodes, err := s.service.RotateLeaseKey(once.ctx, grace)
	return rc.reply(&api.LeaseKeyRotation{Nodes: nodes}, err)
}

// changePolicy returns the handler of a change that needs no body. It answers with the new policy.
func (s *Server) changePolicy(c access.Change) handler {
	return withBody(maxBodyBytes, func(rc *requestContext, r *http.Request, _ *noBody) error {
		once, err := rc.newAccessRequest(r)
		if err != nil {
			return err
		}
		if _, err := s.service.ChangeAccess(once.ctx, c); err != nil {
			return err
		}
		return s.getAccess(rc, r)
	})
}
