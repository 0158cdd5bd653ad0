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

func (c *lockDelay) expiryTimer() TimerChange {
	return TimerChange{
		ID:       TimerID{Kind: TimerLockDelay, Namespace: c.name.namespace, Lock: c.name.lock, Number: c.index},
		Duration: milliseconds(c.delayMillis), Remaining: milliseconds(c.remainingMillis),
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
func (s *State) startLockDelay(l *lockRecord, p *lockEntry, delayMillis int64) {
	c := &lockDelay{index: s.counter, name: l.name, delayMillis: delayMillis, mode: p.mode}
	limit := maxLockDelays
	if s.followsOldRule(oldSingleLockDelay) {
		c.mode, limit = modeExclusive, 1
	}
	if c.mode == modePermit {
		c.permits = p.permits
	}
	if last := l.lastDelayIfFull(limit); last != nil {
		c.delayMillis, c.permits = max(c.delayMillis, last.delayMillis), c.permits+last.permits
		c.slots = last.slots
		s.removeLockDelay(l, last)
	}
	s.keepSlots(l, c, p.slots)
	l.lockDelays = append(slices.Clip(l.lockDelays), c)
	l.usedPermits += c.permits
	l.countPermitEntry(c.mode, p.permitLimit)
	l.resetPassedArrival()
	s.indexLockDelay(c, indexed)
	s.startTimer(c.expiryTimer())
}

// endLockDelay ends a lock-delay of a lock. The caller schedules the recheck.
func (s *State) endLockDelay(l *lockRecord, c *lockDelay) {
	if c.slots != nil {
		s.freeSlotRanges(l, c.slots.all)
	}
	s.removeLockDelay(l, c)
	s.recordOpening(l)
}

// removeLockDelay is endLockDelay, except that the slots stay taken.
func (s *State) removeLockDelay(l *lockRecord, c *lockDelay) {
	l.lockDelays = slices.DeleteFunc(slices.Clone(l.lockDelays), func(o *lockDelay) bool { return o == c })
	l.usedPermits -= c.permits
	l.uncountPermitEntry(c.mode)
	s.indexLockDelay(c, unindexed)
	s.stopTimer(c.expiryTimer())
}

// replaceLockDelay replaces the record of a lock-delay, which snapshots may share. Its timer continues.
func (s *State) replaceLockDelay(l *lockRecord, old, changed *lockDelay) {
	l.lockDelays = slices.Clone(l.lockDelays)
	l.lockDelays[slices.Index(l.lockDelays, old)] = changed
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
	if k := s.lockRecord(name); k == nil || k.firstClosingDelay() == nil {
		return
	}
	l := s.mutableLock(name)
	for _, c := range slices.Collect(l.closingDelays) {
		s.endLockDelay(l, c)
	}
	s.scheduleRecheck(l)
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
		if c, found := s.derived.lockDelays.Get(&lockDelay{index: ref.Index, name: name}); found {
			if c.hasHolder {
				s.removeLockDelay(s.mutableLockSameIndex(name), c) // clients see no change
				continue
			}
			l := s.mutableLock(name)
			if c == l.barrier {
				s.endBarrier(l)
				continue
			}
			if l.isRankTimer(c) {
				s.forgetRank(l)
				continue
			}
			s.endLockDelay(l, c)
			s.scheduleRecheck(l)
		}
	}
	return &leasepb.Result{}
}
