// Package registration is a model of how a lease registers in the group of a lock (R29). It has one lease, one
// namespace with one lock, and three groups. A rival takes and releases the lock, so that acquires queue. Acquires,
// trims and their responses arrive late, repeatedly or never, and the namespace and the lease's home move.
//
// All slots of a group are one slot: a collision only refuses more tickets. Leaders are not modelled, because every
// step here depends on replicated state alone. Transactions are in package twopc, and the steps of a move in package
// moves.
//
// The model relies on tickets alone. Package lease also ignores the registration of an acquire whose Register has found
// the namespace in the home group.
package registration

import "lockd/test/internal/model"

// Rule is a rule of the protocol that an exploration can leave out.
type Rule string

// The rules.
const (
	ChecksTicket      Rule = "an acquire registers only if its ticket is at least the slot" // R29
	TicketComesFirst  Rule = "Register is sent after the ticket was received"
	NeedsLiveLease    Rule = "Register refuses an ended lease"
	RegistersAfresh   Rule = "Register gives a listed namespace a new number"                         // R29
	ComparesNumber    Rule = "a trim unlists a namespace only under the number that it was sent with" // R11
	TrimAlwaysRaises  Rule = "a trim raises the slot even without a registration"                     // R11
	TrimSparesWaiters Rule = "a registration with a queue entry is not idle"                          // R11
	DropAlwaysRaises  Rule = "a Drop raises the slot even without a registration"                     // R29
	DropCancelsWaits  Rule = "a Drop removes queue entries"
	ActivateRaises    Rule = "Activate raises the slots" // R29
	ThawRaises        Rule = "Thaw raises the slots"     // R29
	RaisesAbove       Rule = "Activate and Thaw raise the slots above the counter"
	CounterFollows    Rule = "Activate raises the counter to the old group's counter"
	SplitsAfresh      Rule = "a move that separates a lease from its lock lists the namespace under a new number"
)

// The violations.
const (
	unlisted = "R29: a group has a record of a lease whose home does not list the namespace"
	leftOver = "R22: an ended lease holds or awaits a lock forever"
)

// Limits bound the steps that raise counters, which makes the system finite.
type Limits struct {
	Requests, Registers, Trims, Moves uint8
}

type groupID = uint8

type group struct{ counter, slot uint8 }

func (g *group) nextNumber() uint8 {
	g.counter++
	return g.counter
}

func (g *group) invalidateTickets() { g.slot = g.counter + 1 }

type phase uint8

const (
	unsent     phase = iota
	hasTicket        // it got NEEDS_REGISTRATION
	isResent         // it is on its way with its ticket, and can arrive any number of times
	needsRetry       // without TicketComesFirst: it has skipped the ticket, and got a response to Register
)

type request struct {
	phase  phase
	ticket uint8
	number uint8 // from Register
}

type lockEntry uint8

const (
	noEntry lockEntry = iota
	waiter
	holder
)

// numberSet is a set of the numbers under which a namespace was listed.
type numberSet uint32

func (n numberSet) has(number uint8) bool { return n&(1<<number) != 0 }

type state struct {
	left           Limits
	groups         [3]group
	homeAt, lockAt groupID
	requests       [2]request

	// The lease's record at home.
	hasEnded        bool
	listedAs        uint8 // 0: the namespace is not listed
	isFrozen        bool
	exportedCounter uint8 // while it is frozen

	// The namespace.
	isRegistered, rivalHolds bool
	registeredAs             uint8 // the number under which the home has listed it
	entry                    lockEntry

	// Messages on their way.
	trims, trimResponses numberSet
	isDropAcknowledged   bool
}

func (s *state) isLocal() bool { return s.homeAt == s.lockAt && !s.isFrozen }

// Explore visits all states within the limits, without a rule, or with all rules if without is "".
func Explore(limits Limits, without Rule) model.Report {
	return model.Model[state]{
		StartState: state{left: limits, lockAt: 1},
		CheckState: checkState,
		NextSteps: func(s state, emit func(model.Step, state)) {
			x := stepper{Stepper: model.NewStepper(s, emit), without: without}
			x.lockSteps()
			for i := range limits.Requests {
				x.requestSteps(i)
			}
			x.trimSteps()
			x.endSteps()
			x.moveSteps()
		},
	}.Explore()
}

