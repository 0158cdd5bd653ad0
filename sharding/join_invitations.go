package sharding

import (
	"encoding/json"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/consensus/transport"
	"lockd/internal/access"
	"lockd/internal/audit"
	"lockd/internal/pki"
	"lockd/internal/redact"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// checkInvitedAuthority refuses a request to join whose invitation names a replaced authority. The system group
// deletes invitations with their authority, but it may have some that outlived theirs in an earlier format.
func checkInvitedAuthority(t *routing.Topology, payload []byte) error {
	var req shardpb.JoinRequest
	if err := proto.Unmarshal(payload, &req); err != nil || req.Invitation == "" {
		return err
	}
	authority, err := access.ParseInvitation(req.Invitation)
	if err == nil && authority != pki.HashKey(t.Authorities[0].Certificate) {
		err = fmt.Errorf("the invitation is for a CA that has been replaced: make another one with lockd access invite %s",
			req.Node.GetName())
	}
	return err
}

// auditProcess does an action for a process that wants to join, between two lines of the audit log. If the first one
// cannot be written, nothing is done, and the process retries.
func (n *Node) auditProcess(action string, from transport.PeerIdentity, add *shardpb.AddNode, do func() error) error {
	details := struct {
		PeerListen  string              `json:"peer_listen"`
		Invitation  access.InvitationID `json:"invitation_id,omitzero"`
		MadeBy      string              `json:"made_by,omitzero"`
		MadeByToken access.TokenID      `json:"made_by_token,omitzero"`
	}{PeerListen: redact.Secrets(add.Node.PeerListen)}
	if len(add.Invitation) > 0 {
		details.Invitation = access.IDOfInvitation(access.SecretHash(add.Invitation))
		if i := n.core.Topology().AccessPolicy.FindInvitation(details.Invitation); i != nil {
			details.MadeBy, details.MadeByToken = i.Maker.Name, i.Maker.Token
		}
	}
	request, err := json.Marshal(details)
	if err != nil {
		return err
	}
	e := audit.Entry{Address: from.Address, Action: action, Target: redact.Secrets(add.Node.Name), Request: request}
	if err := n.cfg.AuditLog.Begin(&e); err != nil {
		return transport.Postponef("this node cannot record the join: %w", err)
	}
	err = do()
	switch {
	case err == nil:
		e.Outcome = "done"
	case errors.Is(err, transport.ErrJoinPostponed) || errors.Is(err, consensus.ErrLinkLost):
		e.Outcome, e.Reason = "outcome_unknown", err.Error() // the process retries
	default:
		e.Outcome, e.Reason = "refused", err.Error()
	}
	n.cfg.AuditLog.End(&e)
	return err
}
