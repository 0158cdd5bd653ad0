package sharding

import (
	"cmp"
	"context"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/founding"
	"lockd/internal/access"
	"lockd/internal/overload"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Router is the Service of the REST API. It sends the requests of this node's clients to the leaders of the groups,
// on this node or on others.
//
// A method that sends a request has three steps. It waits for a topology, which maps namespaces to groups. It has the
// Core make a routing.LeaderRequest, together with a function that returns its result. Then it blocks in runRequest,
// while the request finds the leader and retries after lost responses (R27). So the Core makes the decisions, and the
// Router adds what a simulator cannot run: contexts and blocking.
//
// Its methods may be called from any goroutine. On a node that has just started, those with a context wait a while
// for the first topology, and then fail.
type Router struct {
	core     *Core
	founder  *founding.Guard
	log      zerolog.Logger
	stopping chan struct{} // closed when waiting requests must end
	lists    listGates
	load     *overload.Process
	// turnstile is passed by commands and by reads of a lock, but by nothing that a holder needs to keep its lock.
	turnstile *overload.Turnstile
	// homeQueries bounds the queries for the times of holders.
	homeQueries homeQueryLimits
	// clockOffset is Node.ClockOffset, or nil without a Node.
	clockOffset func() (offset time.Duration, ok bool)
	// mayFound is set if the node may found a cluster: it had none at its start, and has not joined one.
	mayFound bool
	// gate is nil unless the node needs a permission for that.
	gate *creationGate
}

func newRouter(c *Core, log zerolog.Logger) *Router {
	c.tokenUses.start(time.Now())
	load := overload.NewProcess(log)
	return &Router{
		core: c, founder: new(founding.Guard), log: log, stopping: make(chan struct{}), load: load,
		turnstile: load.Turnstile(),
	}
}

// Topology returns the topology by which this node routes, or nil before the first is adopted.
func (r *Router) Topology() *routing.Topology { return r.core.Topology() }

// awaitTopology returns the adopted topology. On a node that has just started, it waits for
// the first one. Every request begins here, so this is where a founder holds them back (R34).
func (r *Router) awaitTopology(ctx context.Context) (*routing.Topology, error) {
	return r.awaitTopologyThat(ctx, func(t *routing.Topology) bool { return t != nil })
}

// awaitFormat is awaitTopology for a request that sends a command. It also waits until the format of an old cluster
// is raised. Keepalives must not wait for that: their group expires leases even while the system group has no leader.
func (r *Router) awaitFormat(ctx context.Context) (*routing.Topology, error) {
	return r.awaitTopologyThat(ctx, (*routing.Topology).AcceptsCommands)
}

// awaitTopologyThat waits up to routing.LeaderTimeout for a topology that isUsable accepts.
func (r *Router) awaitTopologyThat(
	ctx context.Context, isUsable func(*routing.Topology) bool,
) (*routing.Topology, error) {
	if err := r.founder.Admit(ctx); err != nil {
		return nil, err
	}
	if t := r.core.AdoptedTopology.Current(); isUsable(t) {
		return t, nil // the usual case needs no timer
	}
	timeout := time.After(routing.LeaderTimeout)
	for {
		t, changed := r.core.AdoptedTopology.Watch()
		if isUsable(t) {
			return t, nil
		}
		select {
		case <-changed:
		case <-timeout:
			return nil, r.noClusterError()
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-r.stopping:
			return nil, routing.ErrStopping
		}
	}
}

// awaitNewestTopology returns a topology with all changes that were acknowledged before the call. The adopted one may
// lag behind, so it queries the system group for its index, and waits until this node has caught up with that.
func (r *Router) awaitNewestTopology(ctx context.Context) (*routing.Topology, error) {
	if _, err := r.awaitTopology(ctx); err != nil {
		return nil, err
	}
	newest, err := r.queryChanges(ctx)
	if err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, r.core.ScaleTimeout(adoptionTimeout))
	defer cancel()
	for {
		t, changed := r.core.AdoptedTopology.Watch()
		if t.SystemLogIndex >= newest.Index {
			return t, nil
		}
		if !pause(limited, changed, r.core.ScaleTimeout(adoptionTimeout)) {
			return nil, cmp.Or(ctx.Err(), error(routing.ErrNoResponse))
		}
	}
}

// AccessPolicy returns the tokens and rights by which requests are authorized. They come from the adopted topology:
// while a node replays the system group's log, it must not accept a token that was revoked later. See also
// DeclareAccess.
func (r *Router) AccessPolicy(ctx context.Context) (*access.Policy, error) {
	t, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, err
	}
	return r.core.declared.over(t.AccessPolicy), nil
}

