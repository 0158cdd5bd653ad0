package sharding

import (
	"context"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// isKnownAcquire reports whether a leader confirms that an acquire is no new work (R35), such as a further request of
// a queued wait. It is a query, so that the retries of a crowd write nothing to the log.
func (r *Router) isKnownAcquire(ctx context.Context, cmd *leasepb.Command) bool {
	if cmd.GetAcquire() == nil {
		return false
	}
	// The leader must see the command as NewCommand would first send it, or it would look for the key elsewhere.
	first := proto.CloneOf(cmd)
	a := first.GetAcquire()
	first.Request = &leasepb.Attempt{SendCount: 1}
	if a.OneShot != nil { // it gets its lease only when it is sent
		id := r.core.NewLeaseID(a.Locks[0].Namespace)
		a.Lease = id[:]
	}
	a.ForLockGroup = lease.IsForOneNamespace(a)
	hash := lease.KeyHomeHash(first)
	j := &routing.QueryRequest{Query: &shardpb.NewWorkQuery{Hash: hash, Command: first}}
	result, err := r.awaitAnswer[*leasepb.Result](ctx, r.core.NewRequestByHash(hash, j), j)
	return err == nil && result.Code == leasepb.Code_OK // without an answer, the client gets the refusal and retries
}
