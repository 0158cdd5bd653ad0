package sharding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/founding"
	"lockd/consensus/transport"
	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// This file is the side of the member that a new process calls. The side of that process is in join.go.

// answerJoinRequest is consensus.Config.ServeJoinRequest.
func (n *Node) answerJoinRequest(ctx context.Context, from transport.PeerIdentity, payload []byte) ([]byte, error) {
	if founding.IsInquiry(payload) {
		return n.respondToInquiry(ctx, from, payload)
	}
	t, err := n.awaitFormat(ctx)
	if err != nil {
		return nil, transport.Postponef("%w", err)
	}
	add, err := n.core.decodeJoinRequest(from, payload)
	if err != nil {
		return nil, err
	}
	if err := n.vacateName(ctx, from, add, payload); err != nil {
		return nil, err
	}
	if len(t.Authorities) > 0 {
		// Every process can send a request. Only those that may join may cause a write.
		checked, err := n.queryGroup[*shardpb.SystemApplied](ctx, routing.SystemGroup, add)
		switch {
		case err != nil:
			return nil, transport.Postponef("%w", err)
		case checked.Refused != "":
			return nil, routing.RefusalError(checked)
		case checked.Node == 0: // otherwise it is a member that has missed the reply
			if err := checkInvitedAuthority(t, payload); err != nil {
				return nil, err
			}
		}
	}
	var reply []byte
	err = n.auditProcess("join", from, add, func() (err error) {
		reply, err = n.admit(ctx, add)
		return err
	})
	return reply, err
}

// admit adds a node to the cluster, and returns the reply for it.
func (n *Node) admit(ctx context.Context, add *shardpb.AddNode) ([]byte, error) {
	e, answer, err := n.core.newAdmission(add)
	if err != nil {
		return nil, err
	}
	if err := n.runRequest(ctx, e); err != nil {
		return nil, transport.Postponef("%w", err)
	}
	return n.awaitJoinReply(ctx, answer)
}

// awaitJoinReply calls answer with each new topology, until this node has adopted one with the new node.
func (n *Node) awaitJoinReply(ctx context.Context, answer func() ([]byte, error)) (reply []byte, err error) {
	limit := n.core.ScaleTimeout(adoptionTimeout)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for range topologies(ctx, n.core.AdoptedTopology, limit) {
		if reply, err = answer(); !errors.Is(err, ErrAdmissionNotAdopted) {
			break
		}
	}
	return reply, err
}

// ErrAdmissionNotAdopted means that the cluster has added a node, but the topology of this node
// does not have it yet. It matches transport.ErrJoinPostponed, so the new node retries.
var ErrAdmissionNotAdopted = transport.Postponef("this node lags behind the system group")

// NewAdmission makes the leader request that adds a process to an open cluster. After the
// request is done, answer returns the reply for that process. Its errors are those of
// consensus.Config.ServeJoinRequest. After ErrAdmissionNotAdopted, it may be called again.
func (c *Core) NewAdmission(payload []byte) (e *routing.LeaderRequest, answer func() ([]byte, error), err error) {
	add, err := c.decodeJoinRequest(transport.PeerIdentity{}, payload)
	if err != nil {
		return nil, nil, err
	}
	return c.newAdmission(add)
}

// decodeJoinRequest refuses a process that asks for a name that from does not prove, or whose
// key cannot get a certificate.
func (c *Core) decodeJoinRequest(from transport.PeerIdentity, payload []byte) (*shardpb.AddNode, error) {
	var req shardpb.JoinRequest
	err := proto.Unmarshal(payload, &req)
	add := &shardpb.AddNode{Node: req.Node, OldestFormat: req.OldestFormat, HasOwnCertificate: c.system.OwnCertificates}
	if err := cmp.Or(err, systemgroup.ValidateAddNode(add)); err != nil {
		return nil, fmt.Errorf("malformed request to join; check that both nodes run compatible versions: %w", err)
	}
	if c.system.OwnCertificates {
		if err := from.CheckNode(req.Node.Name, 0); err != nil {
			return nil, err
		}
	}
	if req.Invitation != "" {
		if _, err := parseNodeKey(req.Node.Nonce); err != nil {
			return nil, err
		}
		hash := access.HashInvitation(req.Invitation)
		add.Invitation = hash[:]
	}
	return add, nil
}

