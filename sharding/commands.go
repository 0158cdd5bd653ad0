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

// ExecuteCommand has a client's command applied by its group, and returns the result. An acquire that may wait blocks
// until it is granted or its wait is over. A refusal is returned as an error, such as a *lease.LockHeldError. After
// api.ErrOutcomeUnknown, the command may have been applied.
//
// It changes cmd, which the caller must not use for another request.
func (r *Router) ExecuteCommand(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	r.turnstile.Enter()
	defer r.turnstile.Leave()
	topology, err := r.awaitFormat(ctx)
	if err != nil {
		return nil, err
	}
	// An overloaded node refuses new work, but not a caller that only continues its wait (R35).
	if refusal := overload.NewWorkRefusal(ctx); refusal != nil && !r.isKnownAcquire(ctx, cmd) {
		return nil, refusal
	}
	if err := topology.CheckHold(cmd); err != nil {
		return nil, err // before the hold raises the bound, which never falls
	}
	if err := r.ensureTTLBound(ctx, newTTL(cmd)); err != nil {
		return nil, err
	}
	waits := cmd.GetAcquire().GetWaitMs() > 0
	request, getResult, err := r.core.NewCommand(cmd)
	result, err := finishRequest(ctx, r, request, getResult, err)
	if held, isHeld := errors.AsType[*lease.LockHeldError](err); isHeld {
		waitedAsTransaction := waits && needsTransaction(topology.Ring, cmd.GetAcquire())
		r.describeBlockers(ctx, held, cmd.GetAcquire(), waitedAsTransaction)
	}
	return result, err
}

// describeBlockers adds to the refusal of an acquire what its group could not know. The refusal is valid without
// these details, so whatever cannot be read in time is left out.
func (r *Router) describeBlockers(
	ctx context.Context, held *lease.LockHeldError, a *leasepb.Acquire, waitedAsTransaction bool,
) {
	ctx, cancel := context.WithTimeout(ctx, r.detailsTimeout())
	defer cancel()
	if waitedAsTransaction {
		if current := r.blockingLocks(ctx, a); len(current) > 0 {
			held.BlockingLocks = current
		}
	}
	held.BlockingLocks = r.withBlockerTimes(ctx, held.BlockingLocks)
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

// baseDetailsTimeout limits the reads that only add details to a response. On a slow network they get up to
// maxDetailsTimeout, which still fits between routing.ResponseTimeout and the limit of R13.
const (
	baseDetailsTimeout = 500 * time.Millisecond
	maxDetailsTimeout  = 1400 * time.Millisecond
)

func (r *Router) detailsTimeout() time.Duration {
	return min(r.core.ScaleTimeout(baseDetailsTimeout), maxDetailsTimeout)
}

// blockingLocks reads the locks that keep a transaction from being granted when its wait is
// over. The coordinator knows them only as they were when a group last refused the
// transaction. Locks that cannot be read in time are left out.
func (r *Router) blockingLocks(ctx context.Context, a *leasepb.Acquire) (blocked []*leasepb.LockView) {
	views := mapParallel(a.Locks, func(l *leasepb.LockRequest) *leasepb.LockView {
		q := &shardpb.LockQuery{Namespace: l.Namespace, Lock: l.Lock, Lease: a.Lease}
		if v, err := r.queryNamespace[*leasepb.LockView](ctx, q.Namespace, q); err == nil && blocksRequest(v, l) {
			return v
		}
		return nil
	})
	return slices.DeleteFunc(views, func(v *leasepb.LockView) bool { return v == nil })
}

// blocksRequest reports whether the lock in v, as read for the requesting lease, keeps l from being granted now.
func blocksRequest(v *leasepb.LockView, l *leasepb.LockRequest) bool {
	switch {
	case v.Found: // the lease itself holds the lock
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

// ChangeTTL renews a lease and gives it another TTL. A shorter TTL does not revoke the time that earlier responses
// have promised to the holder.
func (r *Router) ChangeTTL(ctx context.Context, id lease.ID, ttl time.Duration) error {
	if _, err := r.awaitFormat(ctx); err != nil {
		return err
	}
	current, err := r.readLeaseTimes(ctx, id)
	if err != nil {
		return err
	}
	if api.IsLongTTL(ttl) != lease.IsLongTTL(current.TtlMs) {
		return errTTLChangesKind
	}
	if err := r.ensureTTLBound(ctx, countedTTL(ttl.Milliseconds(), current.LockDelayMs)); err != nil {
		return err
	}
	request, result, err := r.core.NewTTLChange(id, ttl)
	if err != nil {
		return err
	}
	if err := r.runRequest(ctx, request); err != nil {
		return err
	}
	return result()
}
