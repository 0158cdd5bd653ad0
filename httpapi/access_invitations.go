package httpapi

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/internal/pki"
)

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
func (s *Server) createInvitation(rc *requestContext, r *http.Request, req *invitationRequest) error {
	req.Uses, req.TTL = cmp.Or(req.Uses, 1), cmp.Or(req.TTL, defaultInvitationTTL)
	switch name := strings.TrimSuffix(req.Node, "*"); {
	case req.Node != "*" && !api.IsName(name, api.MaxNodeNameBytes):
		return invalidField("node", `must be the name of the new node, or end with "*"`)
	case req.Uses > maxInvitationUses:
		return invalidFieldf("uses", "must be at most %d", maxInvitationUses)
	case req.TTL > maxInvitationTTL:
		return invalidFieldf("ttl", "must be at most %v", time.Duration(maxInvitationTTL))
	}
	i := access.StoredInvitation{Maker: rc.caller.InvitationMaker()}
	i.Node, i.Uses, i.ExpiresAt = req.Node, int(req.Uses), time.Now().Add(time.Duration(req.TTL))
	if rc.caller.TokenID != "" && rc.caller.ExpiresAt.Before(i.ExpiresAt) {
		i.ExpiresAt = rc.caller.ExpiresAt
	}
	once, err := rc.newSecretRequest(r, i.Node, strconv.Itoa(i.Uses), time.Duration(req.TTL).String())
	if err != nil {
		return err
	}
	text, err := s.invitationText(once)
	if err := cmp.Or(err, s.checkInvitationMaker(rc, r)); err != nil {
		return err
	}
	i.Hash = access.HashInvitation(text)
	rc.auditedResult = invitationView(&i) // also if the outcome is unknown
	change := access.Change{Invitation: &i.Invitation, InvitationMaker: i.Maker}
	if _, err = s.service.ChangeAccess(once.ctx, change); err != nil {
		return err
	}
	if first := once.first(); first != nil {
		if text, err = s.invitationText(once); err != nil {
			return err
		}
		if access.HashInvitation(text) != first.InvitationHash {
			return errInvitationOutdated
		}
		i.Hash, i.ExpiresAt = first.InvitationHash, first.InvitationExpiresAt
		rc.auditedResult = invitationView(&i)
	}
	cluster, err := s.service.DescribeCluster(r.Context())
	if err != nil {
		return err
	}
	answer := api.Invitation{
		ID: string(i.ID()), Invitation: text, Node: i.Node, Uses: i.Uses, ExpiresAt: api.Time{Time: i.ExpiresAt},
		Join: []string{},
	}
	for _, n := range cluster.Nodes {
		if n.Up {
			answer.Join = append(answer.Join, n.PeerListen)
		}
	}
	return rc.replyJSON(http.StatusCreated, &answer)
}

func invitationView(i *access.StoredInvitation) api.PendingInvitation {
	return api.PendingInvitation{
		ID: string(i.ID()), Node: i.Node, Uses: i.Uses, ExpiresAt: api.Time{Time: i.ExpiresAt},
		MadeBy: i.Maker.Name, MadeByToken: string(i.Maker.Token),
	}
}

// pendingInvitations returns the invitations that have not expired.
func pendingInvitations(p *access.Policy, now time.Time) []api.PendingInvitation {
	pending := []api.PendingInvitation{}
	for _, i := range p.Invitations {
		if !now.After(i.ExpiresAt) {
			pending = append(pending, invitationView(&i))
		}
	}
	return pending
}

var errNoSuchInvitation error = &api.NotFoundError{
	Reason: "there is no invitation with this id; it may have been used or revoked, and lockd access list shows the others",
}

func (s *Server) revokeInvitation(rc *requestContext, r *http.Request, _ *noBody) error {
	once, err := rc.newAccessRequest(r)
	if err != nil {
		return err
	}
	p, err := s.service.AccessPolicy(r.Context())
	if err != nil {
		return err
	}
	id := access.InvitationID(rc.pathVars[0])
	var nodes []string
	if i := p.FindInvitation(id); i == nil {
		nodes, err = s.refuseUnlessRetry(once, errNoSuchInvitation)
	} else {
		rc.auditedResult = invitationView(i)
		nodes, err = s.service.ChangeAccess(once.ctx, access.Change{RevokedInvitation: id})
	}
	return rc.reply(&api.AccessRevocation{ID: string(id), Nodes: nodes}, err)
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
