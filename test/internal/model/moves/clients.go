package moves

import "lockd/test/internal/model"

// createNamespace lets a client create the namespace. A router may have an old ring, so
// the client can reach either group at any time.
func (c Config) createNamespace(s State, at uint8, emit emitFunc) {
	g := &s.groups[at]
	unlisted := g.status == rangeFrozen && !c.keepsRule(OwnsRanges)
	if !c.CreatesNamespace || g.liveContent.hasNamespace || !unlisted && !c.acceptsCommand(s, at, FrozenRefusesClients) {
		return
	}
	g.liveContent.hasNamespace, s.answeredState.hasNamespace = true, true
	emit(model.Step{Text: "a client creates the namespace at {G}", At: at, Chosen: true}, s)
}

// rivalSteps lets M acquire and release the lock of a lease: X, or Y if leases wait for it.
func (c Config) rivalSteps(s State, i, at uint8, emit emitFunc) {
	isUsed := c.HasRival
	if i == leaseL {
		isUsed = c.WaitsInQueue && c.HasLeaseInside
	}
	if !isUsed || !c.servesLock(s, i, at, FrozenRefusesClients) {
		return
	}
	g, answered := &s.groups[at], &s.answeredState.locks[i]
	_, lock := s.leaseAndLock(i, at)
	hasTokens := c.TokenLimit > 0 && i == leaseK
	switch {
	case lock.holder == holderRival:
		lock.holder, lock.token = holderNone, 0
		*answered = lockRecord{}
		if lock.isQueued {
			// The grant is correct only in the lease's own group, where the entry can check
			// that the lease is alive; another group needs a transaction.
			lock.holder, lock.isQueued, answered.holder = holderLease, false, holderLease
			if s.answeredState.leases[i] != leaseAlive {
				s.stepViolation = "a lease that had ended was granted a lock"
			}
		}
		emit(chosenLeaseStep("M releases {X}, with the range at {G}", i, at), s)
	case lock.holder == holderNone && !lock.isQueued && (!hasTokens || g.tokenCounter < c.TokenLimit):
		lock.holder = holderRival
		if hasTokens {
			g.tokenCounter++
			lock.token = g.tokenCounter
			if g.tokenCounter <= s.answeredState.lastTokenOfX {
				s.stepViolation = "a later grant has no greater token"
			}
			s.answeredState.lastTokenOfX = g.tokenCounter
		}
		*answered = *lock
		emit(chosenLeaseStep("M acquires {X}, with the range at {G}", i, at), s)
	}
}

// passWholeTTL lets a complete TTL pass in which L is not renewed.
func (c Config) passWholeTTL(s State, emit emitFunc) {
	if !c.LeaseMayExpire {
		return
	}
	for at := range s.groups {
		if g := &s.groups[at]; g.status == rangeActive && g.liveContent.lease.phase == leaseAlive {
			g.leaseTimerExpired = true
			s.answeredState.missedWholeTTL = true
		}
	}
	emit(model.Step{Text: "a TTL passes", Chosen: true}, s)
}

// renewLease acknowledges a keepalive of L.
func (c Config) renewLease(s State, at uint8, emit emitFunc) {
	g := &s.groups[at]
	if !c.LeaseMayExpire || g.liveContent.lease.phase != leaseAlive || !c.acceptsCommand(s, at, KeepaliveNeedsActive) {
		return
	}
	g.leaseTimerExpired, s.answeredState.missedWholeTTL = false, false
	emit(model.Step{Text: "a keepalive of L is confirmed at {G}", At: at, Chosen: true}, s)
}
