package early

// leaseOfCopy returns the lease that a copy of the request would create.
func (c *Config) leaseOfCopy(i uint8) uint8 {
	if c.HasRetry {
		return i
	}
	return 0
}

func (c *Config) numberOfCopy(i uint8) uint8 {
	if c.follows(FreshNumbers) {
		return i
	}
	return c.leaseOfCopy(i)
}

// earlyRoundSteps are those of the home's leader for copy i of the request.
func (x *stepper) earlyRoundSteps(i uint8) {
	s, r, t := &x.from, x.from.rounds[i], x.numberOfCopy(i)
	switch r.phase {
	case unsent:
		exists := i == 0 || (x.HasDuplicate || x.HasRetry) && s.rounds[0].phase != unsent
		x.step(exists && !s.isTogether(), chosen("home notes {T} for a copy, and sends Prepare", t), func(s *state) {
			s.rounds[i] = earlyRound{phase: collecting, group: s.homeAt}
			s.transactions[t].lease = x.leaseOfCopy(i)
			s.sent.prepares.add(t)
		})
	case collecting:
		x.step(true, eventual("home proposes Acquire({T}) without a vote", t), func(s *state) {
			s.rounds[i].phase = proposed
		})
		isHeldBack := s.backup.isHolding && x.follows(HoldDelaysVotes)
		for n := uint8(1); n <= x.Tokens && !isHeldBack; n++ {
			step := withToken(eventual("home proposes Acquire({T}) with the vote {n}", t), n)
			x.step(s.sent.votes[t].has(n), step, func(s *state) { s.rounds[i].phase, s.rounds[i].vote = proposed, n })
		}
	case proposed:
		x.step(true, eventual("home applies Acquire({T})", t), func(s *state) {
			x.endRound(s, i, x.applyAcquire(s, i))
		})
		x.step(true, chosen("Acquire({T}) certainly fails", t), func(s *state) { x.endRound(s, i, false) })
	case proposedInOldTerm:
		x.step(true, chosen("Acquire({T}) is appended in a later term", t), func(s *state) {
			if !x.follows(EntryNamesTerm) {
				x.applyAcquire(s, i)
			}
			s.rounds[i] = earlyRound{phase: over}
		})
	}
}

func (c *Config) endRound(s *state, i uint8, isNumberUsed bool) {
	s.rounds[i] = earlyRound{phase: over}
	if !isNumberUsed && c.follows(LeaderAbortsUnused) {
		s.sent.aborts.add(c.numberOfCopy(i))
	}
}

// applyAcquire applies the entry of copy i, and reports whether it has begun a transaction under the early number.
func (c *Config) applyAcquire(s *state, i uint8) bool {
	r, t, l := s.rounds[i], c.numberOfCopy(i), c.leaseOfCopy(i)
	isKeyStored := s.key.phase != keyAbsent && s.key.phase != keyForgotten
	isNew := s.leases[l].phase == absent
	isRefusedReturn := isNew && s.key.phase == keyForgotten && !c.LeaseReturns
	if r.group != s.homeAt || isKeyStored && c.follows(KeyComesFirst) || s.leases[l].phase == ended || isRefusedReturn {
		return false
	}
	mayReserveX := s.isXFree() || !c.follows(HomeLockIsFree)
	usesEarlyNumber := !r.isTicketVoid && (isNew || !c.follows(LeaseIsNew)) && mayReserveX
	if !usesEarlyNumber {
		c.beginOrdinary(s, l, isNew)
		return false
	}
	s.begin(t, l, true)
	s.transactions[t].reservesX = true
	if r.vote != 0 || !c.follows(CommitNeedsVote) {
		c.commit(s, t, r.vote)
	}
	return true
}

// isNoted reports whether the leader of the group that serves the home has transaction t in its memory.
func (c *Config) isNoted(s *state, t uint8) bool {
	for i, r := range s.rounds {
		hasNote := r.phase == collecting || r.phase == proposed && c.follows(NoteUntilApplied)
		if hasNote && r.group == s.homeAt && c.numberOfCopy(uint8(i)) == t {
			return true
		}
	}
	return false
}

func (s *state) voidTickets(group uint8) {
	for i, r := range s.rounds {
		if r.phase != unsent && r.phase != over && r.group == group {
			s.rounds[i].isTicketVoid = true
		}
	}
}
