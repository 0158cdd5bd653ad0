package lease

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// A client stops waiting for a lock: its time is over, it has disconnected, or its node has failed. Its request is
// still in the replicated queue, and would be granted a lock that nobody uses. So a Cancel entry ends the attempt,
// which is one client's request among those that share a place in the queue (R13). The grant may reach the log first.
// If no client has received it, the Cancel can take it back (acquire_recipients.go).

// withdrawAttempt removes one of several attempts from a request, which stays for the
// others.
func (s *State) withdrawAttempt(r *queuedRequest, i int, reason string) {
	gone, left := r.attempts[i], *r
	left.attempts = slices.Concat(r.attempts[:i], r.attempts[i+1:])
	s.queuedRequests.Set(&left)
	s.stopWaitTimer(r, &gone)
	s.dropKeyUnlessShared(r.lease, left.attempts, &gone)
	s.addAttemptResult(AttemptResult{
		Attempt: gone.attemptID, Lease: r.lease,
		refusalCode: leasepb.Code_LOCK_HELD, cancelReason: reason, blockingLocks: s.blockingLocks(r),
	})
}

// cancel ends a waiting attempt, because its wait is over, or its client or serving
// node is gone (R13). The request ends with its last attempt. Cancel has no effect if the
// process has sent the attempt again. If the attempt was granted first, the end of its
// wait changes no lock, but a lost client or node releases the lock. A cancelled attempt
// is never granted.
type cancel struct{ *leasepb.Cancel }

func (cmd cancel) validate() string {
	if !isValidLeaseID(cmd.GetLease()) || !isValidLockRef(cmd.Lock) ||
		slices.ContainsFunc(cmd.OtherLocks, func(other string) bool { return !isValidLockName(cmd.Lock.Namespace, other) }) {
		return "malformed cancel"
	}
	if cmd.UnclaimedKey != nil && len(cmd.UnclaimedKey.Hash) != len(KeyHash{}) {
		return "malformed idempotency key"
	}
	return ""
}

func (cmd cancel) isLeaderOnly() bool { return cmd.Reason != leasepb.CancelReason_CANCEL_CLIENT_GONE }

// ownership: a queue entry or a holder is in the group of its lock, a transaction in that of its
// lease.
func (cmd cancel) ownership(s *State) ownership {
	if cmd.UnclaimedKey != nil {
		return s.ownershipOf(cmd.UnclaimedKey.HomeHash)
	}
	forLockGroup := cmd.ForLockGroup && !s.followsOldRule(oldFinalGrants)
	if forLockGroup || !s.OwnsHash(IDFromBytes(cmd.Lease).HomeHash()) {
		return s.ownershipOfNamespace(cmd.Lock.Namespace)
	}
	return ownership{}
}

func (cmd cancel) apply(s *State) *leasepb.Result {
	if cmd.UnclaimedKey != nil {
		return cmd.cancelUnclaimedKey(s)
	}
	if k, found := cmd.recordInLockGroup(s); found {
		return cmd.cancelNumbered(s, k)
	}
	k := newKeyWithLease(replayWhileHeld, cmd.Lease)
	k.hash = attemptIDOf(cmd.Attempt).sessionKey()
	switch known := s.keyRecord(k.homeHash, k.hash); {
	case cmd.ForLockGroup || cmd.Reason == leasepb.CancelReason_CANCEL_WAIT_OVER || cmd.Attempt.GetSendCount() == 0:
	case known != nil && known.isNumbered() && known.replayRule == replayWhileHeld:
		return cmd.cancelNumbered(s, *known)
	case known == nil && s.scratch.command.Request != nil && !s.followsOldRule(oldNoNumberedRequests):
		return cmd.cancelNumbered(s, k) // the acquire may still arrive
	}
	return cmd.cancelAttempt(s)
}

// cancelNumbered makes a numbered acquire void, whether it waits, was granted or has not arrived yet
// (R27). The result has the grants that other groups must take back. It is Cancelled if the acquire
// was never granted.
func (cmd cancel) cancelNumbered(s *State, k keyRecord) *leasepb.Result {
	if refusal := s.ownershipOf(k.homeHash).refusal(); refusal != nil {
		return refusal
	}
	if cmd.Attempt.SendCount < k.sendCount {
		return &leasepb.Result{}
	}
	own := cancel{proto.CloneOf(cmd.Cancel)}
	own.Lease = k.lease[:] // each send of a one-shot acquire names another lease
	if s.actionFor(onCancel, k.state) == endWait {
		own.cancelWait(s)
		if left := s.keyRecord(k.homeHash, k.hash); left != nil && left.isPending() {
			return &leasepb.Result{} // the command names other locks
		}
	}
	granted := convertAll(k.lockEntries, func(entry *lockEntry) lockName { return entry.lock })
	if cmd.WasDirect {
		granted = cmd.lockNames()
	}
	result := s.releaseUndeliveredGrant(own.Cancel, granted)
	if result.Code != leasepb.Code_OK {
		return result
	}
	k.sendCount = cmd.Attempt.SendCount
	s.voidRequest(k)
	result.Lease, result.Cancelled = own.Lease, len(granted) == 0
	result.Grants = s.grantsElsewhere(own.Lease, granted)
	return result
}

