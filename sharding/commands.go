package sharding

import (
	"context"
	"errors"
	"slices"
	"time"

	"lockd/api"
	"lockd/internal/overload"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// ExecuteCommand implements the Service of the REST API.
func (r *Router) ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	topology, err := r.awaitFormat(ctx)
	if err != nil {
		return nil, err
	}
	if refusal := overload.NewWorkRefusal(ctx); refusal != nil && !r.isKnownAcquire(ctx, cmd) {
		return nil, refusal
	}
	if err := r.ensureTTLBound(ctx, newTTL(cmd)); err != nil {
		return nil, err
	}
	waits := cmd.GetAcquire().GetWaitMs() > 0
	e, answer, err := r.core.NewCommand(cmd)
	result, err := finishRequest(ctx, r, e, answer, err)
	held, isHeld := errors.AsType[*lease.LockHeldError](err)
	if !isHeld {
		return result, err
	}
	ctx, cancel := context.WithTimeout(ctx, r.lookTime())
	defer cancel()
	if waits && needsTransaction(topology.Ring, cmd.GetAcquire()) {
		if now := r.blockingLocks(ctx, cmd.GetAcquire()); len(now) > 0 {
			held.BlockingLocks = now
		}
	}
	held.BlockingLocks = r.withBlockerTimes(ctx, held.BlockingLocks)
	return result, err
}

// needsTransaction reports whether an acquire waits as a transaction: it names several namespaces, or one outside the
// home group of its lease, and is not sent directly to the group of its locks.
func needsTransaction(ring *ring.Ring, a *leasepb.Acquire) bool {
	if a.ForLockGroup {
		return false
	}
	home := ring.GroupForHash(lease.IDFromBytes(a.Lease).HomeHash())
	return slices.ContainsFunc(a.Locks, func(l *leasepb.LockRequest) bool {
		return l.Namespace != a.Locks[0].Namespace || ring.GroupForHash(lease.HashNamespace(l.Namespace)) != home
	})
}

// lookWithin is how long the reads may take that only add details to a response. On a slow network they get up to
// maxLookTime, which still fits between routing.AnswerTimeout and the limit of R13.
const (
	lookWithin  = 500 * time.Millisecond
	maxLookTime = 1400 * time.Millisecond
)

func (r *Router) lookTime() time.Duration { return min(r.core.ScaleTimeout(lookWithin), maxLookTime) }

// blockingLocks reads the locks that keep a transaction from being granted when its wait is
// over. The coordinator knows them only as they were when a group last refused the
// transaction. Locks that cannot be read in time are left out.
func (r *Router) blockingLocks(ctx context.Context, a *leasepb.Acquire) (blocked []*leasepb.LockView) {
	views := mapParallel(a.Locks, func(l *leasepb.LockRequest) *leasepb.LockView {
		q := &shardpb.LockQuery{Namespace: l.Namespace, Lock: l.Lock, Lease: a.Lease}
		if v, err := queryNamespace[*leasepb.LockView](ctx, r, q.Namespace, q); err == nil && blocksRequest(v, l) {
			return v
		}
		return nil
	})
	return slices.DeleteFunc(views, func(v *leasepb.LockView) bool { return v == nil })
}

// blocksRequest reports whether the lock in v, as read for the requesting lease, keeps l from being granted now.
func blocksRequest(v *leasepb.LockView, l *leasepb.LockRequest) bool {
	switch {
	case v.Found:
		return false
	case v.Reserved, v.InLockDelay, v.QueueLength > 0:
		return true
	case len(v.Holders) == 0:
		return false
	case l.Mode != v.Mode || l.Mode == leasepb.Mode_MODE_EXCLUSIVE:
		return true
	}
	return l.Mode == leasepb.Mode_MODE_PERMIT && v.Permits+l.Permits > v.Limit
}

var errTTLChangesKind = &api.InvalidError{
	Field: "ttl",
	Reason: "cannot change from a day or less to more than a day, or back: a lease is long from its creation, " +
		"or never; release it, and acquire again with the new TTL",
}

// ChangeTTL implements the Service of the REST API.
func (r *Router) ChangeTTL(ctx context.Context, id lease.ID, ttl time.Duration) error {
	if _, err := r.awaitFormat(ctx); err != nil {
		return err
	}
	v, err := r.readLeaseTimes(ctx, id)
	if err != nil {
		return err
	}
	if api.IsLongTTL(ttl) != lease.IsLongTTL(v.TtlMs) {
		return errTTLChangesKind
	}
	if err := r.ensureTTLBound(ctx, countedTTL(ttl.Milliseconds(), v.LockDelayMs)); err != nil {
		return err
	}
	e, answer, err := r.core.NewTTLChange(id, ttl)
	if err != nil {
		return err
	}
	if err := r.runRequest(ctx, e); err != nil {
		return err
	}
	return answer()
}
