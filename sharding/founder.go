package sharding

import (
	"context"
	"errors"
	"math"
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

// observeForeignCalls returns an observer that also passes the calls of other clusters to the guard, or to the
// gate while this node has no cluster.
func observeForeignCalls(observer consensus.Observer, guard *founding.Guard, gate *creationGate) consensus.Observer {
	next := observer.OnRefusal
	observer.OnRefusal = func(from string, reason error) {
		if call, ok := errors.AsType[*founding.Call](reason); ok && call.Cluster != "" {
			guard.NoteCall(call)
		} else if ok {
			gate.noteCall("a node with another CA")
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
	if n.gate != nil {
		if err := n.founder.NoteLateFounding(); err != nil {
			n.cfg.Fatal(err)
			return
		}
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

// describeWait returns why this founder creates no cluster now, or "". missing are the members for which it waits.
// Callers cannot be authenticated yet, so the reason has no addresses.
func (r *Router) describeWait() (reason string, missing []routing.Member) {
	if !r.mayFound || r.core.AdoptedTopology.Current() != nil {
		return "", nil
	}
	if r.gate != nil {
		if reason, missing = r.gate.describeWait(); reason != "" || r.gate.isClosed() {
			return reason, missing
		}
	}
	if missing = r.core.system.AwaitedMembers(r.core.Requests); len(missing) == 0 {
		return "", nil
	}
	return describeAwaited(missing), missing
}

// noClusterError says why this node has no topology.
func (r *Router) noClusterError() *api.UnavailableError {
	reason, _ := r.describeWait()
	if reason == "" {
		return routing.ErrNoCluster
	}
	return &api.UnavailableError{RetryAfter: routing.ErrNoCluster.RetryAfter, Reason: reason}
}

func describeAwaited(awaited []routing.Member) string {
	return "this node has no cluster yet, and creates one only with all nodes of --cluster: waiting for " +
		memberNames(awaited)
}

// reportWait logs why a founder waits whenever that changes, until the node has a cluster.
func (n *Node) reportWait(ctx context.Context) {
	var reported string
	var reportedAt time.Duration
	for n.core.AdoptedTopology.Current() == nil && pause(ctx, nil, awaitedPoll) {
		reason, missing := n.describeWait()
		isReported := reason == reported && n.core.Now() < reportedAt+awaitedReminder
		if reason == "" || isReported {
			continue
		}
		reported, reportedAt = reason, n.core.Now()
		line := n.cfg.Logger.Warn()
		if len(missing) > 0 {
			var addrs []string
			for _, m := range withGivenAddresses(missing, n.cfg.Cluster.InitialMembers) {
				addrs = append(addrs, m.Name+"="+m.PeerAddr)
			}
			line = line.Str("missing", strings.Join(addrs, ",")).AnErr("error", n.gate.lastFailure())
		}
		line.Msg(reason)
	}
}
