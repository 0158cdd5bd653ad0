package lease

import "lockd/lease/leasepb"

// A group can have millions of leases and lock-delays, so a leader reads their timers one by one or in pages.

// Timer returns the timer of a lease or a lock-delay as a new leader starts it, if it runs.
func (s *State) Timer(id TimerID) (timer TimerChange, isRunning bool) {
	switch id.Kind {
	case TimerLease:
		if l := s.leaseRecord(id.Lease); l != nil && l.hasTimer() {
			return l.expiryTimer(), true
		}
	case TimerLockDelay:
		if d, found := s.derived.lockDelays.Get(id.lockDelayKey()); found {
			return d.expiryTimer(), true
		}
	default:
		panic("lease: only the timers of leases and lock-delays can be looked up")
	}
	return TimerChange{}, false
}

// ScanTimers examines up to limit leases or lock-delays, beginning at from, and visits their running timers. A TimerID
// with only a Kind precedes all others of that kind. It returns where to continue, or the zero TimerID at the end.
// Entries may be applied between two calls.
func (s *State) ScanTimers(from TimerID, limit int, visit func(TimerChange)) (next TimerID) {
	examine := func(timer TimerChange, isRunning bool) bool {
		if limit == 0 {
			next = timer.ID
			return false
		}
		limit--
		if isRunning {
			visit(timer)
		}
		return true
	}
	switch from.Kind {
	case TimerLease:
		s.leases.Ascend(&lease{id: from.Lease}, func(l *lease) bool { return examine(l.expiryTimer(), l.hasTimer()) })
	case TimerLockDelay:
		s.derived.lockDelays.Ascend(from.lockDelayKey(), func(d *lockDelay) bool {
			return examine(d.expiryTimer(), true)
		})
	default:
		panic("lease: only the timers of leases and lock-delays can be scanned")
	}
	return next
}

// VisitTimersIn visits the running timers of the leases and lock-delays that a move of some ranges would take along.
func (s *State) VisitTimersIn(ranges []*leasepb.HashRange, visit func(TimerChange)) {
	in := newHashRanges(ranges)
	for _, l := range s.leasesIn(in) {
		if l.hasTimer() {
			visit(l.expiryTimer())
		}
	}
	for n := range s.namespacesByHash(in) {
		for lock := range s.locksOf(n.name) {
			for _, d := range lock.lockDelays {
				visit(d.expiryTimer())
			}
		}
	}
}

func (l *lease) hasTimer() bool { return l.ttlStarted && !l.isRemote }

func (id TimerID) lockDelayKey() *lockDelay {
	return &lockDelay{index: id.Number, name: lockName{namespace: id.Namespace, lock: id.Lock}}
}
