package early

func (s *state) begin(t, l uint8, wantsX bool) {
	s.leases[l].phase = live
	s.transactions[t] = transaction{phase: pending, lease: l, wantsX: wantsX}
	if wantsX && s.key.phase == keyAbsent {
		s.key.phase = keyPending
	}
}

// beginOrdinary begins a transaction under a new number. If the numbers are used up, the request fails.
func (c *Config) beginOrdinary(s *state, l uint8, wantsX bool) {
	if s.usedRounds == c.Rounds {
		return
	}
	t := copyCount + s.usedRounds
	s.usedRounds++
	s.begin(t, l, wantsX)
	s.transactions[t].reservesX = wantsX && s.isXFree()
	s.sent.prepares.add(t)
}

// commit grants the locks of a pending transaction, and responds to the client.
func (c *Config) commit(s *state, t, token uint8) {
	record := &s.transactions[t]
	l := record.lease
	record.phase, record.token, record.reservesX = committed, token, false
	if !c.follows(SkipNeedsRecord) {
		record.decidedAt = s.homeAt
	}
	if isEarly(t) && c.follows(DecisionIsKnown) {
		record.decision = c.earlyDecision(t)
	} else {
		record.decision = s.nextDecision()
	}
	s.noteGrant(record)
	if record.wantsX {
		s.xHolder = leaseOwner(l)
		s.key = keyRecord{phase: keyDone, lease: l, token: token}
	}
	if s.isTogether() {
		s.finish(t, true)
		record.phase = noRecord
		return
	}
	s.leases[l].listedUnder = record.decision
}

func (s *state) nextDecision() uint8 {
	s.lastDecision++
	return s.lastDecision
}

// abort deletes the record of a pending transaction. A participant in another group learns of that by a query.
func (s *state) abort(t uint8) {
	if s.transactions[t].wantsX && s.key.phase == keyPending {
		s.key.phase = keyAbsent
	}
	s.transactions[t] = transaction{lease: s.transactions[t].lease}
	if s.isTogether() {
		s.finish(t, false)
	}
}

// abortPending aborts the pending transactions that match.
func (s *state) abortPending(matches func(transaction) bool) {
	for t, record := range s.transactions {
		if record.phase == pending && matches(record) {
			s.abort(uint8(t))
		}
	}
}

func (x *stepper) coordinatorSteps(t uint8) {
	s, record := &x.from, x.from.transactions[t]
	switch record.phase {
	case pending:
		x.step(true, eventual("home applies Decide({T}, abort)", t), func(s *state) { s.abort(t) })
		lacksX := record.wantsX && !record.reservesX
		x.step(lacksX && s.isXFree(), eventual("home reserves x for {T}", t), func(s *state) {
			s.transactions[t].reservesX = true
		})
		for n := uint8(1); n <= x.Tokens && !lacksX && !s.backup.isHolding; n++ {
			isValid := !s.isTogether() || s.y.intent.transaction == t && s.y.intent.token == n
			step := withToken(eventual("home applies Decide({T}, commit) with the vote {n}", t), n)
			x.step(s.sent.votes[t].has(n) && isValid, step, func(s *state) { x.commit(s, t, n) })
		}
	case committed:
		x.finishSteps(t)
	}
}

// finishSteps follow the commit of t. The delay of the Finish may be over at any moment.
func (x *stepper) finishSteps(t uint8) {
	s, record := &x.from, x.from.transactions[t]
	l := s.leases[record.lease]
	isListed := l.listedUnder != 0 && (l.phase == live || x.follows(SkipSeesEndedLease))
	skips := isEarly(t) && (!isListed || !x.follows(SkipNeedsUnlisted))
	x.step(!skips, eventual("home sends Finish({T})", t), func(s *state) { s.sent.commits.add(t) })
	x.step(skips, eventual("home proposes Finished({T}) without a Finish", t), func(s *state) { s.sent.acks.add(t) })
	x.step(isEarly(t) && !x.follows(SkipNeedsRecord) && s.homeAt != record.decidedAt,
		eventual("the former home finds no lease, and proposes Finished({T})", t),
		func(s *state) { s.sent.strayAcks.add(t) })

	isAcknowledged := s.sent.acks.has(t) || s.sent.strayAcks.has(t) && s.homeAt == record.decidedAt
	x.step(isAcknowledged && !s.backup.isHolding, eventual("home applies Finished({T})", t), func(s *state) {
		s.transactions[t].phase = noRecord
	})
}

func (x *stepper) leaseSteps(l uint8) {
	s, record := &x.from, x.from.leases[l]
	x.step(x.Expires && record.phase == live, chosen("{L} expires", l), func(s *state) { s.endLease(l) })
	x.step(record.phase == live && s.sent.reports[l].has(record.listedUnder) && !s.hasPending(l),
		withToken(eventual("home applies the report that {L} has nothing left of decision {n}", l), record.listedUnder),
		func(s *state) { s.leases[l].listedUnder = 0 })

	mayEnd := record.phase == ended && !s.backup.isHolding
	x.step(mayEnd, eventual("home sends Drop({L})", l), func(s *state) { s.sent.drops.add(l) })
	x.step(s.sent.drops.has(l) && s.isYServed(), eventual("participant applies Drop({L})", l), func(s *state) {
		s.drop(l)
		s.sent.dropAcks.add(l)
	})
	x.step(mayEnd && s.sent.dropAcks.has(l), eventual("home forgets {L}", l), func(s *state) { s.leases[l] = lease{} })
}

func (s *state) endLease(l uint8) {
	s.abortPending(func(t transaction) bool { return t.lease == l })
	if s.xHolder == leaseOwner(l) {
		s.xHolder = nobody
	}
	if s.isTogether() {
		s.drop(l)
	}
	s.leases[l].phase = ended
}

// removeUnusedLease deletes a lease, live or ended, that neither has a lock nor may get one.
func (s *state) removeUnusedLease(l uint8) {
	holdsLocalLock := s.xHolder == leaseOwner(l) || s.isTogether() && s.y.holder == leaseOwner(l)
	if s.leases[l].phase != absent && s.leases[l].listedUnder == 0 && !holdsLocalLock && !s.hasPending(l) {
		s.leases[l] = lease{}
	}
}