// cancelAttempt cancels an attempt at the locks that the command names.
func (cmd cancel) cancelAttempt(s *State) *leasepb.Result {
	s.closeRemoteNamespace(IDFromBytes(cmd.Lease), cmd.Lock.Namespace)
	if cmd.cancelWait(s) {
		return &leasepb.Result{Cancelled: true}
	}
	if cmd.Reason == leasepb.CancelReason_CANCEL_WAIT_OVER || cmd.sparesOldGrant(s) {
		return &leasepb.Result{}
	}
	hasHomeMoved := !cmd.ForLockGroup && !s.OwnsHash(IDFromBytes(cmd.Lease).HomeHash())
	if hasHomeMoved && !s.followsOldRule(oldNoNumberedRequests) {
		return &leasepb.Result{} // the home has moved, and with it the record of later sends (R27)
	}
	return s.releaseUndeliveredGrant(cmd.Cancel, cmd.lockNames())
}

func (cmd cancel) lockNames() []lockName {
	return convertAll(append([]string{cmd.Lock.Lock}, cmd.OtherLocks...), func(lock string) lockName { return lockName{namespace: cmd.Lock.Namespace, lock: lock} })
}

// cancelWait ends the attempt if it waits, and reports whether it did.
func (cmd cancel) cancelWait(s *State) bool {
	if s.cancelPending(cmd.Cancel) {
		return true
	}
	names := cmd.lockNames()
	if s.followsOldRule(oldCancelAtFirstLock) {
		names = names[:1]
	}
	for _, name := range names {
		entry := s.lockEntry(IDFromBytes(cmd.Lease), name)
		if entry == nil || !entry.isWaiting() {
			continue
		}
		r := s.mustQueuedRequest(entry.arrivalNumber)
		i := r.attempts.indexOfAttempt(attemptIDOf(cmd.Attempt))
		if i < 0 || r.attempts[i].sendCount > cmd.Attempt.GetSendCount() {
			continue
		}
		if cmd.Reason == leasepb.CancelReason_CANCEL_WAIT_OVER {
			s.noteLeftPlace(r, i)
		}
		if len(r.attempts) > 1 {
			s.withdrawAttempt(r, i, cancelReasonText(cmd.Reason))
		} else {
			s.endRequest(r, cancelReasonText(cmd.Reason), leasepb.Code_LOCK_HELD)
		}
		return true
	}
	return false
}

func cancelReasonText(r leasepb.CancelReason) string {
	switch r {
	case leasepb.CancelReason_CANCEL_CLIENT_GONE:
		return reasonClientGone
	case leasepb.CancelReason_CANCEL_NODE_GONE:
		return reasonNodeGone
	}
	return reasonWaitOver
}

// cancelPending ends an attempt of a pending transaction (R13), and reports whether there
// was one.
func (s *State) cancelPending(cmd *leasepb.Cancel) bool {
	l := s.liveLease(IDFromBytes(cmd.Lease))
	if l == nil {
		return false
	}
	answer := AttemptResult{cancelReason: cancelReasonText(cmd.Reason)}
	for t := range s.pendingTransactionsOf(l) {
		i := t.attempts.indexOfAttempt(attemptIDOf(cmd.Attempt))
		switch {
		case i < 0 || t.attempts[i].sendCount > cmd.Attempt.GetSendCount():
			continue
		case len(t.attempts) == 1:
			l = s.mutableLease(l)
			s.abortTransaction(l, t, answer)
			s.removeUnusedOneShot(l)
		default:
			left := *t
			left.attempts = slices.Concat(t.attempts[:i], t.attempts[i+1:])
			s.transactions.Set(&left)
			s.dropKeyUnlessShared(l.id, left.attempts, &t.attempts[i])
			s.endAttempt(t, &t.attempts[i], answer)
		}
		return true
	}
	return false
}
