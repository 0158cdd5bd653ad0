// Package sessions is a model of client sessions (R27). Two clients of one lease acquire a lock that
// a rival takes and releases, and the first client releases the lock again, without a token. Each
// request is sent up to twice. Every send and every Cancel is applied late or never, every answer can
// be lost, and each client can leave during its acquire.
//
// Queues, transactions, moves and the expiry of records are not modelled: the simulator has them.
package sessions

import "lockd/test/internal/model"

// Rule is a rule of the protocol that an exploration can leave out.
type Rule string

// The rules.
const (
	LooksUp           Rule = "a repeat gets the remembered outcome" // R27
	DropsEarlierSends Rule = "a send has no effect after a later one"
	KeepsAfterLoss    Rule = "a request with a lost answer is not reported as heard" // R27
	CancelVoids       Rule = "a send has no effect after its Cancel"
	CancelNamesSend   Rule = "a Cancel has no effect after a later send" // R27
	CancelTakesBack   Rule = "a Cancel removes its request from the holder"
	ListsRecipients   Rule = "a holder stays until its last recipient is cancelled"
)

const (
	maxSends = 2
	release  = 2 // the index of the release; the other requests are acquires
)

type outcome uint8

const (
	none outcome = iota
	done
	void // refused or cancelled
)

// request is a request at its process, on the network and in the group.
type request struct {
	sendCount        uint8
	hasLeft          bool
	told             outcome
	sends, cancels   [maxSends + 1]bool // on their way, by the number of the send
	answer           outcome            // to the last send, on its way
	remembered       outcome
	rememberedSend   uint8
	isRecipient      bool
	mayRelyOnTheLock bool // the last send was granted, and no release has come since
}

type state struct {
	requests           [3]request
	isHeld, rivalHolds bool
	releaseCount       uint8
}

// Explore visits all states of the model without a rule, or with all rules if without is "".
func Explore(without Rule) model.Report {
	return model.Model[state]{CheckState: checkState, NextSteps: func(s state, emit func(model.Step, state)) {
		if next := s; !s.isHeld {
			next.rivalHolds = !s.rivalHolds
			emit(model.Step{Text: "the rival takes or releases the lock", Chosen: true}, next)
		}
		for i := range s.requests {
			requestSteps(s, i, without, emit)
		}
	}}.Explore()
}

func requestSteps(s state, i int, without Rule, emit func(model.Step, state)) {
	was := s.requests[i]
	step := func(isPossible bool, step model.Step, change func(*state, *request)) {
		if next := s; isPossible {
			change(&next, &next.requests[i])
			step.Text = [...]string{"first acquire: ", "second acquire: ", "release: "}[i] + step.Text
			emit(step, next)
		}
	}
	isOpen := was.told == none && !was.hasLeft
	step(isOpen && was.sendCount < maxSends && (i != release || s.requests[0].told == done), model.Step{Text: "the process sends it", Chosen: true}, func(_ *state, r *request) {
		r.sendCount++
		r.sends[r.sendCount], r.answer = true, none
		r.cancels[r.sendCount-1] = i != release && r.sendCount > 1 // the leader takes the process for dead
	})
	step(isOpen && was.sendCount > 0 && i != release, model.Step{Text: "the client leaves", Chosen: true}, func(_ *state, r *request) {
		r.hasLeft, r.cancels[r.sendCount] = true, true
	})
	step(isOpen && was.answer != none, model.Step{Text: "the client is answered"}, func(_ *state, r *request) { r.told = r.answer })
	step(was.told != none && (was.sendCount == 1 || without == KeepsAfterLoss), model.Step{Text: "the group learns that it was heard"}, func(_ *state, r *request) {
		r.remembered, r.rememberedSend = none, 0
	})
	for n := uint8(1); n <= maxSends; n++ {
		mayBeLost := n < was.sendCount
		step(was.sends[n], model.Step{Text: "send {n} is applied", Token: n, Chosen: mayBeLost}, func(s *state, _ *request) { s.applySend(i, n, without) })
		step(was.cancels[n], model.Step{Text: "the Cancel of send {n} is applied", Token: n, Chosen: mayBeLost}, func(s *state, r *request) { s.applyCancel(r, n, without) })
	}
}

func (s *state) applySend(i int, n uint8, without Rule) {
	r := &s.requests[i]
	r.sends[n] = false
	switch {
	case n <= r.rememberedSend && without != DropsEarlierSends:
		return
	case r.remembered == done && (i == release || r.isRecipient) && without != LooksUp:
	case i == release && s.isHeld:
		r.remembered, s.isHeld = done, false
		s.releaseCount++
		for j := range s.requests {
			s.requests[j].isRecipient, s.requests[j].mayRelyOnTheLock = false, false
		}
	case i == release || s.rivalHolds:
		r.remembered = void
	default:
		r.remembered, r.isRecipient, s.isHeld = done, true, true
	}
	if r.rememberedSend = n; n == r.sendCount {
		r.answer, r.mayRelyOnTheLock = r.remembered, r.isRecipient
	}
}

func (s *state) applyCancel(r *request, n uint8, without Rule) {
	r.cancels[n] = false
	if n < r.rememberedSend && without != CancelNamesSend {
		return
	}
	if without != CancelVoids {
		r.remembered, r.rememberedSend = void, n
	}
	if r.isRecipient && without != CancelTakesBack {
		r.isRecipient = false
		s.isHeld = without != ListsRecipients && (s.requests[0].isRecipient || s.requests[1].isRecipient)
	}
}

func checkState(s state, quiet bool) string {
	isKnown := false
	for _, r := range s.requests {
		isKnown = isKnown || r.told == done && r.mayRelyOnTheLock
	}
	switch {
	case isKnown && !s.isHeld:
		return "S1: a client relies on a lock that was taken back"
	case quiet && s.isHeld && !isKnown:
		return "R13: the lease holds a lock of which no client knows"
	case s.releaseCount > 1 || s.releaseCount == 1 && s.requests[release].told == void:
		return "S6: a release took effect twice, or although it was refused"
	}
	return ""
}
