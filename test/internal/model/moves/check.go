package moves

import "fmt"

// checkState describes the fault of a bad state, and returns "" for a good one.
func (c Config) checkState(s State, quiet bool) string {
	if s.stepViolation != "" {
		return s.stepViolation
	}
	if c.acceptsCommand(s, 0, FrozenRefusesClients) && c.acceptsCommand(s, 1, FrozenRefusesClients) {
		return "two groups accept commands for the range"
	}
	live, found := s.authoritativeContent()
	if !found {
		return "no group has the range"
	}
	if wrong := s.checkContent(live); wrong != "" {
		return wrong
	}
	if quiet {
		return s.findLeftover(live)
	}
	return ""
}

// authoritativeContent returns the valid content of the range. It is in the group in
// which the range is active; else in the group that froze it last; else in a complete
// staging area of a committed move.
func (s State) authoritativeContent() (rangeContent, bool) {
	best, found := rangeContent{}, false
	by := uint8(0)
	for _, g := range s.groups {
		switch {
		case g.status == rangeActive:
			return g.liveContent, true
		case g.status == rangeFrozen && g.frozenBy > by:
			best, found, by = g.liveContent, true, g.frozenBy
		case by == 0 && g.stagedChunks == bothHalves && s.moveRecord(g.stagedMove).phase == phaseCommitted:
			best, found = g.stagedContent, true
		}
	}
	return best, found
}

// checkContent compares the content of the range with the responses that clients have
// received.
func (s State) checkContent(live rangeContent) string {
	if s.answeredState.hasNamespace && !live.hasNamespace {
		return "a namespace is lost"
	}
	for i := range uint8(2) {
		lease, lock := s.contentBeside.leaseAndLock(i, &live)
		answered, name, lockName := s.answeredState.locks[i], leaseNames[i], lockNames[i]
		isReserved := lock.holder == holderIntent && answered.holder == holderLease && lease.transaction == transactionDecided
		switch {
		case answered.holder != holderNone && !isReserved && (lock.holder != answered.holder || lock.token != answered.token):
			return lockName + " was granted, and is not held"
		case lock.holder == holderRival && answered.holder != holderRival:
			return "M holds " + lockName + " after its release"
		case lock.holder == holderLease && lease.phase == leaseGone:
			return name + " holds " + lockName + ", and its end is complete"
		case lock.holder == holderLease && answered.holder != holderLease && lease.phase == leaseAlive:
			return name + " holds " + lockName + " after its release"
		case s.answeredState.leases[i] == leaseAlive && lease.phase != leaseAlive:
			return name + " is lost"
		case s.answeredState.leases[i] == leaseGone && lease.phase == leaseAlive:
			return name + " is alive after its end"
		}
	}
	return ""
}

// findLeftover describes an unfinished move, lease or transaction in a quiet state.
func (s State) findLeftover(live rangeContent) string {
	for i, m := range s.moves {
		if m.phase != phaseUnopened && !m.isOver {
			return fmt.Sprintf("move %d never ends", i+1)
		}
	}
	actives := 0
	for i, g := range s.groups {
		switch {
		case g.status == rangeFrozen:
			return fmt.Sprintf("%c stays frozen for ever", 'A'+i)
		case g.stagedMove > 0:
			return fmt.Sprintf("%c keeps a staging for ever", 'A'+i)
		case g.status == rangeActive:
			actives++
		}
	}
	if actives != 1 {
		return "no group has the range active"
	}
	for i := range uint8(2) {
		lease, lock := s.contentBeside.leaseAndLock(i, &live)
		switch {
		case lease.phase == leaseEnding:
			return "the end of " + leaseNames[i] + " is never acknowledged"
		case lease.transaction == transactionPending || lease.transaction == transactionDecided:
			return "the transaction of " + leaseNames[i] + " stays for ever"
		case lock.holder == holderIntent:
			return "an intent stays for ever"
		}
	}
	return ""
}
