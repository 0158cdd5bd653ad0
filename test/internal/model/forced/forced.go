// Package forced is a model of a lock whose holder has its home in another group: of the read at home that completes an
// acquire (R29), and of a forced release with its barrier (R24). One lease acquires and releases the lock up to three
// times, and an operator forces a release twice. Notes of a lost lock and their removals arrive late or repeatedly, a
// forced release can be abandoned with its leader, and the barrier can expire at any time. The client can give up an
// acquire, whose grant is then taken back (R13, R30).
//
// The lease stands for all holders that arrive during a forced release. Its registration is in package registration.
package forced

import "lockd/test/internal/model"

// Rule is a rule of the protocol that an exploration can leave out.
type Rule string

// The rules.
const (
	ReadsAfterChange   Rule = "a read at home that overlaps the acquire counts only if the lock has not changed since"
	ReadsAfterLoss     Rule = "such a read counts only if the lock is not listed as lost"
	ReadForgetsLoss    Rule = "the read at home removes the loss of an earlier token"
	KeepsBeforeForget  Rule = "a loss is removed only for a grant that can no longer be taken back" // R24
	ForgetsOnlyEarlier Rule = "a loss is removed only for a greater token"
	KeepsGreaterToken  Rule = "a late note does not replace the loss of a greater token"
	NotesFirst         Rule = "the home group notes the loss before the lock is released"
	ChecksNotedToken   Rule = "a forced release begins again for a holder that it has not noted" // R24
	BarrierStopsGrants Rule = "the barrier closes the lock to acquires"                          // R24
	BarrierStopsQueue  Rule = "the barrier closes the lock to its queue"                         // R24
	BarrierExpires     Rule = "the barrier of an abandoned release expires"                      // R24
)

// The violations.
const (
	unnoticedLoss = "S1: a client relies on a lock that was taken from it, and its keepalives do not say so"
	endedGrant    = "S6: a client is granted a lock that was not available to it while its lease lived"
	staleLoss     = "R24: a lock that was granted again is still listed as lost"
	overtaken     = "R24: a new holder makes a forced release begin again, although its barrier stands"
	closedForever = "progress: a request waits for a free lock forever"
)

const (
	maxToken    = 3
	maxReleases = 2
)

// tokenSet is a set of fencing tokens.
type tokenSet uint8

func (t tokenSet) has(token uint8) bool { return t&(1<<token) != 0 }

// acquire is the open request of the client.
type acquire struct {
	isOpen, isQueued bool
	token            uint8 // of its grant
	// wasPossible is set if the lease has lived since the request began and the lock last changed. The request could
	// have taken effect then, with the same result (S6).
	wasPossible   bool
	wasRead       bool // a read that began with the request has found the lease alive
	hasMissedLoss bool // that read has found the lock listed as lost
	hasChanged    bool // the lock, between the start of the request and its grant
}

// release is the forced release in progress.
type release struct {
	notedToken uint8 // 0: there is none
	isNoted    bool
}

type state struct {
	// The group of the lock.
	lastToken, holder uint8
	mayTakeBack       bool // the holder has a recipient
	hasBarrier        bool
	release           release
	releaseCount      uint8

	// The home group.
	hasEnded  bool
	lostToken uint8

	// Messages on their way. They stay, because they may arrive again.
	notes, removals tokenSet

	acquire  acquire
	reliesOn uint8 // the token of the client's latest response
	fault    string
}

// Explore visits all states of the model without a rule, or with all rules if without is "".
func Explore(without Rule) model.Report {
	return model.Model[state]{CheckState: checkState, NextSteps: func(s state, emit func(model.Step, state)) {
		x := stepper{Stepper: model.NewStepper(s, emit), without: without}
		x.acquireSteps()
		x.homeSteps()
		x.releaseSteps()
	}}.Explore()
}

func checkState(s state, quiet bool) string {
	switch {
	case s.reliesOn != 0 && s.holder == 0 && !s.hasEnded && s.lostToken == 0:
		return unnoticedLoss
	case quiet && s.acquire.isQueued:
		return closedForever
	}
	return s.fault
}

// stepper emits the steps that are possible in one state.
type stepper struct {
	model.Stepper[state]
	without Rule
}

func (x *stepper) keeps(r Rule) bool { return x.without != r }

func (s *state) grant() {
	s.mayTakeBack = s.holder == 0
	if s.holder == 0 {
		s.lastToken++
		s.holder = s.lastToken
	}
	s.acquire.isQueued, s.acquire.token = false, s.holder
}

// changeLock records a change by another request.
func (s *state) changeLock(holder uint8, hasBarrier bool) {
	s.holder, s.hasBarrier = holder, hasBarrier
	s.mayTakeBack = s.mayTakeBack && holder != 0
	if s.acquire.isOpen && s.acquire.token == 0 {
		s.acquire.hasChanged, s.acquire.wasPossible = true, !s.hasEnded
	}
}

