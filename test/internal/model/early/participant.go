package early

func (x *stepper) participantSteps(t uint8) {
	s := &x.from
	if !s.isYServed() {
		return
	}
	// The group that serves the home refuses a Prepare without a pending record.
	mayPrepare := s.sent.prepares.has(t) && (!s.isTogether() || s.transactions[t].phase == pending)
	x.step(mayPrepare, eventual("participant applies Prepare({T})", t), func(s *state) { x.prepare(s, t) })
	x.step(s.sent.commits.has(t), eventual("participant applies Finish({T}, commit)", t), func(s *state) {
		s.finish(t, true)
		s.sent.acks.add(t)
	})
	x.step(s.sent.aborts.has(t), eventual("participant applies Finish({T}, abort)", t), func(s *state) {
		s.finish(t, false)
	})

	if s.y.intent.token == 0 || s.y.intent.transaction != t {
		return
	}
	phase := s.transactions[t].phase
	x.step(phase == committed, eventual("participant queries {T}: committed", t), func(s *state) {
		s.sent.commits.add(t)
	})
	isUnknown := phase == noRecord && !(x.isNoted(s, t) && x.follows(NoteIsPending))
	x.step(isUnknown && x.follows(NoRecordAborts), eventual("participant queries {T}: no record", t), func(s *state) {
		s.sent.aborts.add(t)
	})
}

// prepare makes an intent and votes, or repeats the vote. A refusal needs no message, because the home's leader may
// stop waiting at any moment.
func (c *Config) prepare(s *state, t uint8) {
	l := s.transactions[t].lease
	if s.y.intent.token == 0 && s.y.holder == leaseOwner(l) {
		s.y.intent = intent{token: s.y.token, transaction: t, lease: l, isAlreadyHeld: true}
	}
	if s.y == (lock{}) && s.lastToken < c.Tokens {
		s.lastToken++
		s.y.intent = intent{token: s.lastToken, transaction: t, lease: l}
	}
	if s.y.intent.token != 0 && s.y.intent.transaction == t {
		s.sent.votes[t].add(s.y.intent.token)
	}
}

// finish removes the intent of t. After a commit, the intent that was voted for becomes a holder (R3).
func (s *state) finish(t uint8, isCommit bool) {
	if s.y.intent.token == 0 || s.y.intent.transaction != t {
		return
	}
	if isCommit && s.y.intent.token == s.transactions[t].token {
		s.makeHolder(s.transactions[t].decision)
	}
	s.y.intent = intent{}
}

func (s *state) makeHolder(decision uint8) {
	in := s.y.intent
	if !in.isAlreadyHeld {
		s.grantY(leaseOwner(in.lease), in.token)
	}
	s.y.intent = intent{}
	if listed := s.listedUnder[in.lease]; !s.isTogether() && (listed <= copyCount || listed < decision) {
		s.listedUnder[in.lease] = decision
	}
}

// release applies a release of y by lease l. If it meets an intent of l that it cannot finish, it has no effect: it
// waits for the outcome of that transaction (R4, R10).
func (c *Config) release(s *state, l, token uint8) {
	if in := s.y.intent; s.hasIntentOf(l) {
		finishes := (in.token == token || !c.follows(ReleaseNamesToken)) &&
			(isEarly(in.transaction) || !c.follows(ReleaseFinishesOnlyEarly)) &&
			(!in.isAlreadyHeld || !c.follows(ReleaseSparesHeld))
		if !finishes {
			return
		}
		if !s.grantedTokens[l].has(in.token) && (!c.GuessesTokens || c.ChecksGuesses) {
			s.fault = ungrantedHolder
		}
		s.makeHolder(c.earlyDecision(in.transaction))
	}
	s.releaseHolder(l, token)
}

func (s *state) releaseHolder(l, token uint8) {
	if s.y.holder == leaseOwner(l) && s.y.token == token {
		s.y, s.owedToken[l] = lock{}, 0
		s.releasedY = true
	}
}

// drop removes the holder and the intent of an ended lease.
func (s *state) drop(l uint8) {
	if s.hasIntentOf(l) || s.y.holder == leaseOwner(l) {
		s.y = lock{}
	}
	s.listedUnder[l], s.owedToken[l] = 0, 0
}

// reportIfEmpty tells the home that a lease has nothing left in the namespace of y (R11).
func (s *state) reportIfEmpty(l uint8) {
	if s.listedUnder[l] != 0 && s.y.holder != leaseOwner(l) && !s.hasIntentOf(l) {
		s.sent.reports[l].add(s.listedUnder[l])
		s.listedUnder[l] = 0
	}
}
