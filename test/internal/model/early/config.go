package early

import "lockd/test/internal/model"

// A Config describes one small system.
type Config struct {
	// Without is the rule that is left out, or "".
	Without Rule
	// Tokens limits the tokens of y, and with them how often a late Prepare finds the lock free.
	Tokens uint8
	// Rounds limits the ordinary transactions. At most 2.
	Rounds uint8
	// Moves limits the moves and thaws of the ranges that MovesHome and MovesLock allow.
	Moves                uint8
	MovesHome, MovesLock bool

	// HasDuplicate adds a second copy of the request with the same lease. HasRetry adds one with another lease.
	HasDuplicate, HasRetry bool
	// ForgetsRequest lets the home delete the record of the request after its response (R27), although a duplicate is
	// on its way.
	ForgetsRequest bool

	// Releases, Withdraws and AcquiresAgain are the steps of the client. It acquires only y again.
	Releases, Withdraws, AcquiresAgain bool
	// GuessesTokens lets a release name tokens that the client was never granted. ChecksGuesses makes it a fault if
	// such a release succeeds.
	GuessesTokens, ChecksGuesses bool

	HasRival, Expires, ChangesLeader, LosesMessages bool
	HasReset                                        bool
	// LeaseReturns lets a duplicate of a forgotten request create its lease again, which R3 rules out.
	LeaseReturns bool
	// HasBackups must not be combined with moves, a reset or a second copy.
	HasBackups bool
}

// Explore visits every state of the system.
func (c Config) Explore() model.Report {
	return model.Model[state]{
		StartState: state{yAt: participantGroup, lastDecision: copyCount},
		NextSteps:  c.nextSteps,
		CheckState: c.check,
	}.Explore()
}

func (c *Config) follows(rule Rule) bool { return c.Without != rule }

// stepper emits the steps of one state.
type stepper struct {
	*Config
	from state
	next *state // reused, because a state that is passed to a function value would be allocated for each step
	emit func(model.Step, state)
}

func (c *Config) nextSteps(s state, emit func(model.Step, state)) {
	x := stepper{Config: c, from: s, next: new(state), emit: emit}
	for i := range uint8(copyCount) {
		x.earlyRoundSteps(i)
	}
	for t := range uint8(transactionCount) {
		x.coordinatorSteps(t)
		x.participantSteps(t)
	}
	for l := range uint8(leaseCount) {
		x.leaseSteps(l)
		x.clientSteps(l)
	}
	x.keySteps()
	x.rivalSteps()
	x.failureSteps()
	x.moveSteps()
	x.resetSteps()
	x.backupSteps()
}

// step emits a step if it is possible. Its entry also removes the records that it has left unused.
func (x *stepper) step(isPossible bool, step model.Step, change func(*state)) {
	if !isPossible {
		return
	}
	*x.next = x.from
	change(x.next)
	for l := range uint8(leaseCount) {
		x.next.reportIfEmpty(l)
		x.next.removeUnusedLease(l)
	}
	x.emit(step, *x.next)
}

// eventual returns a step that happens sooner or later. i is a transaction or a lease.
func eventual(text string, i uint8) model.Step { return model.Step{Text: text, Transaction: i} }

// chosen returns a step that may never happen. i is a transaction or a lease.
func chosen(text string, i uint8) model.Step {
	return model.Step{Text: text, Transaction: i, Chosen: true}
}

func withToken(step model.Step, token uint8) model.Step {
	step.Token = token
	return step
}
