package lease

import "lockd/lease/leasepb"

// Waiting requests are replicated, but their timers and the calls that await their results exist only at the leader.
// After an election or a move, the new leader must find these requests, or their waits would never time out (R13). This
// file lists them, from the queues and from the transactions, as attempts: one for each request of a client.

// WaitingAttempt is an attempt that waits for locks.
type WaitingAttempt struct {
	Attempt         AttemptID
	SendCount       uint64 // number of the latest send
	Lease           ID
	Namespace, Lock string // one of the locks, by which Cancel finds the attempt
	// IsPrepare is set for the attempt of a coordinator. It has no timer, and ends with its transaction (R12).
	IsPrepare bool
}

// WaitingAttempts yields all waiting attempts. Those of one request follow each other.
func (s *State) WaitingAttempts(yield func(WaitingAttempt) bool) {
	yieldAll := func(attempts []WaitingAttempt) bool {
		for _, w := range attempts {
			if !yield(w) {
				return false
			}
		}
		return true
	}
	for r := range s.queuedRequests.Scan {
		if !yieldAll(r.waitingAttempts(r.anchorLock(), r.isPrepare())) {
			return
		}
	}
	s.transactions.Scan(func(t *transaction) bool { return yieldAll(t.waitingAttempts(t.anchorLock(), false)) })
}

// AttemptsOfPrepare returns the attempts of the queued request of a Prepare that was applied, or nil if it does
// not wait.
func (s *State) AttemptsOfPrepare(cmd *leasepb.Prepare) []WaitingAttempt {
	for _, l := range cmd.Acquire.Locks {
		entry := s.lockEntry(IDFromBytes(cmd.Acquire.Lease), lockName{namespace: l.Namespace, lock: l.Lock})
		if entry == nil || !entry.isWaiting() {
			continue
		}
		if r := s.mustQueuedRequest(entry.arrivalNumber); r.transactionID == TransactionIDOf(cmd.Transaction) {
			return r.waitingAttempts(r.anchorLock(), true)
		}
	}
	return nil
}

func (p *pendingAcquire) waitingAttempts(anchor lockName, isPrepare bool) []WaitingAttempt {
	return convertAll(p.attempts, func(attempt trackedAttempt) WaitingAttempt {
		return WaitingAttempt{
			Attempt: attempt.attemptID, SendCount: attempt.sendCount, Lease: p.lease,
			Namespace: anchor.namespace, Lock: anchor.lock, IsPrepare: isPrepare,
		}
	})
}

// pendingAcquires yields the requests whose attempts have timers, each with its anchorLock: the queued requests
// that are no Prepares, then the transactions.
func (s *State) pendingAcquires(yield func(*pendingAcquire, lockName) bool) {
	for r := range s.queuedRequests.Scan {
		if !r.isPrepare() && !yield(&r.pendingAcquire, r.anchorLock()) {
			return
		}
	}
	s.transactions.Scan(func(t *transaction) bool { return yield(&t.pendingAcquire, t.anchorLock()) })
}

// stopWaitTimer stops the timer of an attempt that leaves a queued request.
func (s *State) stopWaitTimer(r *queuedRequest, attempt *trackedAttempt) {
	if !r.isPrepare() {
		s.stopTimer(r.waitTimer(attempt))
	}
}
