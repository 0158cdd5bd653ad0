package moves

import "lockd/test/internal/model"

// Each of the two leases uses one lock, and one of both is in the range. Lease 0 is L, which
// has its home in the range and uses Y beside it. Lease 1 is K, which has its home beside
// the range and uses X in it.
const (
	leaseL uint8 = iota
	leaseK
)

var leaseNames, lockNames = [...]string{"L", "K"}, [...]string{"Y", "X"}

// leaseAndLock returns the records of a lease and of its lock, if group at has the range.
func (s *State) leaseAndLock(i, at uint8) (*leaseRecord, *lockRecord) {
	return s.contentBeside.leaseAndLock(i, &s.groups[at].liveContent)
}

func (b *contentBeside) leaseAndLock(i uint8, inside *rangeContent) (*leaseRecord, *lockRecord) {
	if i == leaseL {
		return &inside.lease, &b.lock
	}
	return &b.lease, &inside.lock
}

// servesLock reports whether a group accepts a command for the lock of a lease. Without rule
// r, it does so even if the range is frozen.
func (c Config) servesLock(s State, i, at uint8, r Rule) bool {
	return i == leaseL || c.acceptsCommand(s, at, r)
}

// isHome reports whether a group has the home of a lease.
func (c Config) isHome(s State, i, at uint8, r Rule) bool {
	return i == leaseL && c.acceptsCommand(s, at, r) || i == leaseK && at == 0
}

func leaseStep(text string, i, at uint8) model.Step {
	return model.Step{Text: text, Transaction: i, At: at}
}

func chosenLeaseStep(text string, i, at uint8) model.Step {
	return model.Step{Text: text, Transaction: i, At: at, Chosen: true}
}

// leaseSteps has the steps for a lease while group at has the range, or a part in its move.
func (c Config) leaseSteps(s State, i, at uint8, emit emitFunc) {
	if i == leaseL && !c.HasLeaseInside || i == leaseK && !c.HasLeaseOutside {
		return
	}
	c.acquireOrRelease(s, i, at, emit)
	c.endLease(s, i, at, emit)
	c.dropLease(s, i, at, emit)
	if c.UsesTransactions {
		c.transactionSteps(s, i, at, emit)
		c.answerStatusQuery(s, i, at, emit)
	}
}

// acquireOrRelease lets a lease acquire, wait for and release its lock. In one group this is
// one log entry. Between two groups it is a transaction, which is one step here unless the
// configuration has UsesTransactions.
func (c Config) acquireOrRelease(s State, i, at uint8, emit emitFunc) {
	if !c.servesLock(s, i, at, FrozenRefusesClients) {
		return
	}
	mayGrant := !c.UsesTransactions && (i == leaseK || c.isHome(s, i, at, FrozenHomeGrantsNothing))
	lease, lock := s.leaseAndLock(i, at)
	answered := &s.answeredState.locks[i].holder
	isListed := lease.listsNamespace || at != 0 || c.keepsRule(LocalIsRecorded)
	switch {
	case lock.holder == holderLease && *answered == holderLease:
		lock.holder, *answered = holderNone, holderNone
		emit(chosenLeaseStep("{L} releases {X}", i, at), s)
	case !mayGrant || lease.phase != leaseAlive:
	case lock.holder == holderNone:
		lease.listsNamespace, lock.holder, *answered = isListed, holderLease, holderLease
		emit(chosenLeaseStep("{L} acquires {X}, with the range at {G}", i, at), s)
	case c.WaitsInQueue && at == 0 && lock.holder == holderRival && !lock.isQueued:
		lease.listsNamespace, lock.isQueued = isListed, true
		emit(chosenLeaseStep("{L} waits for {X} in its own group", i, at), s)
	}
}

// endLease ends a lease, by a request of its client or by its TTL.
func (c Config) endLease(s State, i, at uint8, emit emitFunc) {
	lease, lock := s.leaseAndLock(i, at)
	if lease.phase != leaseAlive || !c.isHome(s, i, at, FrozenRefusesEnds) {
		return
	}
	if g := &s.groups[at]; i == leaseL && c.LeaseMayExpire {
		if !g.leaseTimerExpired {
			return
		}
		if !s.answeredState.missedWholeTTL {
			s.stepViolation = "a lease ended by time though its client had no whole TTL to renew it"
		}
	}
	isLocal := at == 0 && c.servesLock(s, i, at, EndTouchesActive)
	lease.phase = leaseGone
	if isLocal {
		lock.removeLease()
	} else if lease.listsNamespace {
		lease.phase = leaseEnding
		s.groups[at].drivesLeases = s.groups[at].drivesLeases || i == leaseL
	}
	if lease.transaction == transactionPending || isLocal && lease.transaction == transactionDecided {
		lease.transaction = transactionFinished
	}
	s.answeredState.leases[i] = leaseGone
	if answered := &s.answeredState.locks[i]; answered.holder == holderLease {
		answered.holder = holderNone
	}
	emit(chosenLeaseStep("{L} ends, with the range at {G}", i, at), s)
}

