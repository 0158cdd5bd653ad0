package sharding

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/overload"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const (
	// maxListsPerGroup bounds the queries for lists that a node has open at one group. Their pages can have megabytes,
	// and share the connection to the leader with the responses to keepalives.
	maxListsPerGroup = 4
	maxListQueueAge  = time.Second
)

var errTooManyLists = &api.UnavailableError{
	RetryAfter: time.Second, Reason: "overloaded with lists and searches", Overloaded: true,
}

// listGates make the lists of this node's clients wait before they are forwarded (R35). Each group has its own gate,
// so that one without a leader delays no other.
type listGates struct {
	mu      sync.Mutex
	byGroup map[consensus.GroupID]*overload.Gate
}

func (g *listGates) gateOf(group consensus.GroupID) *overload.Gate {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.byGroup == nil {
		g.byGroup = make(map[consensus.GroupID]*overload.Gate)
	}
	if g.byGroup[group] == nil {
		g.byGroup[group] = overload.NewGate(maxListsPerGroup, maxListQueueAge)
	}
	return g.byGroup[group]
}

// isClientList reports whether a query is for a list. The cluster's own scans, for deadlocks and for the longest TTL,
// run one at a time and must not starve.
func isClientList(query proto.Message) bool {
	switch q := query.(type) {
	case *shardpb.LocksQuery, *shardpb.NamespacesQuery, *shardpb.TransactionsQuery, *shardpb.JobsQuery:
		return true
	case *shardpb.LeasesQuery:
		return !q.LongestTtl
	case *shardpb.WaitsQuery:
		return !q.HoldersOnly
	}
	return false
}

// runQuery is runRequest for the request of a query.
func (r *Router) runQuery(ctx context.Context, e *routing.LeaderRequest, query proto.Message) error {
	if !isClientList(query) {
		return r.runRequest(ctx, e)
	}
	gate := r.lists.gateOf(e.Group())
	limited, cancel := context.WithTimeoutCause(ctx, routing.ResponseTimeout, routing.ErrNoResponse)
	defer cancel()
	switch err := gate.Enter(limited); {
	case errors.Is(err, overload.ErrShed):
		r.load.NoteShed(uint64(e.Group()), overload.List, 1)
		return errTooManyLists
	case err != nil:
		return err
	}
	defer gate.Leave()
	return r.runRequest(ctx, e)
}

// ShedCounts returns how many operations of each kind this node has refused because of overload.
func (n *Node) ShedCounts() map[string]uint64 { return n.load.ShedCounts() }
