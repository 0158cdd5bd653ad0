package early

// clientSteps are the requests for lease l. A release may arrive late and more than once, and its parts in any order.
func (x *stepper) clientSteps(l uint8) {
	s := &x.from
	if s.grantedTokens[l] == 0 && x.follows(SecretAfterCommit) {
		return
	}
	mayAcquire := x.AcquiresAgain && !s.hasAcquiredAgain && s.leases[l].phase == live && !s.hasPending(l)
	x.step(mayAcquire, chosen("{L} acquires y again", l), func(s *state) {
		s.hasAcquiredAgain = true
		x.beginOrdinary(s, l, false)
	})
	if !x.Releases {
		return
	}
	x.step(s.xHolder == leaseOwner(l), chosen("{L} releases x", l), func(s *state) {
		s.xHolder, s.releasedX = nobody, true
	})
	for n := uint8(1); n <= x.Tokens && s.isYServed(); n++ {
		step := withToken(chosen("{L} releases y with token {n}", l), n)
		x.step(s.grantedTokens[l].has(n) || x.GuessesTokens, step, func(s *state) { x.release(s, l, n) })
	}
}

func (x *stepper) keySteps() {
	s, key := &x.from, x.from.key
	x.step(x.ForgetsRequest && key.phase == keyDone, chosen("home forgets the request", 0), func(s *state) {
		s.key = keyRecord{phase: keyForgotten}
	})
	x.step(x.Withdraws && key.phase != keyVoid, chosen("the client withdraws the key", 0), func(s *state) {
		s.abortPending(func(t transaction) bool { return t.wantsX })
		if key.phase == keyDone && s.xHolder == leaseOwner(key.lease) {
			s.xHolder, s.releasedX = nobody, true
		}
		s.key.phase = keyVoid
	})
	// The withdrawal finishes no intent, and waits for its outcome (R4).
	takesBack := key.phase == keyVoid && key.token != 0 && s.isYServed() && !s.hasIntentOf(key.lease)
	x.step(takesBack, eventual("participant applies the withdrawal", 0), func(s *state) {
		s.releaseHolder(key.lease, key.token)
	})
}

func (x *stepper) rivalSteps() {
	if !x.HasRival {
		return
	}
	s := &x.from
	x.step(s.isXFree(), chosen("the rival acquires x", 0), func(s *state) { s.xHolder = rival })
	x.step(s.xHolder == rival, chosen("the rival releases x", 0), func(s *state) { s.xHolder = nobody })
	x.step(s.y == lock{} && s.lastToken < x.Tokens && s.isYServed(), chosen("the rival acquires y", 0), func(s *state) {
		s.lastToken++
		s.grantY(rival, s.lastToken)
	})
	x.step(s.y.holder == rival, chosen("the rival releases y", 0), func(s *state) { s.y = lock{} })
}
