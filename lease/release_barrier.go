package lease

import "lockd/lease/leasepb"

// A forced release can have to wait for other groups: until the home groups of the holders have noted the loss, or
// until the transaction of an intent has ended (R24). On a busy lock, new holders and intents would arrive during
// every such wait, and the release would never get through. It therefore closes the lock with a barrier. Queued
// requests keep their places, and requests that do not wait are delayed as by an intent.
//
// A barrier is a lock-delay that takes no part of the lock, so its timer survives elections and moves like any other.
// It ends with the release, or by that timer if the release is given up. Safety never depends on it: a holder that
// arrives after the barrier has expired is noted in another round.

// barrierMillis is the longest time for which a barrier closes a lock.
const barrierMillis = 3000

// updateBarrier raises or ends the barrier of a forced release after one of its entries.
func (s *State) updateBarrier(cmd *leasepb.ForceRelease, result *leasepb.Result) {
	// With a token, or once the first holders are gone, later holders do not concern the release.
	takesNewHolders := cmd.Token == 0 && cmd.LastToken == 0
	name := lockNameOf(cmd.Lock)
	switch {
	case result.Code == leasepb.Code_RESERVED, takesNewHolders && len(result.UnnotedLosses) > 0:
		s.raiseBarrier(name, cmd.Token)
	case !result.More && s.lockRecord(name).hasBarrierFor(cmd.Token):
		s.endBarrier(s.mutableLock(name))
	}
}

// hasBarrierFor reports whether a completed release of a token, or of all holders, leaves the barrier without a
// purpose. The release of one holder must not open the lock while another release still waits. l may be nil.
func (l *lockRecord) hasBarrierFor(token uint64) bool {
	return l != nil && l.barrier != nil && (token == 0 || token == l.barrier.forcedToken)
}

// raiseBarrier closes a lock. An existing barrier keeps its timer, or retries could close the lock forever.
func (s *State) raiseBarrier(name lockName, token uint64) {
	if old := s.lockRecord(name).barrier; old != nil {
		if token == 0 && old.forcedToken != 0 {
			widened := *old
			widened.forcedToken = 0
			s.setBarrier(s.mutableLockSameIndex(name), &widened)
		}
		return
	}
	lock := s.mutableLock(name)
	s.setBarrier(lock, &lockDelay{
		index: s.nextNumber(), name: lock.name, delayMillis: barrierMillis, forcedToken: token,
	})
	lock.resetPassedArrival()
	s.startTimer(lock.barrier.expiryTimer())
}

func (s *State) setBarrier(lock *lockRecord, barrier *lockDelay) {
	lock.barrier = barrier
	s.derived.lockDelays.Set(barrier)
}

func (s *State) endBarrier(lock *lockRecord) {
	s.derived.lockDelays.Delete(lock.barrier)
	s.stopTimer(lock.barrier.expiryTimer())
	lock.barrier = nil
	s.scheduleRecheck(lock)
	s.recheckDependentRequests(lock)
}

// HasBarrier reports whether a forced release has closed a lock.
func (s *State) HasBarrier(namespace, name string) bool {
	lock := s.lockRecord(lockName{namespace: namespace, lock: name})
	return lock != nil && lock.barrier != nil
}

// isReserved reports whether an intent or a barrier keeps new holders and intents out.
func (l *lockRecord) isReserved() bool { return l.intent != nil || l.barrier != nil }

// refuseReservedLock refuses a request for a reserved lock. For a barrier, the result names the lock instead of a
// transaction.
func refuseReservedLock(lock *lockRecord) *leasepb.Result {
	if lock.intent != nil {
		return refuseReserved(lock.intent)
	}
	r := refuseWith(leasepb.Code_RESERVED, "the lock is being released by force")
	r.BlockedBy = []*leasepb.LockRef{lock.name.lockRefMessage()}
	return r
}

func (l *lockRecord) codeBarrier(c *snapshotCodec) {
	if c.isReading {
		l.barrier = &lockDelay{name: l.name, delayMillis: barrierMillis}
	}
	c.codeNumber(&l.barrier.index)
	c.codeNumber(&l.barrier.forcedToken)
	c.codeNumber(&l.barrier.remainingMillis)
}
