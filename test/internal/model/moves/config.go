package moves

import (
	"slices"

	"lockd/test/internal/model"
)

// A Config describes a small system to explore, and the rules that it leaves out.
type Config struct {
	// MoveCount is the maximum number of moves, at most three.
	MoveCount uint8
	// UsesTwoChunks sends the exported range in two chunks instead of one.
	UsesTwoChunks bool
	// CreatesNamespace lets a client create the namespace of the range.
	CreatesNamespace bool
	// HasRival lets M acquire and release X, the lock in the range.
	HasRival bool
	// TokenLimit is the maximum of the groups' token counters. With 0, the model has no
	// tokens.
	TokenLimit uint8
	// HasLeaseInside adds L, a lease in the range, which acquires and releases Y and may
	// end.
	HasLeaseInside bool
	// HasLeaseOutside adds K, a lease outside the range, which acquires and releases X
	// and may end.
	HasLeaseOutside bool
	// WaitsInQueue lets leases wait for locks in their own group. M then acquires both
	// locks.
	WaitsInQueue bool
	// UsesTransactions lets L acquire Y, and K acquire X, once and by a transaction with
	// several steps.
	UsesTransactions bool
	// LeaseMayExpire lets L end only by its TTL, and lets its client renew it.
	LeaseMayExpire bool
	// WithoutRules are the missing rules.
	WithoutRules []Rule
}

func (c Config) keepsRule(r Rule) bool { return !slices.Contains(c.WithoutRules, r) }

// Model returns the model of the configuration.
func (c Config) Model() model.Model[State] {
	return model.Model[State]{StartState: c.startState(), NextSteps: c.nextSteps, CheckState: c.checkState}
}

func (c Config) Explore() model.Report { return c.Model().Explore() }

// startState returns the state in which group A has the range and all leases are alive.
func (c Config) startState() State {
	s := State{}
	s.groups[0].status = rangeActive
	s.groups[0].drivesLeases = true
	if c.HasLeaseInside {
		s.groups[0].liveContent.lease.phase, s.answeredState.leases[leaseL] = leaseAlive, leaseAlive
	}
	if c.HasLeaseOutside {
		s.contentBeside.lease.phase, s.answeredState.leases[leaseK] = leaseAlive, leaseAlive
	}
	return s
}

func (c Config) nextSteps(s State, emit emitFunc) {
	c.openMove(s, emit)
	for n := uint8(1); n <= c.MoveCount; n++ {
		if p := s.moveRecord(n).phase; p != phaseUnopened && p != phaseOtherRange {
			c.driverSteps(s, n, emit)
			c.lateDeliveries(s, n, emit)
		}
	}
	for g := range uint8(2) {
		c.learnOwner(s, g, emit)
		c.createNamespace(s, g, emit)
		c.renewLease(s, g, emit)
		for i := range uint8(2) {
			c.rivalSteps(s, i, g, emit)
			c.leaseSteps(s, i, g, emit)
		}
	}
	c.passWholeTTL(s, emit)
	failureSteps(s, emit)
}

// failureSteps replaces the driver by a new one that knows only the stored records.
func failureSteps(s State, emit emitFunc) {
	for i := range s.moves {
		s.moves[i].knownToDriver = 0
	}
	emit(model.Step{Text: "the system group has a new leader, which knows the records alone", Chosen: true}, s)
}