func checkState(s state, quiet bool) string {
	switch {
	case quiet && s.hasEnded && s.entry != noEntry:
		return leftOver
	case s.isRegistered && s.listedAs == 0:
		return unlisted
	}
	return ""
}

// stepper emits the steps that are possible in one state.
type stepper struct {
	model.Stepper[state]
	without Rule
}

func (x *stepper) keeps(r Rule) bool { return x.without != r }

func (x *stepper) lockSteps() {
	was := &x.From
	x.Step(was.entry == noEntry && !was.rivalHolds, model.Chosen("the rival takes the lock"), func(s *state) {
		s.rivalHolds = true
	})
	x.Step(was.rivalHolds, model.Chosen("the rival releases the lock"), func(s *state) {
		s.rivalHolds = false
		if s.entry == waiter {
			s.entry = holder
		}
	})
	x.Step(was.entry != noEntry, model.Chosen("the lease releases the lock or stops waiting"), func(s *state) {
		s.entry = noEntry
	})
	isKnown := was.isRegistered || was.isLocal() && !was.hasEnded
	x.Step(isKnown, model.Chosen("an acquire needs no ticket"), (*state).acquire)
}

func (s *state) acquire() {
	s.entry = holder
	if s.rivalHolds {
		s.entry = waiter
	}
}

func (x *stepper) requestSteps(i uint8) {
	was, r := &x.From, x.From.requests[i]
	step := func(text string) model.Step { return model.Step{Text: "{T} " + text, Transaction: i, Chosen: true} }
	needsTicket := !was.isRegistered && !was.isLocal()
	isNext := i == 0 || was.requests[i-1].phase != unsent // the requests are alike
	x.Step(r.phase == unsent && isNext && needsTicket, step("gets a ticket"), func(s *state) {
		s.requests[i] = request{phase: hasTicket, ticket: s.groups[s.lockAt].nextNumber()}
	})
	x.Step(r.phase == needsRetry && needsTicket, step("gets a ticket, and skips Register"), func(s *state) {
		s.requests[i] = request{phase: isResent, ticket: s.groups[s.lockAt].nextNumber()}
	})

	mayRegister := was.left.Registers > 0 && !was.isFrozen && (!was.hasEnded || !x.keeps(NeedsLiveLease))
	x.Step(mayRegister && r.phase != unsent, step("has a Register applied whose response is lost"), x.register)
	x.Step(mayRegister && r.phase == hasTicket, step("registers"), func(s *state) {
		x.register(s)
		s.requests[i].phase, s.requests[i].number = isResent, s.listedAs
	})
	x.Step(mayRegister && r.phase == unsent && !x.keeps(TicketComesFirst), step("registers early"), func(s *state) {
		x.register(s)
		s.requests[i].phase = needsRetry
	})

	isValid := r.ticket >= was.groups[was.lockAt].slot || !x.keeps(ChecksTicket)
	x.Step(r.phase == isResent && needsTicket && isValid, step("arrives with its ticket"), func(s *state) {
		s.isRegistered, s.registeredAs = true, r.number
		s.acquire()
	})
}

func (x *stepper) register(s *state) {
	s.left.Registers--
	switch {
	case s.isLocal():
	case s.hasEnded: // it responds with a number, but no record is left to list the namespace
	case s.listedAs == 0 || x.keeps(RegistersAfresh):
		s.listedAs = s.groups[s.homeAt].nextNumber()
	}
}

func (x *stepper) trimSteps() {
	was := &x.From
	isServed := !was.hasEnded && !was.isFrozen
	x.Step(isServed && was.listedAs != 0 && was.left.Trims > 0, model.Chosen("the home sends a trim"), func(s *state) {
		s.trims |= 1 << s.listedAs
	})
	isIdle := was.entry == noEntry || was.entry == waiter && !x.keeps(TrimSparesWaiters) || was.isLocal()
	mayReport := was.isRegistered && isIdle && was.left.Trims > 0
	x.Step(mayReport, model.Chosen("the group removes the registration and reports it, as for a one-shot lease"),
		func(s *state) {
			s.left.Trims--
			s.trimResponses |= 1 << s.registeredAs
			s.removeRegistration(true)
		})
	for n := uint8(1); (was.trims|was.trimResponses)>>n != 0; n++ {
		arrives := model.Step{Text: "trim {n} finds no remote lease in use", Token: n, Chosen: true}
		x.Step(was.trims.has(n) && isIdle && was.left.Trims > 0, arrives, func(s *state) {
			s.removeRegistration(x.keeps(TrimAlwaysRaises))
			s.trimResponses |= 1 << n
			if s.left.Trims--; s.left.Trims == 0 {
				s.trims = 0
			}
		})
		unlists := model.Step{Text: "the response to trim {n} unlists the namespace", Token: n, Chosen: true}
		x.Step(was.trimResponses.has(n) && isServed && (was.listedAs == n || !x.keeps(ComparesNumber)), unlists,
			func(s *state) { s.listedAs = 0 })
	}
}