// AccessChanged returns a channel that is closed when this node adopts another topology or access file, and so perhaps
// another AccessPolicy.
func (r *Router) AccessChanged() <-chan struct{} {
	_, changed := r.core.AdoptedTopology.Watch()
	return changed
}

// LeaseKeys returns the keys for leases that the cluster accepts, according to the adopted topology.
func (r *Router) LeaseKeys(ctx context.Context) (*access.LeaseKeys, error) {
	t, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, err
	}
	return t.LeaseKeys, nil
}

// LocateNamespace returns the group of a namespace, and its leader if this node knows one. It queries no other node,
// so the result may be out of date.
func (r *Router) LocateNamespace(ctx context.Context, namespace string) (api.NamespaceLocation, error) {
	t, err := r.awaitTopology(ctx)
	if err != nil {
		return api.NamespaceLocation{}, err
	}
	id := t.Ring.GroupForHash(lease.HashNamespace(namespace))
	location := api.NamespaceLocation{Namespace: namespace, Group: uint64(id), Epoch: t.RingEpoch}
	if g := r.core.FindGroup(id); g != nil {
		location.Leader = t.NodeName(r.knownLeader(g.Status()))
	}
	return location, nil
}

// LeaderElsewhere returns the REST address of the leader of the namespace's group. It returns "" if this node is the
// leader, knows of none, or only guesses.
func (r *Router) LeaderElsewhere(namespace string) string {
	t := r.core.Topology()
	if t == nil {
		return ""
	}
	g := r.core.FindGroup(t.Ring.GroupForHash(lease.HashNamespace(namespace)))
	if g == nil {
		return ""
	}
	st := g.Status()
	if leader := r.knownLeader(st); leader != r.core.Self && st.Term != routing.GuessTerm {
		return t.Node(leader).GetListen() // "" if there is no such node
	}
	return ""
}

// NodeAddresses returns the REST addresses of the members. It returns nil if this node has been removed, or may miss
// changes because it is cut off from the system group. It queries no other node, so the result may lag a little.
func (r *Router) NodeAddresses() *api.NodeAddresses {
	t, system := r.core.Topology(), r.core.LocalReplica(routing.SystemGroup)
	if t == nil || system == nil {
		return nil
	}
	me := t.Node(r.core.Self)
	isCutOff := r.knownLeader(system.Status()) == 0 || r.core.Links.IsCutOffFrom(uint64(routing.SystemGroup))
	if me == nil || me.Retired || isCutOff {
		return nil
	}
	nodes := &api.NodeAddresses{Cluster: t.ClusterID, Version: t.SystemLogIndex, Addresses: []string{}}
	for _, n := range t.Nodes {
		if n.Listen != "" && !n.Retired { // a founder has no address until its first start
			nodes.Addresses = append(nodes.Addresses, n.Listen)
		}
	}
	return nodes
}

// knownLeader returns the leader of a group, or 0 if this node knows none.
func (r *Router) knownLeader(st consensus.ReplicaStatus) consensus.NodeID {
	if st.IsLeading {
		return r.core.Self
	}
	return st.Leader
}

// pause waits until changed is closed, but no longer than longest. It returns false if ctx is cancelled.
func pause(ctx context.Context, changed <-chan struct{}, longest time.Duration) bool {
	select {
	case <-changed:
	case <-time.After(longest):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// finishRequest runs a request and returns its result. Its last three arguments are the results of a constructor such
// as Core.NewCommand. If that has failed, finishRequest returns its error.
func finishRequest[T any](
	ctx context.Context, r *Router, request *routing.LeaderRequest, result func() (T, error), err error,
) (T, error) {
	var zero T
	if err != nil {
		return zero, err
	}
	if err := r.runRequest(ctx, request); err != nil {
		return zero, err
	}
	return result()
}

// applySystemCommand has the system group apply a command.
func (r *Router) applySystemCommand(ctx context.Context, cmd *shardpb.SystemCommand) (*shardpb.SystemApplied, error) {
	if _, err := r.awaitFormat(ctx); err != nil {
		return nil, err
	}
	request, result, err := r.core.NewSystemRequest(cmd)
	return finishRequest(ctx, r, request, result, err)
}

// runRequest blocks until a request has completed. It returns an error only if the request could not start or has
// lost its group. All other errors are part of the request's result.
func (r *Router) runRequest(ctx context.Context, request *routing.LeaderRequest) error {
	if request.Waits() && isChannelClosed(r.stopping) {
		return routing.ErrStopping
	}
	return r.core.RunAndWait(ctx, request, r.stopping)
}

func isChannelClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
