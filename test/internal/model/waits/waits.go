// Package waits is a model of how a wait ends (R13, R30). Two attempts of one lease acquire a lock that a rival holds
// at first. They have the same idempotency key, or only one has a key, and its client can withdraw the key. Each
// attempt is sent up to twice, and each send is applied late or never. Responses are lost, clients leave, and the
// leader changes once.
//
// The grace period and the wait can end at any moment, so no rule depends on their lengths. A move looks like a change
// of the leader. Records do not expire; package sessions has their deletion.
package waits

import "lockd/test/internal/model"

// Rule is a rule of the protocol that an exploration can leave out.
type Rule string

// The rules.
const (
	CancelsDetached      Rule = "the leader cancels an attempt that stays detached" // R13
	InheritsDetached     Rule = "an inherited attempt starts detached"              // R13
	DeposedFailsCalls    Rule = "a deposed leader fails its calls before it applies later entries"
	TakesBackUndelivered Rule = "the leader takes back what it granted to a detached attempt" // R13
	SparesEarlierTerms   Rule = "the leader never takes back a grant of an earlier term"      // R13
	WaitOverKeepsGrant   Rule = "the end of a wait takes no grant back"
	CancelNamesSend      Rule = "a Cancel has no effect after a later send"                        // R27
	ReplayClaimsKey      Rule = "a retry that gets the grant of its key protects it from a Cancel" // R13
	SparesSharedGrant    Rule = "the grant of a key stays if one of its attempts was attached"     // R13
	CancelNamesIndex     Rule = "the Cancel of a keyed grant names the record of its key"          // R13
	CancelDeletesKey     Rule = "a Cancel deletes the key of the grant that it takes back"
	RepeatProtectsHolder Rule = "a request that finds the lock held by its lease protects it from the Cancels of others"
	NodeCancelsUnkeyed   Rule = "the serving node cancels an unkeyed attempt whose client has left"
	NodeCancelsKey       Rule = "the serving node takes back a keyed grant that it cannot confirm" // R13
	NodeSparesSharedKey  Rule = "it does so only if no other attempt with the key was attached"    // R13
	WithdrawalCancels    Rule = "a withdrawal cancels the attempts of its key and takes back their grant"
	WithdrawalVoids      Rule = "a withdrawal voids its key"
	WithdrawalSpares     Rule = "a withdrawal keeps a lock on which another request relies"
	ClientIgnoresGrant   Rule = "a client ignores a grant under a key that it has withdrawn"
)

// The violations.
const (
	takenBack      = "S1: a client relies on a lock that was taken back"
	ghostWaiter    = "R13: an attempt waits forever without a call"
	ghostHolder    = "R13: a grant that was certainly not delivered stays"
	refusedRetry   = "R8: a retry is told that its grant was released, although no client has released it"
	afterWithdrawn = "R30: a withdrawn key holds or awaits the lock"
)

// Clients says which of the two attempts have the key.
type Clients [2]bool

// The clients that are worth exploring.
var (
	KeyAndRetry   = Clients{true, true}
	KeyAndUnkeyed = Clients{true, false}
)

const maxSends = 2

// sendSet is a set of the numbers of sends.
type sendSet uint8

func (s sendSet) has(send uint8) bool { return s&(1<<send) != 0 }

// attempt is an attempt at its serving node, on the network, at the leader and in the log.
type attempt struct {
	sendCount    uint8
	isFinished   bool // its client has a response, or has left
	sends        sendSet
	nodeCancel   uint8 // the send that the serving node cancels
	grantIsSent  bool  // to the last send
	grantIsValid bool  // no client has released the lock since that response was made
	newKey       uint8 // the index of the key's record in that response, if its node may take the grant back
	keyCancel    uint8 // the index of a grant that the node could not confirm
	relies       bool  // its client believes that it holds the lock

	hasCall       bool  // a call is open, perhaps at a deposed leader
	isAttached    bool  // as the current leader believes
	isUndelivered bool  // the current leader has granted it while it was detached; only without a key
	leaderCancel  uint8 // the send for which the leader has proposed a Cancel
	isWaitOver    bool  // the reason of that Cancel

	lastSend              uint8
	isQueued, isRecipient bool // with a key, the key is the recipient
}

type keyState uint8

const (
	noKey keyState = iota // or a pending one, which only makes a retry join the queue
	granted
	released // or taken back
	void
)