func (c *Core) newAdmission(add *shardpb.AddNode) (e *routing.LeaderRequest, answer func() ([]byte, error), err error) {
	e, applied, err := c.NewSystemRequest(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_AddNode{AddNode: add}})
	if err != nil {
		return nil, nil, transport.Postponef("%w", err)
	}
	return e, func() ([]byte, error) {
		a, err := applied()
		var unavailable *api.UnavailableError
		switch {
		case errors.As(err, &unavailable):
			return nil, transport.Postponef("%w", err)
		case errors.Is(err, api.ErrOutcomeUnknown):
			return nil, fmt.Errorf("%w: %w", consensus.ErrLinkLost, err)
		case err != nil:
			return nil, err
		}
		return c.encodeJoinReply(add.Node, a.Node)
	}, nil
}

// encodeJoinReply returns the reply for a new node: its id, its certificate if the cluster has
// an authority, and the members that this node knows, with the new one among them.
//
// The members must be at least as recent as the admission. The new node accepts an unknown peer only if its id is
// higher than all that it knows, including its own. If an earlier member were missing and led the system group, the
// new node would refuse the only node that it can catch up from. Older members may also include a removed node of
// the same name, whose raft id the new node would take for its own.
func (c *Core) encodeJoinReply(newcomer *shardpb.Node, id uint64) (encoded []byte, err error) {
	t := c.Topology()
	if t.Node(consensus.NodeID(id)) == nil {
		return nil, ErrAdmissionNotAdopted
	}
	reply := &shardpb.JoinReply{Cluster: t.ClusterID, Id: id}
	if len(t.Authorities) > 0 && !c.system.OwnCertificates {
		if reply.Certificate, err = issueFirstCertificate(t, id, newcomer.Nonce); err != nil {
			return nil, err
		}
		reply.Authorities = t.AccessPolicy.Authorities
	}
	newcomer.Id = id
	others := slices.DeleteFunc(slices.Clone(t.Nodes), func(n *shardpb.Node) bool { return n.Id == id })
	reply.Nodes = append(others, newcomer)
	return shardpb.MustMarshal(reply), nil
}

// vacateName returns nil if a request to join can take its usual course. If the process rejoins and another member has
// its name, it displaces that member when it may (R46), and makes the process retry or give up.
func (n *Node) vacateName(ctx context.Context, from transport.PeerIdentity, add *shardpb.AddNode, payload []byte) error {
	var req shardpb.JoinRequest
	if err := proto.Unmarshal(payload, &req); err != nil || req.Rejoin == nil {
		return err
	}
	member, err := n.queryVacancy(ctx, &shardpb.VacateQuery{Add: add, Rejoin: req.Rejoin})
	if err != nil || member == 0 {
		return err
	}
	if t := n.Topology(); len(t.Authorities) > 0 {
		if err := checkInvitedAuthority(t, payload); err != nil {
			return err
		}
	}
	if n.connectedNodes()[consensus.NodeID(member)] { // the leaders may be the ones who are cut off from it
		return transport.Postponef("the member %s is connected to %s", add.Node.Name, n.cfg.Name)
	}
	err = n.auditProcess("displace", from, add, func() error {
		removed, err := n.queryVacancy(ctx, &shardpb.VacateQuery{Add: add, Rejoin: req.Rejoin, Member: member})
		if err == nil && removed != member {
			return transport.Postponef("the name %s has become free meanwhile", add.Node.Name)
		}
		return err
	})
	return cmp.Or(err, transport.Postponef("the former node %s is being removed", add.Node.Name))
}

// queryVacancy returns the member that the response names, or 0. Its errors are those of
// consensus.Config.ServeJoinRequest.
func (n *Node) queryVacancy(ctx context.Context, q *shardpb.VacateQuery) (member uint64, err error) {
	v, err := n.queryGroup[*shardpb.Vacancy](ctx, routing.SystemGroup, q)
	switch {
	case err != nil:
		return 0, transport.Postponef(
			"a node takes its name back only while every group has a majority without it: %w", err)
	case v.Obstacle != "":
		return 0, transport.Postponef("%s", v.Obstacle)
	case v.Refused != "":
		return 0, errors.New(v.Refused)
	}
	return v.Member, nil
}
