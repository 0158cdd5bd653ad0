package early

import "lockd/test/internal/model"

func (x *stepper) failureSteps() {
	x.step(x.LosesMessages, model.Chosen("all messages are lost"), func(s *state) { s.sent = messages{} })
	x.step(x.ChangesLeader, model.Chosen("the home's leader changes"), func(s *state) {
		for i, r := range s.rounds {
			switch r.phase {
			case collecting:
				s.rounds[i] = earlyRound{phase: over}
			case proposed:
				s.rounds[i].phase = proposedInOldTerm
			}
		}
		s.backup = backup{}
	})
}

// moveSteps move a range in one step. While it is frozen it only refuses commands, which is the same as a delay.
func (x *stepper) moveSteps() {
	s := &x.from
	if s.usedMoves == x.Moves || !s.isYServed() {
		return
	}
	for to := range thirdGroup + 1 {
		x.step(x.MovesHome, model.Step{Text: "the home is frozen, then in {G}", At: to, Chosen: true},
			func(s *state) { x.move(s, &s.homeAt, to) })
		x.step(x.MovesLock && to != thirdGroup, model.Step{Text: "y is frozen, then in {G}", At: to, Chosen: true},
			func(s *state) { x.move(s, &s.yAt, to) })
	}
}

// move freezes the range whose place is at. Group to activates it, or thaws it if the range was there.
func (c *Config) move(s *state, at *uint8, to uint8) {
	s.usedMoves++
	if s.isTogether() || at == &s.homeAt {
		c.restartPending(s)
	}
	if s.isTogether() && s.y.holder >= firstLease {
		l, decision := s.y.holder-firstLease, s.nextDecision()
		s.leases[l].listedUnder, s.listedUnder[l] = decision, decision
	}
	if *at == to && c.follows(ThawVoidsTickets) || *at != to && c.follows(ActivationVoidsTickets) {
		s.voidTickets(to)
	}
	*at = to
	if s.isTogether() {
		c.reunite(s)
	}
}

// reunite does in one entry what the home and y still had to tell each other. It removes an intent without a record,
// even if the leader has a note of it.
func (c *Config) reunite(s *state) {
	for t, record := range s.transactions {
		if record.phase == committed {
			s.finish(uint8(t), true)
			s.transactions[t].phase = noRecord
		}
	}
	if s.y.intent.token != 0 {
		c.restartPending(s)
		s.y.intent = intent{}
	}
	for l := range uint8(leaseCount) {
		if s.leases[l].phase != live {
			s.drop(l)
		}
		s.leases[l].listedUnder, s.listedUnder[l] = 0, 0
	}
}

// restartPending continues the pending transactions under new numbers.
func (c *Config) restartPending(s *state) {
	before := s.transactions
	for t, record := range before {
		if record.phase == pending {
			s.abort(uint8(t))
			c.beginOrdinary(s, record.lease, record.wantsX)
		}
	}
}

// resetPhase is the progress of the reset of y's group (R26).
type resetPhase uint8

const (
	intact resetPhase = iota
	lost
	leasesEnded
	reopened
)

func (s *state) isYServed() bool { return s.reset == intact || s.reset == reopened }

func (x *stepper) resetSteps() {
	s := &x.from
	x.step(x.HasReset && s.reset == intact && !s.isTogether(), model.Chosen("the group of y is lost"), func(s *state) {
		s.reset, s.y, s.listedUnder = lost, lock{}, [leaseCount]uint8{}
	})
	x.step(s.reset == lost, eventual("home ends the leases with locks in the lost group", 0), func(s *state) {
		s.reset = leasesEnded
		if x.follows(LossVoidsTickets) {
			s.voidTickets(s.homeAt)
		}
		s.abortPending(func(transaction) bool { return true })
		for l := range uint8(leaseCount) {
			if s.leases[l].listedUnder != 0 {
				s.endLease(l)
				s.owedToken[l] = 0 // the pause covers its holder
			}
		}
	})
	x.step(s.reset == leasesEnded, eventual("a new group serves y", 0), func(s *state) { s.reset = reopened })
}