// key is the idempotency key in the log and at the leader.
type key struct {
	state                    keyState
	index                    uint8 // of its latest record
	wasReplayed, isRecipient bool
	isUndelivered            bool  // the current leader has granted it while all its attempts were detached
	leaderCancel             uint8 // the index for which the leader has proposed a Cancel
}

type state struct {
	attempts           [2]attempt
	key                key
	isHeld, rivalHolds bool
	hasLeaderChanged   bool

	isWithdrawing, isWithdrawn bool
	wasKeyDelivered            bool
	wasReleased                bool
	fault                      string
}

// Explore visits all states of the model without a rule, or with all rules if without is "".
func Explore(hasKey Clients, without Rule) model.Report {
	return model.Model[state]{
		StartState: state{rivalHolds: true},
		CheckState: hasKey.checkState,
		NextSteps: func(s state, emit func(model.Step, state)) {
			x := stepper{Stepper: model.NewStepper(s, emit), hasKey: hasKey, without: without}
			x.groupSteps()
			x.keySteps()
			x.withdrawalSteps()
			for i := range s.attempts {
				x.nodeSteps(i)
				x.cancelSteps(i)
			}
		},
	}.Explore()
}

func (hasKey Clients) checkState(s state, quiet bool) string {
	for i, a := range s.attempts {
		switch {
		case a.relies && !s.isHeld:
			return takenBack
		case s.isWithdrawn && hasKey[i] && (a.isQueued || s.key.isRecipient):
			return afterWithdrawn
		case quiet && a.isQueued && !a.hasCall:
			return ghostWaiter
		case quiet && a.isRecipient && (a.isUndelivered || a.isFinished && !a.relies):
			return ghostHolder
		case quiet && s.key.isRecipient && (s.key.isUndelivered || a.keyCancel == s.key.index) && !s.key.wasReplayed:
			return ghostHolder
		}
	}
	return s.fault
}

// stepper emits the steps that are possible in one state.
type stepper struct {
	model.Stepper[state]
	hasKey  Clients
	without Rule
}

func (x *stepper) keeps(r Rule) bool { return x.without != r }

func (x *stepper) groupSteps() {
	was := &x.From
	x.Step(was.rivalHolds, model.Chosen("the rival releases the lock"), func(s *state) {
		s.rivalHolds = false
		x.grant(s, [2]bool{s.attempts[0].isQueued, s.attempts[1].isQueued})
	})
	mayRelease := (was.attempts[0].relies || was.attempts[1].relies) && !was.wasReleased
	x.Step(mayRelease, model.Chosen("a client releases the lock"), func(s *state) {
		s.wasReleased = true
		s.removeHolder()
		for i := range s.attempts {
			s.attempts[i].relies, s.attempts[i].grantIsValid = false, false
		}
	})
	x.Step(!was.hasLeaderChanged, model.Chosen("the leader changes"), func(s *state) {
		s.hasLeaderChanged = true
		s.key.isUndelivered, s.key.leaderCancel = s.key.isRecipient && !x.keeps(SparesEarlierTerms), 0
		for i := range s.attempts {
			a := &s.attempts[i]
			a.hasCall = a.hasCall && !x.keeps(DeposedFailsCalls)
			a.isAttached = a.isQueued && !x.keeps(InheritsDetached)
			a.isUndelivered = a.isRecipient && !x.keeps(SparesEarlierTerms)
			a.leaderCancel, a.isWaitOver = 0, false // an entry of another term has no effect (R-time)
		}
	})
}

func (s *state) removeHolder() {
	s.isHeld = false
	if s.key.state == granted {
		s.key.state = released
	}
	s.clearRecipients()
}

func (s *state) clearRecipients() {
	s.key.isRecipient, s.key.isUndelivered = false, false
	for i := range s.attempts {
		s.attempts[i].isRecipient, s.attempts[i].isUndelivered = false, false
	}
}

func (s *state) hasRecipient() bool {
	return s.key.isRecipient || s.attempts[0].isRecipient || s.attempts[1].isRecipient
}

// removeRecipient releases the lock with its last recipient.
func (s *state) removeRecipient(isRecipient *bool) {
	if !*isRecipient {
		return
	}
	*isRecipient = false
	if !s.hasRecipient() {
		s.removeHolder()
	}
}

