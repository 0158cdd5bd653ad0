package lease

import (
	"cmp"
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// A job must run once, although some hosts start it late. So its lease can have a minimum hold (lease_hold.go), and
// each of its grants starts a lock-delay of that length (R52). While the holder is there, that delay takes nothing from
// the lock. When the holder goes, the delay takes over its share, and the leader's timer simply continues. No clock is
// read.
//
// The delay has the holder's token as its index, by which the holder finds it.

// maxHoldsPerLock bounds the holds that run beside the holders of one lock. Each change of a lock's delays copies their
// list, and these cannot be joined like the others, because each may have to take over the share of its own holder.
const maxHoldsPerLock = 1000

// refuseTooManyHolds returns a refusal if an acquire or Prepare could give a lock more than maxHoldsPerLock, else nil.
// A queued request is granted without another check, so waiters count too. An exclusive holder is always alone.
func (s *State) refuseTooManyHolds(a *acquireContext) *leasepb.Result {
	if s.holdOfAcquire(a) == 0 {
		return nil
	}
	for _, want := range s.scratch.requestedLocks {
		lock := s.lockRecord(want.lock)
		if lock == nil || !want.needsGrant || want.mode == modeExclusive {
			continue
		}
		entries := lock.holders.len() + lock.queue.len()
		if lock.intent != nil && !lock.intent.alreadyHeld {
			entries++
		}
		if entries >= maxHoldsPerLock {
			return refuseWith(leasepb.Code_QUOTA_EXCEEDED, fmt.Sprintf(
				"%v has %d holders and waiters, too many for a minimum hold; retry later, or acquire it without hold",
				want.lock, entries))
		}
	}
	return nil
}

// searchLockDelay returns where the lock-delay with an index is, or would be, in the lock's list.
func (l *lockRecord) searchLockDelay(index uint64) (at int, found bool) {
	return slices.BinarySearchFunc(l.lockDelays, index, func(d *lockDelay, index uint64) int {
		return cmp.Compare(d.index, index)
	})
}

// startHold starts the minimum hold of a new holder.
func (s *State) startHold(lock *lockRecord, holder *lockEntry, holdMillis int64) {
	hold := &lockDelay{
		index: holder.token, name: lock.name, delayMillis: holdMillis, mode: holder.mode, hasHolder: true,
	}
	// A transaction's token is older than the lock-delays that have started since its intent.
	at, _ := lock.searchLockDelay(hold.index)
	lock.lockDelays = slices.Insert(slices.Clip(lock.lockDelays), at, hold)
	lock.countPermitEntry(hold.mode, holder.permitLimit)
	s.indexLockDelay(hold, indexed)
	s.startTimer(hold.expiryTimer())
}

// settleHold decides what becomes of the hold of a holder that has just been removed. It returns the lock-delay that
// the caller must start, or 0, and whether the hold now keeps the holder's share closed instead.
func (s *State) settleHold(lock *lockRecord, gone *lockEntry, how endCause) (delayMillis int64, holdCloses bool) {
	at, isRunning := lock.searchLockDelay(gone.token)
	if !isRunning || !lock.lockDelays[at].hasHolder {
		return how.lockDelayMillis, false
	}
	hold := lock.lockDelays[at]
	if how.endsHold || how.report.isTakenBack || how.eventType == leasepb.EventType_EVENT_FORCED {
		s.removeLockDelay(lock, hold)
		return how.lockDelayMillis, false
	}
	if how.lockDelayMillis > 0 || lock.lastDelayIfFull(maxLockDelays) != nil {
		// One timer must cover two times, so it starts again. The last checkpoint bounds the rest of the hold.
		s.removeLockDelay(lock, hold)
		return max(how.lockDelayMillis, cmp.Or(hold.remainingMillis, hold.delayMillis)), false
	}
	closing := *hold
	closing.hasHolder = false
	if gone.mode == modePermit {
		closing.permits = gone.permits
	}
	lock.usedPermits += closing.permits
	s.keepSlots(lock, &closing, gone.slots)
	s.replaceLockDelay(lock, hold, &closing)
	return 0, true
}

// checkHold verifies that a lock-delay is marked as beside its holder exactly while that holder is there.
func (c *stateChecker) checkHold(lock *lockRecord, d *lockDelay, ok func(bool, string)) {
	if c.state.followsOldRule(oldNoHolds) {
		ok(!d.hasHolder, "has a minimum hold in a format without them")
		return
	}
	holder := lock.holders.entryWithNumber(d.index)
	ok(d.hasHolder == (holder != nil) && (holder == nil || holder.mode == d.mode),
		"has a minimum hold that does not match its holder")
}
