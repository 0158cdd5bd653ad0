package sharding

import (
	"context"

	"lockd/lease"
	"lockd/sharding/routing"
)

// KeepaliveLocks implements the Service of the REST API.
func (r *Router) KeepaliveLocks(ctx context.Context, id lease.ID, checks []*lease.LockCheck) lease.KeepaliveResult {
	return r.renewLease(ctx, singleRenewal{lease: id, checks: checks})
}

// CheckLocks implements the Service of the REST API. It queries all groups at the same time, without a goroutine for
// each, because a fleet renews all at once after an outage.
func (r *Router) CheckLocks(ctx context.Context, id lease.ID, checks []*lease.LockCheck) {
	topology := r.core.Topology()
	if topology == nil {
		return // not after a renewal, which waits for it; an open check counts as unknown
	}
	batches := routing.SplitLockChecks(topology.Ring, id, checks)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan *routing.LockCheckBatch, len(batches))
	var cancels []func()
	for _, b := range batches {
		cancels = append(cancels, r.core.Run(r.core.NewRequestByHash(b.Hash(), b), func(err error) {
			if err != nil {
				b.FailRemaining(err)
			}
			ended <- b
		}))
	}
	// A cancelled query ends immediately. All must have ended before the caller reads the checks.
	for gone, open := ctx.Done(), len(batches); open > 0; {
		select {
		case b := <-ended:
			open--
			if b.HasFoundLoss() {
				cancel()
			}
		case <-gone:
			gone = nil
			for _, cancelQuery := range cancels {
				cancelQuery()
			}
		}
	}
}
