package sharding

import (
	"context"
	"errors"
	"math"

	"lockd/consensus"
	"lockd/internal/founding"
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
