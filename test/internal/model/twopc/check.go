package twopc

import "fmt"

// checkState describes the fault of a bad state, and returns "" for a good one.
func (c Config) checkState(s State, quiet bool) string {
	if s.stepViolation != "" {
		return s.stepViolation
	}
	for p, l := range s.locks {
		if wrong := c.checkLock(s, l, s.remoteNamespaces.contains(uint8(p))); wrong != "" {
			return fmt.Sprintf("P%d: %s", p+1, wrong)
		}
	}
	if quiet {
		return s.findLeftover()
	}
	return ""
}

// checkLock checks mutual exclusion and atomicity, and that ended leases have no locks.
func (c Config) checkLock(s State, l participantLock, recorded bool) string {
	reserved := l.intentOwner > 0 && l.intentToken == l.answeredToken
	switch {
	case !c.SharesLock && l.rivalToken > 0 && (l.holderToken > 0 || l.answeredToken > 0):
		return "two holders of an exclusive lock"
	case l.answeredToken > 0 && l.holderToken != l.answeredToken && !reserved:
		return "L was granted the lock, but neither a hold nor an intent with that token is there"
	case s.leaseState == leaseGone && l.holderToken > 0:
		return "a lease without a record holds the lock"
	case s.leaseState == leaseEnding && !recorded && l.holderToken > 0:
		return "a lease holds the lock after its Drop was acknowledged"
	}
	return ""
}

// findLeftover describes an unfinished transaction or lease in a quiet state.
func (s State) findLeftover() string {
	for t, r := range s.transactions {
		if r.phase == phasePending || r.phase == phaseCommitted {
			return fmt.Sprintf("the record of T%d stays for ever", t+1)
		}
	}
	for p, l := range s.locks {
		switch {
		case l.intentOwner > 0:
			return fmt.Sprintf("P%d: an intent stays for ever", p+1)
		case l.queuedTransactions > 0:
			return fmt.Sprintf("P%d: a queue entry stays for ever", p+1)
		case l.holderToken > 0 && s.leaseState != leaseAlive:
			return fmt.Sprintf("P%d: an ended lease holds the lock for ever", p+1)
		}
	}
	if s.leaseState == leaseEnding {
		return "the end of the lease is never acknowledged"
	}
	return ""
}
