package sharding

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/access"
	"lockd/internal/clocks"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// clockRefusal returns an error if this node knows its clock to be wrong, and its time could end a token or an
// invitation for good. Another node can make the change.
func (r *Router) clockRefusal(t *routing.Topology, c access.Change) error {
	if r.clockOffset == nil {
		return nil
	}
	offset, ok := r.clockOffset()
	if !ok || !clocks.IsWrong(offset) || !systemgroup.EndsAccessByClock(t, c) {
		return nil
	}
	return &api.UnavailableError{
		RetryAfter: time.Second,
		Reason:     "the clock of this node is " + clocks.Describe(offset) + ": correct it, or use another node",
	}
}

// ChangeAccess implements the Service of the REST API. It honors the access.IdempotencyKey of ctx.
func (r *Router) ChangeAccess(ctx context.Context, c access.Change) (nodes []string, err error) {
	t, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, err
	}
	c.Issuer = issuerWithDefaults(t, c)
	change := systemgroup.EncodeAccessChange(c)
	var refusal error
	if c.EndedToken != "" && t.AccessPolicy.FindToken(c.EndedToken) == nil {
		refusal = &api.NotFoundError{Reason: "there is no token with the id " + string(c.EndedToken)}
	} else {
		change.Authority, refusal = r.nextAuthority(ctx, t, c)
	}
	cmd := &shardpb.SystemCommand{Op: &shardpb.SystemCommand_ChangeAccess{ChangeAccess: change}}
	refusal = cmp.Or(refusal, issuerRefusal(t, c), r.clockRefusal(t, c))
	return r.changeOnce(ctx, cmd, refusal)
}

// changeOnce is changeAllNodes for the first command of a request. It adds the access.IdempotencyKey of ctx to cmd.
//
// refusal is why this node would refuse the request, or nil. A retry must not be refused for what its own first
// attempt has changed, so the system group is still asked whether it knows the key.
func (r *Router) changeOnce(ctx context.Context, cmd *shardpb.SystemCommand, refusal error) ([]string, error) {
	key := access.IdempotencyKeyOf(ctx)
	if key != nil && key.Refusal != nil {
		refusal = key.Refusal
	}
	if key == nil {
		if refusal != nil {
			return nil, refusal
		}
		return r.changeAllNodes(ctx, cmd)
	}
	cmd.IdempotencyKey = &shardpb.SystemKey{
		Hash: key.Hash, BodyHash: key.BodyHash, Seed: key.Seed, LookUpOnly: refusal != nil,
	}
	applied, err := r.applySystemCommand(ctx, cmd)
	if _, isUnknown := errors.AsType[*api.NotFoundError](err); isUnknown && refusal != nil {
		return nil, refusal
	}
	if err != nil {
		return nil, err
	}
	key.First = systemgroup.DecodeFirstAttempt(applied.First)
	return r.awaitAdoption(ctx, applied.Index), nil
}

// changeAllNodes has the system group apply a command, and returns the names of the nodes that
// follow it: see awaitAdoption.
func (r *Router) changeAllNodes(ctx context.Context, cmd *shardpb.SystemCommand) (nodes []string, err error) {
	applied, err := r.applySystemCommand(ctx, cmd)
	if err != nil {
		return nil, err
	}
	return r.awaitAdoption(ctx, applied.Index), nil
}

const (
	// adoptionTimeout is how long awaitAdoption waits for nodes that do not answer.
	adoptionTimeout = 3 * time.Second
	adoptionPoll    = 20 * time.Millisecond
)

// awaitAdoption waits until the nodes have adopted a topology as new as an index of the
// system group's log, and returns their names in the order of their raft ids. Nodes that do
// not within adoptionTimeout are left out.
//
// The timeout is not scaled. A node that is down uses all of it, and the client gives up after a fixed time.
func (r *Router) awaitAdoption(ctx context.Context, index uint64) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, adoptionTimeout)
	defer cancel()
	names = mapParallel(r.core.Topology().Nodes, func(n *shardpb.Node) string {
		for r.askNode(ctx, consensus.NodeID(n.Id), routing.SystemGroup).GetIndex() < index {
			if !pause(ctx, nil, adoptionPoll) {
				return ""
			}
		}
		return n.Name
	})
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// askNode returns what a node knows of the cluster and of a group, or nil if it does not answer.
func (r *Router) askNode(ctx context.Context, id consensus.NodeID, group consensus.GroupID) *shardpb.Adopted {
	return r.queryNode(ctx, id, group, &shardpb.AdoptedQuery{})
}