func (s *state) removeRegistration(alwaysRaises bool) {
	if s.isRegistered || alwaysRaises {
		s.groups[s.lockAt].invalidateTickets()
	}
	s.isRegistered, s.registeredAs = false, 0
}

func (x *stepper) endSteps() {
	was := &x.From
	x.Step(!was.hasEnded && !was.isFrozen, model.Chosen("the lease ends"), func(s *state) {
		s.hasEnded, s.trimResponses = true, 0
		if s.isLocal() {
			s.entry = noEntry
		}
	})
	awaitsDrop := was.hasEnded && was.listedAs != 0
	x.Step(awaitsDrop && !was.isDropAcknowledged, model.Step{Text: "the Drop is applied"}, func(s *state) {
		s.removeRegistration(x.keeps(DropAlwaysRaises))
		s.isDropAcknowledged = true
		if s.entry == holder || x.keeps(DropCancelsWaits) {
			s.entry = noEntry
		}
	})
	x.Step(awaitsDrop && was.isDropAcknowledged && !was.isFrozen, model.Step{Text: "the home forgets the lease"},
		func(s *state) { s.listedAs = 0 })
}

// moveSteps moves the namespace in one step, since nothing happens to it while it is frozen. The home moves in two,
// because the group of the lock gives out tickets in between.
func (x *stepper) moveSteps() {
	was := &x.From
	mayMove := was.left.Moves > 0 && !was.isFrozen
	x.Step(mayMove, model.Chosen("the home is frozen"), func(s *state) {
		s.left.Moves--
		x.split(s)
		s.isFrozen, s.exportedCounter = true, s.groups[s.homeAt].counter
	})
	for to := range groupID(len(was.groups)) {
		x.Step(mayMove && to != was.lockAt, model.Step{Text: "the namespace moves to {G}", At: to, Chosen: true},
			func(s *state) {
				s.left.Moves--
				x.split(s)
				counter := s.groups[s.lockAt].counter
				s.lockAt = to
				x.merge(s, to, counter, ActivateRaises)
			})
		text, raises := "the home is activated in {G}", ActivateRaises
		if to == was.homeAt {
			text, raises = "the home is thawed in {G}", ThawRaises
		}
		x.Step(was.isFrozen, model.Step{Text: text, At: to}, func(s *state) {
			counter := s.exportedCounter
			s.homeAt, s.isFrozen, s.exportedCounter = to, false, 0
			x.merge(s, to, counter, raises)
		})
	}
}

// split gives a lease that is separated from its lock a remote lease.
func (x *stepper) split(s *state) {
	if !s.isLocal() || s.entry == noEntry {
		return
	}
	s.isRegistered, s.listedAs = true, 1
	if x.keeps(SplitsAfresh) {
		s.listedAs = s.groups[s.homeAt].nextNumber()
	}
	s.registeredAs = s.listedAs
}

// merge adds a range to a group. If the lease and its lock are together again, the lease is local.
func (x *stepper) merge(s *state, to groupID, exportedCounter uint8, raises Rule) {
	g := &s.groups[to]
	if x.keeps(CounterFollows) {
		g.counter = max(g.counter, exportedCounter)
	}
	switch {
	case !x.keeps(RaisesAbove):
		g.slot = g.counter
	case x.keeps(raises):
		g.invalidateTickets()
	}
	if s.isLocal() {
		s.isRegistered, s.registeredAs, s.listedAs = false, 0, 0
		if s.hasEnded {
			s.entry = noEntry
		}
	}
}
