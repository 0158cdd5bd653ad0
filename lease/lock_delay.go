package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// A holder has gone, but its last writes may still be on their way to a system that checks no fencing tokens. They
// could overwrite those of the next holder. So a lock can stay closed for a while after its holder (R14). The state has
// no clock: the leader measures the delay, and proposes the entry that ends it.

// lockDelay keeps a part of a lock taken after its holder has gone, until EndLockDelay is
// applied (R14). Of a shared or permit lock, the other parts can be granted.
type lockDelay struct {
	// index identifies the lock-delay. It is that of the event which ended the holder, if there is one. A minimum hold
	// has the token of its holder instead.
	index       uint64
	name        lockName
	delayMillis int64
	// remainingMillis is the last checkpoint, 0 for none (R25).
	remainingMillis int64
	mode            leasepb.Mode
	permits         int32 // 0 unless the mode is modePermit
	// slots are those of the holders that have gone, or nil. The set is never changed.
	slots *slotSet
	// forcedToken is for a barrier: the token that its forced release names, or 0 for all holders.
	forcedToken uint64
	// hasHolder is set for a minimum hold whose holder is still there (lock_hold.go). It closes nothing yet, and has
	// neither permits nor slots.
	hasHolder bool
}

// maxLockDelays bounds the lock-delays that close one lock at the same time. Further ones
// are joined with the last.
const maxLockDelays = 1000

// closingDelays yields the lock-delays that keep a part of the lock taken, in order of index.
func (l *lockRecord) closingDelays(yield func(*lockDelay) bool) {
	for _, d := range l.lockDelays {
		if !d.hasHolder && !yield(d) {
			return
		}
	}
}

// firstClosingDelay returns nil if no part of the lock is closed.
func (l *lockRecord) firstClosingDelay() *lockDelay { return firstOf(l.closingDelays) }

// lastDelayIfFull returns the last lock-delay that closes the lock if there are at least limit of them, else nil.
func (l *lockRecord) lastDelayIfFull(limit int) (last *lockDelay) {
	count := 0
	for d := range l.closingDelays {
		last = d
		count++
	}
	if count < limit {
		return nil
	}
	return last
}

func (delay *lockDelay) expiryTimer() TimerChange {
	return TimerChange{
		ID: TimerID{
			Kind: TimerLockDelay, Namespace: delay.name.namespace, Lock: delay.name.lock, Number: delay.index,
		},
		Duration: milliseconds(delay.delayMillis), Remaining: milliseconds(delay.remainingMillis),
	}
}

// lessLockDelay sorts by name too, because a lock-delay from another group can have the
// same index.
func lessLockDelay(a, b *lockDelay) bool {
	if a.index != b.index {
		return a.index < b.index
	}
	return a.name.compare(b.name) < 0
}

// startLockDelay keeps the part of a holder or intent taken, under the last number of the
// counter.
func (s *State) startLockDelay(lock *lockRecord, entry *lockEntry, delayMillis int64) {
	delay := &lockDelay{index: s.counter, name: lock.name, delayMillis: delayMillis, mode: entry.mode}
	limit := maxLockDelays
	if s.followsOldRule(oldSingleLockDelay) {
		delay.mode, limit = modeExclusive, 1
	}
	if delay.mode == modePermit {
		delay.permits = entry.permits
	}
	if last := lock.lastDelayIfFull(limit); last != nil {
		delay.delayMillis, delay.permits = max(delay.delayMillis, last.delayMillis), delay.permits+last.permits
		delay.slots = last.slots
		s.removeLockDelay(lock, last)
	}
	s.keepSlots(lock, delay, entry.slots)
	lock.lockDelays = append(slices.Clip(lock.lockDelays), delay)
	lock.usedPermits += delay.permits
	lock.countPermitEntry(delay.mode, entry.permitLimit)
	lock.resetPassedArrival()
	s.indexLockDelay(delay, indexed)
	s.startTimer(delay.expiryTimer())
}

// endLockDelay ends a lock-delay of a lock. The caller schedules the recheck.
func (s *State) endLockDelay(lock *lockRecord, delay *lockDelay) {
	if delay.slots != nil {
		s.freeSlotRanges(lock, delay.slots.all)
	}
	s.removeLockDelay(lock, delay)
	s.recordOpening(lock)
}

// removeLockDelay is endLockDelay, except that the slots stay taken.
func (s *State) removeLockDelay(lock *lockRecord, delay *lockDelay) {
	lock.lockDelays = slices.DeleteFunc(slices.Clone(lock.lockDelays), func(o *lockDelay) bool { return o == delay })
	lock.usedPermits -= delay.permits
	lock.uncountPermitEntry(delay.mode)
	s.indexLockDelay(delay, unindexed)
	s.stopTimer(delay.expiryTimer())
}

// replaceLockDelay replaces the record of a lock-delay, which snapshots may share. Its timer continues.
func (s *State) replaceLockDelay(lock *lockRecord, old, changed *lockDelay) {
	lock.lockDelays = slices.Clone(lock.lockDelays)
	lock.lockDelays[slices.Index(lock.lockDelays, old)] = changed
	s.indexLockDelay(old, unindexed)
	s.indexLockDelay(changed, indexed)
}

func (s *State) indexLockDelay(d *lockDelay, change int) {
	changeIndex(s.derived.lockDelays, d, change)
	if d.hasHolder {
		s.derived.holdsBesideHolders += change
	}
}

// endLockDelays opens a lock that is closed, or the closed parts of a shared or permit lock. Its holders keep their
// minimum holds.
func (s *State) endLockDelays(name lockName) {
	if lock := s.lockRecord(name); lock == nil || lock.firstClosingDelay() == nil {
		return
	}
	record := s.mutableLock(name)
	for _, delay := range slices.Collect(record.closingDelays) {
		s.endLockDelay(record, delay)
	}
	s.scheduleRecheck(record)
}

// endLockDelay ends lock-delays when their time has ended on the leader's clock. A
// later lock-delay of the same lock has another index, and continues.
type endLockDelay struct{ *leasepb.EndLockDelay }

func (cmd endLockDelay) validate() string {
	for _, c := range cmd.GetLocks() {
		if !isValidLockRef(c.GetLock()) {
			return "malformed lock"
		}
	}
	return ""
}

func (endLockDelay) isLeaderOnly() bool { return true }

func (cmd endLockDelay) apply(s *State) *leasepb.Result {
	for _, ref := range cmd.GetLocks() {
		name := lockNameOf(ref.Lock)
		if !s.OwnsHash(HashNamespace(name.namespace)) {
			continue // R1
		}
		if delay, found := s.derived.lockDelays.Get(&lockDelay{index: ref.Index, name: name}); found {
			if delay.hasHolder {
				s.removeLockDelay(s.mutableLockSameIndex(name), delay) // clients see no change
				continue
			}
			lock := s.mutableLock(name)
			if delay == lock.barrier {
				s.endBarrier(lock)
				continue
			}
			if lock.isRankTimer(delay) {
				s.forgetRank(lock)
				continue
			}
			s.endLockDelay(lock, delay)
			s.scheduleRecheck(lock)
		}
	}
	return &leasepb.Result{}
}
