package sharding

import (
	"cmp"
	"context"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/access"
	"lockd/internal/founding"
	"lockd/internal/overload"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Router sends the requests of this node's clients to the leaders of the groups. It repeats
// a request whose answer was lost (R27). Its methods may be called from any goroutine.
// Those with a context wait a while for the first topology of a node that has just started, and then fail.
type Router struct {
	core     *Core
	founder  *founding.Guard
	log      zerolog.Logger
	stopping chan struct{} // closed when waiting requests must end
	lists    listGates
	load     *overload.Process
	// homeQueries bounds the queries for the times of holders.
	homeQueries homeQueryLimits
	// mayFound is set if the node neither had a cluster at its start, nor has joined one.
	mayFound bool
}

func newRouter(c *Core, log zerolog.Logger) *Router {
	c.tokenUses.start(time.Now())
	return &Router{
		core: c, founder: new(founding.Guard), log: log, stopping: make(chan struct{}), load: overload.NewProcess(log),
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
// is raised. Keepalives must not: their group expires leases even while the system group has no leader.
func (r *Router) awaitFormat(ctx context.Context) (*routing.Topology, error) {
	return r.awaitTopologyThat(ctx, (*routing.Topology).AcceptsCommands)
}

func (r *Router) awaitTopologyThat(ctx context.Context, suits func(*routing.Topology) bool) (*routing.Topology, error) {
	if err := r.founder.Admit(ctx); err != nil {
		return nil, err
	}
	if t := r.core.AdoptedTopology.Current(); suits(t) {
		return t, nil
	}
	limit := time.After(routing.LeaderTimeout)
	for {
		t, changed := r.core.AdoptedTopology.Watch()
		if suits(t) {
			return t, nil
		}
		select {
		case <-changed:
		case <-limit:
			return nil, r.noClusterError()
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-r.stopping:
			return nil, routing.ErrStopping
		}
	}
}

// awaitNewestTopology returns a topology with all changes that were acknowledged before the call.
// This node may have missed the last ones of the topology that it has adopted.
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
			return nil, cmp.Or(ctx.Err(), error(routing.ErrNoAnswer))
		}
	}
}

// AccessPolicy implements the Service of the REST API. The policy is that of the adopted
// topology: while a node replays the system group's log, it must not accept a token that was
// revoked later.
func (r *Router) AccessPolicy(ctx context.Context) (*access.Policy, error) {
	t, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, err
	}
	return t.AccessPolicy, nil
}

// AccessChanged implements the Service of the REST API.
func (r *Router) AccessChanged() <-chan struct{} {
	_, changed := r.core.AdoptedTopology.Watch()
	return changed
}

// LeaseKeys implements the Service of the REST API.
func (r *Router) LeaseKeys(ctx context.Context) (*access.LeaseKeys, error) {
	t, err := r.awaitTopology(ctx)
	if err != nil {
		return nil, err
	}
	return t.LeaseKeys, nil
}

// LocateNamespace implements the Service of the REST API.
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

// LeaderElsewhere implements the Service of the REST API.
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

// knownLeader returns the leader of a group, or 0 if this node knows none.
func (r *Router) knownLeader(st consensus.ReplicaStatus) consensus.NodeID {
	if st.IsLeading {
		return r.core.Self
	}
	return st.Leader
}

// pause waits until changed is closed, or for a time. It returns false when ctx has ended.
func pause(ctx context.Context, changed <-chan struct{}, longest time.Duration) bool {
	select {
	case <-changed:
	case <-time.After(longest):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// finishRequest runs a request that was made without err, and returns its answer.
func finishRequest[T any](ctx context.Context, r *Router, e *routing.LeaderRequest, answer func() (T, error), err error) (none T, _ error) {
	if err == nil {
		err = r.runRequest(ctx, e)
	}
	if err != nil {
		return none, err
	}
	return answer()
}

// applySystemCommand has the system group apply a command.
func (r *Router) applySystemCommand(ctx context.Context, cmd *shardpb.SystemCommand) (*shardpb.SystemApplied, error) {
	if _, err := r.awaitFormat(ctx); err != nil {
		return nil, err
	}
	e, answer, err := r.core.NewSystemRequest(cmd)
	return finishRequest(ctx, r, e, answer, err)
}

// runRequest runs a request until it has ended. It returns an error only if the request
// could not start or lost its group; all other errors belong to the request's job.
func (r *Router) runRequest(ctx context.Context, e *routing.LeaderRequest) error {
	if e.Waits() && isChannelClosed(r.stopping) {
		return routing.ErrStopping
	}
	return r.core.RunAndWait(ctx, e, r.stopping)
}

func isChannelClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
