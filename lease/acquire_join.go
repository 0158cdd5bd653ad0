package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// A client whose acquire waits loses its connection and retries, or a second worker asks for the same locks under the
// same lease. The retry must not lose its place in the queue, and the lease must not end up waiting for itself.
//
// A lease has one queue entry or transaction for a lock. A retry, or another request of the lease for the same locks,
// joins it as a further attempt, and all attempts get the same grant.

// isResendOfQueued reports whether an acquire is a later send of an attempt that waits in a queue.
func (s *State) isResendOfQueued(a *acquireContext) bool {
	if !a.isRepeat || a.existingRequest == nil || s.followsOldRule(oldNoNumberedRequests) {
		return false
	}
	return a.existingRequest.attempts.indexOfAttempt(attemptIDOf(a.cmd.Attempt)) >= 0
}

// meetTransaction joins or refuses an acquire for a lock that a pending transaction of its lease asks for too. It
// returns nil if no transaction affects the acquire.
func (s *State) meetTransaction(a *acquireContext) *leasepb.Result {
	if a.lease == nil {
		return nil
	}
	switch t := s.overlappingTransaction(a.lease, s.scratch.requestedLocks); {
	case t == nil:
	case a.cmd.ForLockGroup:
		if a.missingCount > 0 && a.existingRequest == nil {
			return s.refuseBesideTransaction(a)
		}
	case a.missingCount > 0:
		return s.joinTransaction(a, t)
	case a.isRetryOf(t) && !s.followsOldRule(oldRepeatBesideTransaction):
		// A move can bring a held lock, for which the request waits in a transaction, into this group. A retry must
		// not get that lock: the transaction would grant it once more after its release.
		return s.joinTransaction(a, t)
	}
	return nil
}

func (a *acquireContext) isRetryOf(t *transaction) bool {
	return a.isRepeat || t.attempts.indexOfAttempt(attemptIDOf(a.cmd.Attempt)) >= 0
}

// isRetryOfTransaction reports whether an acquire retries a pending transaction that asks for the same permits.
func (s *State) isRetryOfTransaction(a *acquireContext, requested requestedLock) bool {
	isPrepare := a.transactionID != (TransactionID{})
	if requested.mode != modePermit || a.lease == nil || isPrepare || a.cmd.ForLockGroup ||
		s.followsOldRule(oldRetryChecksLimit) {
		return false
	}
	t := s.overlappingTransaction(a.lease, []requestedLock{requested})
	return t != nil && a.isRetryOf(t)
}

// joinRequest adds an attempt to a queued request of the same lease, or replaces an
// earlier send of the attempt. An acquire without a wait is refused, and the queued
// request stays.
func (s *State) joinRequest(a *acquireContext) *leasepb.Result {
	if isPrepare := a.transactionID != (TransactionID{}); isPrepare != a.existingRequest.isPrepare() &&
		!s.followsOldRule(oldNoRegistration) {
		return s.refuseBesideTransaction(a)
	}
	both := *a.existingRequest
	if refusal := s.joinPendingAcquire(a, &both.pendingAcquire, both.anchorLock(), true); refusal != nil {
		return refusal
	}
	s.derived.recordBytes += both.sizeBytes() - a.existingRequest.sizeBytes()
	s.queuedRequests.Set(&both)
	if both.owner != a.existingRequest.owner || !slices.Equal(both.metadata, a.existingRequest.metadata) {
		s.indexJobWait(a.existingRequest, unindexed)
		s.indexJobWait(&both, indexed)
		s.updateQueueEntries(&both)
	}
	if !a.isRepeat {
		s.noteNewestRequest(a, both.owner)
	}
	s.noteRank(a, both.owner)
	return resultQueued(a.lease, a.cmd.Attempt)
}

// joinPendingAcquire adds the attempt of an acquire to p, a copy of the present record.
func (s *State) joinPendingAcquire(a *acquireContext, p *pendingAcquire, anchor lockName, mustWait bool) *leasepb.Result {
	attempt := a.trackedAttempt()
	i := p.attempts.indexOfAttempt(attempt.attemptID)
	switch {
	case attempt.waitMillis == 0 && mustWait:
		return refuseHeld(s.missingLocks())
	case s.changesOldFixedValues(a, p.owner, p.metadata):
		return refuseOwnerChange(anchor)
	case i >= 0 && attempt.sendCount < p.attempts[i].sendCount: // the process ignores answers to earlier sends
		return refuseHeld(s.missingLocks())
	case !sameLocks(p.requestedLocks, s.scratch.requestedLocks):
		return refuseOtherRequest()
	case i < 0 && len(p.attempts) >= maxAttemptsPerRequest:
		return limitOfAttempts.refuse(" already; wait for their answers")
	case s.isKeyPendingElsewhere(a, p.attempts):
		return refuseMismatch()
	}
	update := s.updateOfJoiner(a, p)
	if full := s.refuseIfFull(s.growthOf(a)); full != nil && update.needsRoom(p.owner, p.metadata) {
		return full
	}
	p.applyUpdate(update)
	if a.transactionID == (TransactionID{}) { // a Prepare has no timer
		s.startTimer(p.waitTimerFor(anchor, &attempt))
	}
	if i < 0 {
		p.attempts = slices.Concat(p.attempts, trackedAttempts{attempt})
		return nil
	}
	replaced := &p.attempts[i]
	p.attempts = slices.Clone(p.attempts)
	p.attempts[i] = attempt
	s.dropKeyUnlessShared(p.lease, p.attempts, replaced)
	return nil
}

func refuseOtherRequest() *leasepb.Result {
	return refuseWith(leasepb.Code_MODE_CONFLICT,
		"the lease waits for some of these locks in another request; repeat that one, or release them first")
}

func (s *State) missingLocks() (missing []lockName) {
	for _, requested := range s.scratch.requestedLocks {
		if requested.needsGrant {
			missing = append(missing, requested.lock)
		}
	}
	return missing
}

// isKeyPendingElsewhere reports whether the idempotency key of an acquire is pending, but
// not with the given attempts. The key then came with another body, even if the hashes
// are equal.
func (s *State) isKeyPendingElsewhere(a *acquireContext, among trackedAttempts) bool {
	if a.keyHash == nil {
		return false
	}
	k := a.trackedAttempt().keyRef(a.id)
	return s.keyRecord(k.homeHash, k.hash) != nil && !slices.Contains(among.distinctKeys(a.id), k)
}

// sameLocks reports whether two requests ask for the same locks. Both lists are short.
func sameLocks(a, b []requestedLock) bool {
	return len(a) == len(b) &&
		!slices.ContainsFunc(b, func(requested requestedLock) bool {
			return !slices.ContainsFunc(a, requested.asksForSame)
		})
}
