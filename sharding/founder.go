package sharding

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/founding"
	"lockd/sharding/routing"
)

const (
	// awaitedPoll is the time between two looks at the missing members. Nodes that start together log nothing.
	awaitedPoll = 2 * time.Second
	// awaitedReminder is the time after which the log names the same missing members again.
	awaitedReminder = time.Minute
)

// observeForeignCalls returns an observer that also passes the calls of other clusters to the guard.
func observeForeignCalls(observer consensus.Observer, guard *founding.Guard) consensus.Observer {
	next := observer.OnRefusal
	observer.OnRefusal = func(from string, reason error) {
		if call, ok := errors.AsType[*founding.Call](reason); ok {
			guard.NoteCall(call)
		}
		if next != nil {
			next(from, reason)
		}
	}
	return observer
}

// watchForEarlierCluster stops a founder if members of another cluster still count on it (R34).
func (n *Node) watchForEarlierCluster(ctx context.Context) {
	for range topologies(ctx, n.core.AdoptedTopology, math.MaxInt64) {
		break
	}
	if ctx.Err() != nil {
		return
	}
	isStopped, err := n.founder.Watch(ctx, func() bool { return len(n.Topology().Nodes) == 1 })
	if isStopped {
		n.signalStopping() // a queued request would get its lock when the holder's lease expires
		n.cfg.Logger.Error().Msg(n.founder.Refusal())
	}
	if err != nil {
		n.cfg.Fatal(err)
	}
}

// IsFounding reports whether this node is one of the first nodes of a cluster that it does not know to exist yet.
func (n *Node) IsFounding() bool { return n.mayFound && n.core.AdoptedTopology.Current() == nil }

// awaitedMembers returns the members for which this node waits before it creates a cluster (R34).
func (r *Router) awaitedMembers() []routing.Member {
	if !r.mayFound || r.core.AdoptedTopology.Current() != nil {
		return nil
	}
	return r.core.system.AwaitedMembers(r.core.Requests)
}

// noClusterError says why this node has no topology. Callers cannot be authenticated yet, so it has no addresses.
func (r *Router) noClusterError() *api.UnavailableError {
	awaited := r.awaitedMembers()
	if len(awaited) == 0 {
		return routing.ErrNoCluster
	}
	return &api.UnavailableError{RetryAfter: routing.ErrNoCluster.RetryAfter, Reason: describeAwaited(awaited)}
}

func describeAwaited(awaited []routing.Member) string {
	return "this node has no cluster yet, and creates one only with all nodes of --cluster: waiting for " +
		memberNames(awaited)
}

// reportAwaitedMembers logs the missing members whenever they change, until the node has a cluster.
func (n *Node) reportAwaitedMembers(ctx context.Context) {
	var reported []routing.Member
	var reportedAt time.Duration
	for n.core.AdoptedTopology.Current() == nil && pause(ctx, nil, awaitedPoll) {
		awaited := n.awaitedMembers()
		isReported := slices.Equal(awaited, reported) && n.core.Now() < reportedAt+awaitedReminder
		if len(awaited) == 0 || isReported {
			continue
		}
		reported, reportedAt = awaited, n.core.Now()
		var addrs []string
		for _, m := range withGivenAddresses(awaited, n.cfg.Cluster.InitialMembers) {
			addrs = append(addrs, m.Name+"="+m.PeerAddr)
		}
		n.cfg.Logger.Warn().Str("missing", strings.Join(addrs, ",")).Msg(describeAwaited(awaited))
	}
}
