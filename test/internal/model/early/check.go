package early

// A fault is a broken promise.
type fault uint8

const (
	noFault fault = iota
	twoHolders
	tokenOrder
	lostGrant
	ungrantedHolder
	unlistedHolder
	keyGrantedAgain
	halfRestored
	workStays
	leaseStays
)

func (f fault) String() string {
	return [...]string{
		noFault:         "",
		twoHolders:      "a lock has two holders",
		tokenOrder:      "a later grant has no greater token",
		lostGrant:       "y was granted, but has neither a holder nor an intent with that token",
		ungrantedHolder: "a holder was made that no commit granted",
		unlistedHolder:  "a lease holds y, but its end would not release it",
		keyGrantedAgain: "a key was granted twice, or after its withdrawal",
		halfRestored:    "a restore has half of the multi-lock",
		workStays:       "an intent, a transaction or an ended lease stays forever",
		leaseStays:      "a one-shot lease outlives its last lock",
	}[f]
}

// noteGrant checks the commit of a transaction, and notes what the client is told.
func (s *state) noteGrant(t *transaction) {
	if t.wantsX && s.xHolder == rival {
		s.fault = twoHolders
	}
	if t.wantsX && (s.key.phase == keyDone || s.key.phase == keyVoid) {
		s.fault = keyGrantedAgain
	}
	if t.token == 0 {
		s.fault = lostGrant
	}
	s.grantedTokens[t.lease].add(t.token)
	s.owedToken[t.lease] = t.token
}

func (s *state) grantY(to owner, token uint8) {
	if s.y.holder != nobody {
		s.fault = twoHolders
	}
	if token <= s.lastGranted {
		s.fault = tokenOrder
	}
	s.y.holder, s.y.token, s.lastGranted = to, token, token
}

func (c *Config) check(s state, isQuiet bool) string {
	if s.fault != noFault {
		return s.fault.String()
	}
	for l := range uint8(leaseCount) {
		if f := s.checkLease(l); f != noFault {
			return f.String()
		}
	}
	if isQuiet {
		return c.checkQuiet(&s).String()
	}
	return ""
}

func (s *state) checkLease(l uint8) fault {
	holds, owed := s.y.holder == leaseOwner(l), s.owedToken[l]
	isKept := holds && s.y.token == owed || s.hasIntentOf(l) && s.y.intent.token == owed
	if owed != 0 && !isKept && s.isYServed() {
		return lostGrant
	}
	if holds && !s.grantedTokens[l].has(s.y.token) {
		return ungrantedHolder
	}
	isKnownAtHome := s.leases[l].listedUnder != 0 || s.isTogether() && s.leases[l].phase == live
	if holds && !isKnownAtHome {
		return unlistedHolder
	}
	return noFault
}

func (c *Config) checkQuiet(s *state) fault {
	if s.y.intent.token != 0 {
		return workStays
	}
	for _, t := range s.transactions {
		if t.phase != noRecord {
			return workStays
		}
	}
	for l := range uint8(leaseCount) {
		if s.leases[l].phase == ended {
			return workStays
		}
		// A lost report leaves the lease to the trim or to its TTL.
		if s.leases[l].listedUnder != 0 && s.y.holder != leaseOwner(l) && !c.LosesMessages {
			return leaseStays
		}
	}
	return noFault
}
