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
	index       uint64 // identifies the lock-delay; that of the event which ended the holder, if there is one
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
}

// maxLockDelays bounds the lock-delays of one lock that run at the same time. Further ones
// are joined with the last.
const maxLockDelays = 1000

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
	s.addLockDelayAt(s.counter, l, p, delayMillis)
}

func (s *State) addLockDelayAt(index uint64, l *lockRecord, p *lockEntry, delayMillis int64) {
	c := &lockDelay{index: index, name: l.name, delayMillis: delayMillis, mode: p.mode}
	limit := maxLockDelays
	if s.followsOldRule(oldSingleLockDelay) {
		c.mode, limit = modeExclusive, 1
	}
	if c.mode == modePermit {
		c.permits = p.permits
	}
	if running := len(l.lockDelays); running >= limit {
		last := l.lockDelays[running-1]
		c.delayMillis, c.permits = max(c.delayMillis, last.delayMillis), c.permits+last.permits
		c.slots = last.slots
		s.removeLockDelay(l, last)
	}
	s.keepSlots(l, c, p.slots)
	l.lockDelays = append(slices.Clip(l.lockDelays), c)
	l.usedPermits += c.permits
	l.countPermitEntry(c.mode, p.permitLimit)
	l.resetPassedArrival()
	s.derived.lockDelays.Set(c)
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
	s.derived.lockDelays.Delete(c)
	s.stopTimer(c.expiryTimer())
}

// endLockDelays opens a lock that is closed, or the closed parts of a shared or permit lock.
func (s *State) endLockDelays(name lockName) {
	if k := s.lockRecord(name); k == nil || len(k.lockDelays) == 0 {
		return
	}
	l := s.mutableLock(name)
	for _, c := range slices.Clone(l.lockDelays) {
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