// queryNode is askNode with the options of a query.
func (r *Router) queryNode(
	ctx context.Context, id consensus.NodeID, group consensus.GroupID, query *shardpb.AdoptedQuery,
) *shardpb.Adopted {
	if id == r.core.Self {
		return r.core.queryOwnNode(r.core.LocalReplica(group), query)
	}
	answers := make(chan *shardpb.Adopted, 1)
	question := &shardpb.Request{Group: uint64(group), Ask: &shardpb.Request_Adopted{Adopted: query}}
	cancel := r.core.Peers.Call(id, shardpb.MustMarshal(question), func(raw []byte, err error) {
		var adopted *shardpb.Adopted
		if err == nil {
			answer, _ := routing.DecodeResponse(group, raw) // nil with an error
			adopted, _ = answer.(*shardpb.Adopted)
		}
		answers <- adopted
	})
	defer cancel()
	select {
	case adopted := <-answers:
		r.core.Loads.Note(r.core.Now(), id, adopted.GetReport().GetLoad())
		return adopted
	case <-ctx.Done():
		return nil
	}
}

// newAdopted returns the answer to an AdoptedQuery. replica is that of the group, or nil.
func (c *Core) newAdopted(replica routing.GroupClient, query *shardpb.AdoptedQuery) *shardpb.Adopted {
	a := &shardpb.Adopted{AccessDigest: c.declared.digest.Load()}
	if query.GetTokenUses() {
		a.TokenUses = c.tokenUses.report()
	}
	if monitor := c.activity.Load(); monitor != nil && query.GetReport() {
		a.Report = monitor.report()
		a.Report.Load = c.OwnLoad()
	}
	if t := c.Topology(); t != nil {
		a.Index = t.SystemLogIndex
	}
	if replica != nil {
		a.Voters = routing.NodeNumbers(replica.Status().Voters)
	}
	return a
}

var errOwnCertificates = &api.RefusedError{Code: api.ChangeConflict, Detail: "the nodes of this cluster have certificates of your own authority (--peer-ca)"}

var (
	errNoAuthority        = &api.RefusedError{Code: api.ChangeConflict, Detail: "the cluster is open, and has no authority: lockd access enable makes the first one"}
	errNotAllAreEncrypted = &api.RefusedError{
		Code:   api.ChangeConflict,
		Detail: "some nodes may still use connections without encryption: try again when all have their certificates",
	}
)

// nextAuthority returns the new authority that a change needs, or nil. A second one is made only
// when no connection is left on which its key could be read.
func (r *Router) nextAuthority(ctx context.Context, t *routing.Topology, c access.Change) (*shardpb.Authority, error) {
	switch {
	case (c.ReplaceAuthority || c.Invitation != nil) && r.core.system.OwnCertificates:
		return nil, errOwnCertificates
	case c.Secure && len(t.Authorities) == 0 && !r.core.system.OwnCertificates:
		return systemgroup.NewAuthority(nil)
	case !c.ReplaceAuthority:
		return nil, nil
	case len(t.Authorities) == 0:
		return nil, errNoAuthority
	}
	if err := r.requireAllNodes(ctx, t); err != nil {
		return nil, err
	}
	if !t.IsEncrypted {
		return nil, errNotAllAreEncrypted
	}
	return systemgroup.NewAuthority(t.Authorities[0])
}

// requireAllNodes refuses a new CA unless every node confirms that it has adopted t.
func (r *Router) requireAllNodes(ctx context.Context, t *routing.Topology) error {
	confirmed := r.awaitAdoption(ctx, t.SystemLogIndex)
	var missing []string
	for _, n := range t.Nodes {
		if !slices.Contains(confirmed, n.Name) {
			missing = append(missing, n.Name)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return &api.RefusedError{
		Code: api.ChangeConflict,
		Detail: "rotating the CA needs every node, but these are down or lag behind: " + strings.Join(missing, ", ") +
			"; start them, or remove them first",
	}
}