func (x *stepper) nodeSteps(i int) {
	was := x.From.attempts[i]
	step := func(isPossible bool, text string, send uint8, change func(*state, *attempt)) {
		step := model.Step{Text: "{T} " + text, Transaction: uint8(i), Token: send, Chosen: true}
		x.Step(isPossible, step, func(s *state) { change(s, &s.attempts[i]) })
	}
	step(!was.isFinished && was.sendCount < maxSends, "is sent", 0, func(_ *state, a *attempt) {
		a.closeCall()
		a.sendCount++
		a.sends |= 1 << a.sendCount
	})
	step(!was.isFinished && was.sendCount > 0, "loses its client", 0, func(_ *state, a *attempt) {
		a.closeCall()
		a.isFinished = true
		if !x.hasKey[i] && x.keeps(NodeCancelsUnkeyed) {
			a.nodeCancel = a.sendCount
		}
	})
	step(was.newKey != 0, "cannot confirm its grant", 0, func(_ *state, a *attempt) {
		a.closeCall()
		a.isFinished, a.keyCancel = true, was.newKey
	})
	step(was.grantIsSent, "delivers its grant", 0, func(s *state, a *attempt) {
		isIgnored := x.hasKey[i] && s.isWithdrawing && x.keeps(ClientIgnoresGrant)
		a.isFinished, a.relies = true, a.grantIsValid && !isIgnored
		a.grantIsSent, a.grantIsValid, a.newKey = false, false, 0
		s.wasKeyDelivered = s.wasKeyDelivered || x.hasKey[i]
	})
	for send := uint8(1); send <= was.sendCount; send++ {
		step(was.sends.has(send), "has send {n} applied", send, func(s *state, _ *attempt) { x.applySend(s, i, send) })
	}
}

func (a *attempt) closeCall() {
	a.hasCall, a.isAttached, a.grantIsSent, a.grantIsValid = false, false, false, false
	a.newKey = 0
}

// respond completes the call of an attempt. The node may send a refused attempt again, as after a lost response.
func (a *attempt) respond(isGranted bool) {
	if isGranted && a.hasCall {
		a.grantIsSent, a.grantIsValid = true, true
	}
	a.hasCall, a.isAttached, a.isQueued = false, false, false
}

func (x *stepper) applySend(s *state, i int, send uint8) {
	a := &s.attempts[i]
	a.sends &^= 1<<(send+1) - 1 // earlier sends have no effect any more (R27)
	a.lastSend, a.isUndelivered = send, false
	a.hasCall = send == a.sendCount && !a.isFinished
	a.isAttached = a.hasCall
	switch {
	case x.hasKey[i] && s.key.state != noKey:
		if s.key.state == released && !s.wasReleased {
			s.fault = refusedRetry
		}
		s.key.wasReplayed = s.key.state == granted && x.keeps(ReplayClaimsKey)
		a.respond(s.key.state == granted)
	case s.rivalHolds:
		a.isQueued = true
	case s.isHeld:
		x.repeatGrant(s, i)
	default:
		x.grant(s, [2]bool{i == 0, i == 1})
	}
}

// grant makes the lease a holder, for some attempts.
func (x *stepper) grant(s *state, isGranted [2]bool) {
	var isKeyAttached, isKeyDetached bool
	var keyedCalls []*attempt
	for i := range s.attempts {
		a := &s.attempts[i]
		switch {
		case !isGranted[i]:
			continue
		case x.hasKey[i]:
			isKeyAttached, isKeyDetached = isKeyAttached || a.isAttached, isKeyDetached || !a.isAttached
			if a.isAttached && a.hasCall {
				keyedCalls = append(keyedCalls, a)
			}
		default:
			a.isRecipient, a.isUndelivered = true, !a.isAttached
		}
		s.isHeld = true
		a.respond(true)
	}
	if isKeyAttached || isKeyDetached {
		s.key.store(granted)
		s.key.isRecipient, s.key.isUndelivered = true, isKeyDetached && (!isKeyAttached || !x.keeps(SparesSharedGrant))
	}
	if len(keyedCalls) == 1 || !x.keeps(NodeSparesSharedKey) {
		for _, a := range keyedCalls {
			a.newKey = s.key.index
		}
	}
}

func (k *key) store(state keyState) {
	*k = key{state: state, index: k.index + 1, leaderCancel: k.leaderCancel}
}

