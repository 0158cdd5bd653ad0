package twopc

import "lockd/test/internal/model"

// participantSteps has the steps that a participant takes without a message: it grants
// locks to queued transactions, and sends status queries to the home group.
func (c Config) participantSteps(s State, p uint8, emit func(model.Step, State)) {
	for t := range uint8(len(c.Locks)) {
		if s.locks[p].queuedTransactions.contains(t) {
			to := s
			if l := &to.locks[p]; l.createIntent(c, t) {
				to.sendToken(messageVote, t, p, l.intentToken)
				emit(model.Step{Text: "it is {T}'s turn at {P}: intent with token {n}", Transaction: t, At: p, Token: l.intentToken}, to)
			}
		}
		waits := s.locks[p].queuedTransactions.contains(t) && c.keepsRule(QueueEntriesAsk)
		if waits || s.locks[p].intentOwner == t+1 {
			c.answerStatusQuery(s, t, p, emit)
		}
	}
}

// answerStatusQuery lets the home group answer a status query. For a committed
// transaction, the answer is the same as Finish, and resendSteps sends that. The answer
// "pending" needs no message, because the participant only asks again.
func (c Config) answerStatusQuery(s State, t, p uint8, emit func(model.Step, State)) {
	isPending := s.transactions[t].phase == phasePending
	none := !isPending && s.transactions[t].phase != phaseCommitted
	if none && c.keepsRule(NoRecordDrops) || !none && !c.keepsRule(ConfirmedAnswers) {
		to := s
		to.sentMessages.addMessage(protocolMessage{messageKind: messageFinish, transaction: t, participant: p})
		emit(model.Step{Text: "{P} asks about {T}: home has no record and answers Finish({T}, abort)", Transaction: t, At: p}, to)
	}
	if isPending && c.HasReads && !c.keepsRule(ReadsAskAfresh) {
		to := s
		to.sentMessages.addMessage(protocolMessage{messageKind: messageStalePending, transaction: t, participant: p})
		emit(model.Step{Text: "{P} asks about {T}: home answers that it is pending", Transaction: t, At: p}, to)
	}
}

// createIntent makes an intent of a transaction, and reports whether this was possible.
func (l *participantLock) createIntent(c Config, t uint8) bool {
	if l.intentOwner > 0 {
		return false
	}
	token := l.holderToken
	if token == 0 {
		if l.rivalToken > 0 && !c.SharesLock || l.lastTakenToken == c.TokenLimit {
			return false
		}
		l.lastTakenToken++
		token = l.lastTakenToken
	}
	l.intentOwner, l.intentToken, l.queuedTransactions = t+1, token, l.queuedTransactions.withoutNumber(t)
	return true
}

func (s *State) sendToken(kind messageKind, t, p, token uint8) {
	m := protocolMessage{messageKind: kind, transaction: t, participant: p}
	m.tokens[p] = token
	s.sentMessages.addMessage(m)
}

// applyPrepare sends a vote or queues the transaction. A refusal needs no message,
// because the coordinator may abort at any time anyway.
func (c Config) applyPrepare(s *State, t, p uint8) {
	l := &s.locks[p]
	switch {
	case l.holderToken > 0 && !c.keepsRule(HoldersGetIntents):
		s.sendToken(messageVote, t, p, l.holderToken)
	case l.intentOwner == t+1 || l.createIntent(c, t):
		s.sendToken(messageVote, t, p, l.intentToken)
	case c.WaitsInQueue:
		l.queuedTransactions = l.queuedTransactions.withNumber(t)
	}
}

// applyFinish finishes a transaction at a participant. An intent with the committed token
// becomes a holder; other intents and queue entries of the transaction are removed.
func (c Config) applyFinish(s *State, t, p, token uint8) {
	l := &s.locks[p]
	if l.intentOwner == t+1 {
		decided := token > 0 && (l.intentToken == token || !c.keepsRule(FinishNamesToken))
		if decided && l.holderToken == 0 {
			s.makeHolder(p, l.intentToken)
		}
		l.knowsLease = l.knowsLease || c.GrantsDirectly && token > 0 && (decided || !c.keepsRule(RecordWithHolder))
		l.intentOwner, l.intentToken = 0, 0
	}
	l.queuedTransactions = l.queuedTransactions.withoutNumber(t)
	if token > 0 {
		s.sentMessages.addMessage(protocolMessage{messageKind: messageFinishAcked, transaction: t, participant: p})
	}
}

func (s *State) makeHolder(p, token uint8) {
	l := &s.locks[p]
	if s.leaseState == leaseAlive && l.answeredToken != token {
		s.stepViolation = "a hold was made that no decision granted"
	}
	s.checkTokenGrows(p, token)
	l.holderToken = token
}

func (s *State) checkTokenGrows(p, token uint8) {
	if token <= s.locks[p].lastHeldToken {
		s.stepViolation = "a later grant has no greater token"
	}
	s.locks[p].lastHeldToken = token
}

// applyDropLease removes L from a participant, and acknowledges the Drop.
func (c Config) applyDropLease(s *State, p uint8) {
	l := &s.locks[p]
	l.holderToken, l.knowsLease = 0, false
	if c.keepsRule(DropTakesIntents) {
		l.intentOwner, l.intentToken, l.queuedTransactions = 0, 0, 0
	}
	s.sentMessages.addMessage(protocolMessage{messageKind: messageLeaseDropped, participant: p})
}

// deliverMessage lets the receiver of a message apply it.
func (c Config) deliverMessage(s State, m protocolMessage, emit func(model.Step, State)) {
	step := model.Step{Transaction: m.transaction, At: m.participant, Token: m.tokens[m.participant]}
	switch m.messageKind {
	case messagePrepare:
		step.Text = "{P} applies Prepare({T})"
		c.applyPrepare(&s, m.transaction, m.participant)
	case messageDecide:
		step.Text = "home applies Decide({T}, commit); the client is told"
		c.applyDecide(&s, m.transaction, m.tokens)
	case messageFinish:
		step.Text = "{P} applies Finish({T}, abort)"
		if step.Token > 0 {
			step.Text = "{P} applies Finish({T}, commit, token {n})"
		}
		c.applyFinish(&s, m.transaction, m.participant, step.Token)
	case messageFinishAcked:
		step.Text = "home learns that {P} has finished {T}"
		c.noteFinishAcked(&s, m.transaction, m.participant)
	case messageDropLease:
		step.Text = "{P} applies Drop(L)"
		c.applyDropLease(&s, m.participant)
	case messageLeaseDropped:
		step.Text = "home learns that {P} has dropped L"
		s.noteLeaseDropped(m.participant)
	case messageNothingHeld:
		step.Text = "home learns that L has nothing at {P}"
		if s.leaseState == leaseAlive {
			s.remoteNamespaces = s.remoteNamespaces.withoutNumber(m.participant)
		}
	case messageVote, messageStalePending:
		return // combineVotes and answersRashly read these messages from the set
	}
	emit(step, s)
}
