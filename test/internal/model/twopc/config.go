package twopc

import "lockd/test/internal/model"

// A Config describes a small system to explore, and the rule that it leaves out.
type Config struct {
	// Locks has the participants of each transaction, as one bit each.
	Locks []numberSet
	// TokenLimit is the maximum number of tokens that each participant assigns.
	TokenLimit uint8
	// SharesLock lets L and M hold the lock of P1 at the same time.
	SharesLock bool
	// WaitsInQueue lets a Prepare wait in a queue if its lock is not free.
	WaitsInQueue bool
	// HasRival lets M acquire and release the lock of P1.
	HasRival bool
	// HasReleases lets L release the lock of P1.
	HasReleases bool
	// GrantsDirectly lets P1 grant its lock to L without a transaction, if it has a record of L.
	GrantsDirectly bool
	// HasReads adds reads of the lock of P1.
	HasReads bool
	// WithoutRule is the missing rule.
	WithoutRule Rule
}

func (c Config) keepsRule(r Rule) bool { return c.WithoutRule != r }

// Model returns the model of the configuration.
func (c Config) Model() model.Model[State] {
	return model.Model[State]{NextSteps: c.nextSteps, CheckState: c.checkState}
}

func (c Config) Explore() model.Report { return c.Model().Explore() }

func (c Config) nextSteps(s State, emit func(model.Step, State)) {
	for t := range uint8(len(c.Locks)) {
		c.coordinatorSteps(s, t, emit)
	}
	c.endLease(s, emit)
	c.resendSteps(s, emit)
	for p := range uint8(len(s.locks)) {
		c.participantSteps(s, p, emit)
	}
	c.rivalSteps(s, emit)
	c.directSteps(s, emit)
	c.releaseSteps(s, emit)
	c.readSteps(s, emit)
	for k := range messageKindCount {
		s.sentMessages.forEachOfKind(k, func(m protocolMessage) { c.deliverMessage(s, m, emit) })
	}
	failureSteps(s, emit)
}

// failureSteps loses volatile state: the leader's knowledge of its transactions, or all
// messages. A single lost message needs no step, because it is a message that is never
// delivered. The loss of all messages shows that the logs alone are sufficient to
// recover.
func failureSteps(s State, emit func(model.Step, State)) {
	to := s
	for t := range to.transactions {
		to.transactions[t].isDriven = false
	}
	emit(model.Step{Text: "home has a new leader, which continues no transaction", Chosen: true}, to)
	to = s
	to.sentMessages = messageSet{}
	emit(model.Step{Text: "all messages under way are lost", Chosen: true}, to)
}