// repeatGrant responds with the holder that the lease has. A holder without recipients is never taken back.
func (x *stepper) repeatGrant(s *state, i int) {
	a := &s.attempts[i]
	if x.hasKey[i] {
		s.key.store(granted)
	}
	switch {
	case !x.keeps(RepeatProtectsHolder):
	case x.hasKey[i]:
		s.clearRecipients()
	case s.hasRecipient():
		a.isRecipient, a.isUndelivered = true, !a.isAttached
	}
	a.respond(true)
}

func (x *stepper) cancelSteps(i int) {
	was := x.From.attempts[i]
	step := func(isPossible bool, step model.Step, change func(*state, *attempt)) {
		step.Transaction = uint8(i)
		x.Step(isPossible, step, func(s *state) { change(s, &s.attempts[i]) })
	}
	isDetached := was.isQueued && !was.isAttached && x.keeps(CancelsDetached) ||
		was.isUndelivered && x.keeps(TakesBackUndelivered)
	step(isDetached && was.leaderCancel == 0, model.Step{Text: "the grace of {T} is over"}, func(_ *state, a *attempt) {
		a.leaderCancel = a.lastSend
	})
	step(was.isQueued && was.leaderCancel == 0, model.Chosen("the wait of {T} is over"), func(_ *state, a *attempt) {
		a.leaderCancel, a.isWaitOver = a.lastSend, true
	})
	step(was.leaderCancel != 0, model.Step{Text: "the leader's Cancel of {T} is applied"}, func(s *state, a *attempt) {
		a.leaderCancel, a.isWaitOver = 0, false
		x.applyCancel(s, i, was.leaderCancel, !was.isWaitOver || !x.keeps(WaitOverKeepsGrant))
	})
	step(was.nodeCancel != 0, model.Step{Text: "the node's Cancel of {T} is applied"}, func(s *state, a *attempt) {
		a.nodeCancel, a.sends = 0, 0 // it voids the sends that have not arrived (R27)
		x.applyCancel(s, i, was.nodeCancel, true)
	})
}

func (x *stepper) applyCancel(s *state, i int, send uint8, takesBack bool) {
	switch a := &s.attempts[i]; {
	case send < a.lastSend && x.keeps(CancelNamesSend):
	case a.isQueued:
		a.respond(false)
	case takesBack:
		a.isUndelivered = false
		s.removeRecipient(&a.isRecipient)
	}
}

// keySteps takes back the grant of the key. Its Cancel can be applied again.
func (x *stepper) keySteps() {
	was := x.From.key
	isUndelivered := was.isUndelivered && x.keeps(TakesBackUndelivered)
	x.Step(isUndelivered, model.Step{Text: "the grace of the key is over"}, func(s *state) {
		s.key.leaderCancel = was.index
	})
	matches := func(index uint8) bool { return index == was.index || index != 0 && !x.keeps(CancelNamesIndex) }
	isCurrent := matches(was.leaderCancel)
	for _, a := range x.From.attempts {
		isCurrent = isCurrent || matches(a.keyCancel) && x.keeps(NodeCancelsKey)
	}
	x.Step(isCurrent && was.isRecipient && !was.wasReplayed, model.Step{Text: "the Cancel of the key is applied"},
		func(s *state) {
			s.key.isUndelivered = false
			s.removeRecipient(&s.key.isRecipient)
			if x.keeps(CancelDeletesKey) {
				s.key.state = noKey
			}
		})
}

func (x *stepper) withdrawalSteps() {
	was := &x.From
	x.Step(!was.isWithdrawing && !was.wasKeyDelivered, model.Chosen("the client withdraws its key"), func(s *state) {
		s.isWithdrawing = true
	})
	x.Step(was.isWithdrawing && !was.isWithdrawn, model.Chosen("the withdrawal is applied"), func(s *state) {
		s.isWithdrawn = true
		if !x.keeps(WithdrawalSpares) && s.key.isRecipient {
			s.removeHolder()
		}
		if x.keeps(WithdrawalCancels) {
			s.removeRecipient(&s.key.isRecipient)
			for i := range s.attempts {
				if x.hasKey[i] {
					s.attempts[i].respond(false)
				}
			}
		}
		s.key.state, s.key.isUndelivered = noKey, false
		if x.keeps(WithdrawalVoids) {
			s.key.state = void
		}
	})
}
