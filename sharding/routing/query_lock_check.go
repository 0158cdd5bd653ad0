package routing

import (
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// An operator can take a lock from a lease that stays alive, so a renewal alone does not prove that the holder may keep
// working. A keepalive can therefore name its locks, and fails unless the lease holds them (R24). The renewal checks
// those in the lease's own group. This file asks the other groups about the rest.

// LockCheckBatch is the job that checks the locks of a keepalive in one group, after the renewal (R24).
//
// It ends as soon as one lock is not held, because that decides the keepalive.
type LockCheckBatch struct {
	lease  lease.ID
	group  consensus.GroupID
	checks []*lease.LockCheck // that are still open
}

// SplitLockChecks returns one batch for each group with some of the open checks. The batches decide them.
func SplitLockChecks(ring *ring.Ring, id lease.ID, checks []*lease.LockCheck) (batches []*LockCheckBatch) {
	for _, c := range checks {
		if !c.IsOpen() {
			continue
		}
		group := ring.GroupForHash(lease.HashNamespace(c.Namespace))
		at := slices.IndexFunc(batches, func(b *LockCheckBatch) bool { return b.group == group })
		if at < 0 {
			at = len(batches)
			batches = append(batches, &LockCheckBatch{lease: id, group: group})
		}
		batches[at].checks = append(batches[at].checks, c)
	}
	return batches
}

// Hash returns the hash of the namespace of the first open check.
func (b *LockCheckBatch) Hash() uint64 { return lease.HashNamespace(b.checks[0].Namespace) }

// HasFoundLoss reports whether the batch has ended because the lease does not hold a lock.
func (b *LockCheckBatch) HasFoundLoss() bool {
	return slices.ContainsFunc(b.checks, (*lease.LockCheck).IsLoss)
}

// FailRemaining sets the error of all open checks.
func (b *LockCheckBatch) FailRemaining(err error) {
	for _, c := range b.checks {
		if c.IsOpen() {
			c.Err = err
		}
	}
}

// buildRequest implements job.
func (b *LockCheckBatch) buildRequest(time.Duration, Target) ReplicaRequest {
	return ReplicaRequest{Query: &shardpb.HeldLocksQuery{Lease: b.lease[:], Locks: checkedLocks(b.checks)}}
}

// handleResponse implements job.
func (b *LockCheckBatch) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	if r.kind == result {
		r = b.takeResponse(r)
	}
	st := reading
	if err := r.errorFor(st.advance(now, s, r)); err != nil {
		b.FailRemaining(err)
	}
	if st == finished {
		return true
	}
	s.hash = b.Hash() // a move may have separated the namespaces
	return false
}

// takeResponse decides checks, and classifies the response by what remains to do.
func (b *LockCheckBatch) takeResponse(r response) response {
	held, ok := r.message.(*shardpb.HeldLocks)
	if !ok || len(held.Holdings) != len(b.checks) {
		return r.as(unexpected, ErrUnexpectedResponse)
	}
	decideChecks(b.checks, held.Holdings)
	b.checks = slices.DeleteFunc(b.checks, func(c *lease.LockCheck) bool { return c.IsHeld })
	if len(b.checks) == 0 || b.HasFoundLoss() {
		return r
	}
	return r.as(wrongGroup, lease.ErrWrongGroup)
}

func checkedLocks(checks []*lease.LockCheck) (locks []*leasepb.ReleaseRef) {
	for _, c := range checks {
		locks = append(locks, &leasepb.ReleaseRef{Namespace: c.Namespace, Lock: c.Lock, Token: c.Token})
	}
	return locks
}

// decideChecks stores what a leader has found. The checks stay open unless the response has a holding for each.
func decideChecks(checks []*lease.LockCheck, holdings []shardpb.Holding) {
	if len(holdings) != len(checks) {
		return
	}
	for i, c := range checks {
		switch holdings[i] {
		case shardpb.Holding_HOLDING_HELD:
			c.IsHeld = true
		case shardpb.Holding_HOLDING_NOT_HELD:
			c.Err = lease.ErrNotHolder
		}
	}
}