// removeLease removes the grant, the intent and the queue entry of the lease.
func (l *lockRecord) removeLease() {
	if l.holder != holderRival {
		l.holder = holderNone
	}
	l.isQueued = false
}

// isDriven reports whether a leader continues the Drops and the transactions of a lease.
func (s State) isDriven(i, at uint8) bool {
	return i == leaseK || s.groups[at].status == rangeActive && s.groups[at].drivesLeases
}

// dropLease sends the Drop of an ended lease to the group of its lock, and receives the
// acknowledgement.
func (c Config) dropLease(s State, i, at uint8, emit emitFunc) {
	if lease, _ := s.leaseAndLock(i, at); lease.phase != leaseEnding || !s.isDriven(i, at) {
		return
	}
	isRash := i == leaseK && s.groups[at].status == rangeAbsent && !c.keepsRule(AbsentAnswersNothing)
	if isRash || c.servesLock(s, i, at, FrozenRefusesDrop) {
		to := s
		_, lock := to.leaseAndLock(i, at)
		lock.removeLease()
		to.contentBeside.isDropped[i] = true
		emit(leaseStep("Drop({L}) is applied, with the range at {G}", i, at), to)
	}
	if s.contentBeside.isDropped[i] {
		lease, _ := s.leaseAndLock(i, at)
		lease.phase = leaseGone
		emit(leaseStep("the home of {L} learns that it was dropped", i, at), s)
	}
}

// transactionSteps has the steps of a lease's transaction for its lock, from Begin to Finish.
// If both are in one group, Begin also prepares and Decide also finishes.
func (c Config) transactionSteps(s State, i, at uint8, emit emitFunc) {
	isHome, isDriven := c.isHome(s, i, at, AllRules), s.isDriven(i, at)
	step := func(text string, isChosen bool, change func(*State, *leaseRecord, *lockRecord)) {
		to := s
		lease, lock := to.leaseAndLock(i, at)
		change(&to, lease, lock)
		emit(model.Step{Text: text, Transaction: i, At: at, Chosen: isChosen}, to)
	}
	prepare := func(to *State, _ *leaseRecord, lock *lockRecord) {
		if lock.holder == holderNone && !to.contentBeside.hasPrepared[i] {
			lock.holder, to.contentBeside.hasPrepared[i] = holderIntent, true
		}
	}
	finish := func(_ *State, lease *leaseRecord, lock *lockRecord) {
		if lock.holder == holderIntent {
			lock.holder = holderLease
		}
		lease.transaction = transactionFinished
	}
	lease, _ := s.leaseAndLock(i, at)
	switch {
	case lease.transaction == transactionUnborn && isHome && lease.phase == leaseAlive:
		step("the home of {L} applies Begin", true, func(to *State, lease *leaseRecord, lock *lockRecord) {
			lease.transaction, lease.listsNamespace = transactionPending, true
			to.groups[at].drivesLeases = to.groups[at].drivesLeases || i == leaseL
			if at == 0 && c.servesLock(s, i, at, AllRules) {
				prepare(to, lease, lock)
			}
		})
	case lease.transaction == transactionPending && isDriven:
		if c.servesLock(s, i, at, FrozenRefusesPrepare) {
			step("Prepare for {L} is applied, with the range at {G}", false, prepare)
		}
		if !isHome {
			return
		}
		step("the transaction of {L} is aborted", false, func(_ *State, lease *leaseRecord, _ *lockRecord) { lease.transaction = transactionFinished })
		if s.contentBeside.hasPrepared[i] {
			step("the transaction of {L} is decided", false, func(to *State, lease *leaseRecord, lock *lockRecord) {
				lease.transaction, to.answeredState.locks[i].holder = transactionDecided, holderLease
				if at == 0 && c.servesLock(s, i, at, DecideTouchesActive) {
					finish(to, lease, lock)
				}
			})
		}
	case lease.transaction == transactionDecided && isDriven && c.servesLock(s, i, at, FrozenRefusesFinish):
		step("Finish for {L} is applied, with the range at {G}", false, finish)
	}
}

// answerStatusQuery lets the home of a lease answer the group of its lock, which has an intent.
// A pending transaction is aborted: it is not driven, or its coordinator has given it up.
func (c Config) answerStatusQuery(s State, i, at uint8, emit emitFunc) {
	status := s.groups[at].status
	lease, lock := s.leaseAndLock(i, at)
	switch {
	case lock.holder != holderIntent:
	case i == leaseL && status == rangeAbsent && !c.keepsRule(AbsentAnswersNothing):
		lock.holder = holderNone
		emit(chosenLeaseStep("{G} is asked about the transaction of {L}, and has no record of it", i, at), s)
	case status == rangeActive || i == leaseL && status == rangeFrozen && !c.keepsRule(FrozenAnswersNothing):
		if lease.transaction == transactionPending || lease.transaction == transactionFinished {
			lease.transaction, lock.holder = transactionFinished, holderNone
			emit(leaseStep("the home of {L} is asked about the transaction, and has no record of it any more", i, at), s)
		}
	}
}