func (x *stepper) acquireSteps() {
	was, a := &x.From, x.From.acquire
	x.Step(!a.isOpen && was.lastToken < maxToken, model.Chosen("the client sends an acquire"), func(s *state) {
		s.acquire.isOpen, s.acquire.wasPossible = true, !s.hasEnded
	})
	mayUseRead := !was.hasEnded && (was.lostToken == 0 || !x.keeps(ReadsAfterLoss))
	x.Step(a.isOpen && mayUseRead, model.Chosen("the overlapping read finds the lease alive"), func(s *state) {
		s.acquire.wasRead, s.acquire.hasMissedLoss = true, s.lostToken != 0
	})
	x.Step(a.isOpen && !a.isQueued && a.token == 0, model.Step{Text: "the acquire is applied"}, func(s *state) {
		s.acquire.isQueued = true
		if s.holder != 0 || !s.hasBarrier || !x.keeps(BarrierStopsGrants) {
			s.grant()
		}
	})
	x.Step(a.isQueued && (!was.hasBarrier || !x.keeps(BarrierStopsQueue)), model.Step{Text: "the queue is served"},
		(*state).grant)

	isLossStale := was.lostToken != 0 && was.lostToken < a.token
	respond := func(s *state, hasMissedLoss bool) {
		s.acquire, s.reliesOn, s.mayTakeBack = acquire{}, a.token, false
		if !a.wasPossible {
			s.fault = endedGrant
		} else if isLossStale && hasMissedLoss {
			s.fault = staleLoss
		}
	}
	isConfirmed := a.token != 0 && a.wasRead && (!a.hasChanged || !x.keeps(ReadsAfterChange))
	x.Step(isConfirmed, model.Chosen("the overlapping read confirms the grant"), func(s *state) {
		respond(s, a.hasMissedLoss)
	})
	x.Step(a.token != 0, model.Step{Text: "the lease is read at home"}, func(s *state) {
		switch {
		case s.hasEnded:
			s.acquire = acquire{} // 404
		case isLossStale && s.holder != a.token:
			respond(s, false) // the new grant is gone too, so the loss stays
		case isLossStale && x.keeps(ReadForgetsLoss):
			s.mayTakeBack = s.mayTakeBack && !x.keeps(KeepsBeforeForget)
			s.removals |= 1 << a.token
		default:
			respond(s, true)
		}
	})
	x.Step(a.token != 0, model.Chosen("the client withdraws its acquire"), func(s *state) {
		s.acquire = acquire{}
		if s.mayTakeBack {
			s.changeLock(0, s.hasBarrier)
		}
	})
	x.Step(was.reliesOn != 0 && !a.isOpen, model.Chosen("the client releases the lock"), func(s *state) {
		s.reliesOn, s.holder, s.mayTakeBack = 0, 0, false
	})
	x.Step(was.reliesOn != 0 && was.lostToken != 0, model.Chosen("a keepalive reports the loss"), func(s *state) {
		s.reliesOn = 0
	})
}

func (x *stepper) homeSteps() {
	was := &x.From
	x.Step(!was.hasEnded, model.Chosen("the lease ends"), func(s *state) { s.hasEnded, s.lostToken = true, 0 })
	for token := uint8(1); token <= maxToken; token++ {
		isAwaited := was.release.notedToken == token && !was.release.isNoted
		note := model.Step{Text: "the loss of token {n} is noted", Token: token, Chosen: !isAwaited}
		x.Step(was.notes.has(token), note, func(s *state) {
			s.release.isNoted = s.release.isNoted || isAwaited
			if !s.hasEnded && (token > s.lostToken || !x.keeps(KeepsGreaterToken)) {
				s.lostToken = token
			}
		})
		isLate := was.acquire.token != token
		removal := model.Step{Text: "the loss is removed for token {n}", Token: token, Chosen: isLate}
		x.Step(was.removals.has(token) && (was.lostToken < token || !x.keeps(ForgetsOnlyEarlier)), removal,
			func(s *state) { s.lostToken = 0 })
	}
}

func (x *stepper) releaseSteps() {
	was, r := &x.From, x.From.release
	beginRound := func(s *state) {
		s.release = release{notedToken: s.holder}
		s.changeLock(s.holder, true)
		s.notes |= 1 << s.holder
	}
	mayBegin := r.notedToken == 0 && was.holder != 0 && was.releaseCount < maxReleases
	x.Step(mayBegin, model.Chosen("a forced release begins"), func(s *state) {
		s.releaseCount++
		beginRound(s)
	})
	mayContinue := r.isNoted || r.notedToken != 0 && !x.keeps(NotesFirst)
	x.Step(mayContinue, model.Step{Text: "the forced release continues"}, func(s *state) {
		if s.holder <= r.notedToken || !x.keeps(ChecksNotedToken) {
			s.release = release{}
			s.changeLock(0, false)
			return
		}
		if s.hasBarrier {
			s.fault = overtaken
		}
		beginRound(s)
	})
	x.Step(r.notedToken != 0, model.Chosen("the leader changes, and the release is abandoned"), func(s *state) {
		s.release = release{}
	})
	x.Step(was.hasBarrier && x.keeps(BarrierExpires), model.Step{Text: "the barrier expires"}, func(s *state) {
		s.changeLock(s.holder, false)
	})
}
