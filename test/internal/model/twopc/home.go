package twopc

import "lockd/test/internal/model"

// coordinatorSteps has the steps of the home group for a transaction.
func (c Config) coordinatorSteps(s State, t uint8, emit func(model.Step, State)) {
	switch s.transactions[t].phase {
	case phaseUnborn:
		c.beginTransaction(s, t, emit)
	case phasePending:
		c.abortTransaction(s, t, emit)
		if s.transactions[t].isDriven {
			c.proposeCommit(s, t, emit)
		} else {
			c.resumeTransaction(s, t, emit)
		}
	case phaseAborted:
		if !c.keepsRule(FreshNumbers) {
			c.beginTransaction(s, t, emit)
		}
	}
}

// beginTransaction creates the record and sends Prepare to the participants. Without
// BeginFirst, Prepare may be sent before the record exists.
func (c Config) beginTransaction(s State, t uint8, emit func(model.Step, State)) {
	if s.leaseState != leaseAlive {
		return
	}
	if !c.keepsRule(BeginFirst) {
		early := s
		c.sendPrepares(&early, t)
		emit(model.Step{Text: "the coordinator of {T} sends Prepare without a record", Transaction: t, Chosen: true}, early)
	}
	s.transactions[t] = transactionRecord{phase: phasePending, isDriven: true}
	if c.keepsRule(RemoteNamespacesAtBegin) {
		s.remoteNamespaces |= c.Locks[t]
	}
	c.sendPrepares(&s, t)
	emit(model.Step{Text: "home applies Begin({T}); its leader sends Prepare", Transaction: t, Chosen: true}, s)
}

func (c Config) sendPrepares(s *State, t uint8) {
	c.Locks[t].forEachNumber(func(p uint8) {
		s.sentMessages.addMessage(protocolMessage{messageKind: messagePrepare, transaction: t, participant: p})
	})
}

// abortTransaction aborts a pending transaction. Its coordinator may do this at any time,
// for example after a refused Prepare. A new leader does it for a transaction that it
// does not drive.
func (c Config) abortTransaction(s State, t uint8, emit func(model.Step, State)) {
	step := model.Step{Text: "the coordinator abandons {T}: home applies Decide({T}, abort)", Transaction: t}
	if !s.transactions[t].isDriven {
		if !c.keepsRule(UndrivenAborts) {
			return
		}
		step.Text = "{T} is not driven: home applies Decide({T}, abort)"
	}
	s.transactions[t] = transactionRecord{phase: phaseAborted}
	emit(step, s)
}

// resumeTransaction lets a new leader of the home group continue a pending transaction
// under the same number. It sends Prepare again.
func (c Config) resumeTransaction(s State, t uint8, emit func(model.Step, State)) {
	s.transactions[t].isDriven = true
	c.sendPrepares(&s, t)
	emit(model.Step{Text: "the new leader of home continues {T} and sends Prepare again", Transaction: t, Chosen: true}, s)
}

// proposeCommit proposes a commit for each possible combination of received votes.
func (c Config) proposeCommit(s State, t uint8, emit func(model.Step, State)) {
	for _, tokens := range c.combineVotes(s, t) {
		to := s
		to.sentMessages.addMessage(protocolMessage{messageKind: messageDecide, transaction: t, tokens: tokens})
		emit(model.Step{Text: "{T} has all votes: home's leader proposes Decide({T}, commit)", Transaction: t}, to)
	}
}

// combineVotes returns all combinations of one vote from each participant.
func (c Config) combineVotes(s State, t uint8) [][2]uint8 {
	full := [][2]uint8{{}}
	c.Locks[t].forEachNumber(func(p uint8) {
		var longer [][2]uint8
		s.sentMessages.forEachOfKind(messageVote, func(m protocolMessage) {
			if m.transaction != t || m.participant != p {
				return
			}
			for _, tokens := range full {
				tokens[p] = m.tokens[p]
				longer = append(longer, tokens)
			}
		})
		full = longer
	})
	return full
}

// applyDecide applies a commit. At this moment, the client is answered and Finish is
// sent.
func (c Config) applyDecide(s *State, t uint8, tokens [2]uint8) {
	r := &s.transactions[t]
	if r.phase != phasePending && (r.phase != phaseAborted || c.keepsRule(DecideNeedsPending)) {
		return
	}
	*r = transactionRecord{phase: phaseCommitted, decidedTokens: tokens, unfinished: c.Locks[t]}
	if s.leaseState != leaseAlive {
		s.stepViolation = "a lease that had ended was granted a lock"
	}
	c.Locks[t].forEachNumber(func(p uint8) {
		s.locks[p].answeredToken = tokens[p]
		s.sendFinish(t, p)
	})
	if !c.keepsRule(RecordUntilFinished) {
		*r = transactionRecord{phase: phaseFinished}
	}
}

func (s *State) sendFinish(t, p uint8) {
	s.sendToken(messageFinish, t, p, s.transactions[t].decidedTokens[p])
}

// noteFinishAcked records that a participant has finished a transaction. The last
// acknowledgement deletes the record.
func (c Config) noteFinishAcked(s *State, t, p uint8) {
	r := &s.transactions[t]
	if r.phase != phaseCommitted {
		return
	}
	if !c.keepsRule(RemoteNamespacesAtBegin) && s.leaseState == leaseAlive {
		s.remoteNamespaces = s.remoteNamespaces.withNumber(p)
	}
	r.unfinished = r.unfinished.withoutNumber(p)
	if r.unfinished == 0 {
		*r = transactionRecord{phase: phaseFinished}
	}
}

// endLease ends L, by a request of its client or by its TTL, and aborts its pending
// transactions.
func (c Config) endLease(s State, emit func(model.Step, State)) {
	if s.leaseState != leaseAlive {
		return
	}
	for t := range s.transactions {
		if s.transactions[t].phase == phasePending && c.keepsRule(EndAborts) {
			s.transactions[t] = transactionRecord{phase: phaseAborted}
		}
	}
	for p := range s.locks {
		s.locks[p].answeredToken = 0
	}
	s.lockReading.wasToldHeld = false
	s.remoteNamespaces.forEachNumber(func(p uint8) {
		s.sentMessages.addMessage(protocolMessage{messageKind: messageDropLease, participant: p})
	})
	s.leaseState = leaseEnding
	if !c.keepsRule(EndingUntilDropped) {
		s.leaseState, s.remoteNamespaces = leaseForgotten, 0
	} else if s.remoteNamespaces == 0 {
		s.leaseState = leaseGone
	}
	emit(model.Step{Text: "L ends; home sends Drop to the participants recorded in it", Chosen: true}, s)
}

// noteLeaseDropped records that a participant has dropped L. The last acknowledgement
// deletes the record.
func (s *State) noteLeaseDropped(p uint8) {
	if s.leaseState == leaseEnding {
		s.remoteNamespaces = s.remoteNamespaces.withoutNumber(p)
		if s.remoteNamespaces == 0 {
			s.leaseState = leaseGone
		}
	}
}

// resendSteps repeats unacknowledged messages. It uses only the log, as a new leader
// would.
func (c Config) resendSteps(s State, emit func(model.Step, State)) {
	for t := range uint8(len(c.Locks)) {
		s.transactions[t].unfinished.forEachNumber(func(p uint8) {
			to := s
			to.sendFinish(t, p)
			emit(model.Step{Text: "home sends Finish({T}, commit) to {P} again", Transaction: t, At: p}, to)
		})
	}
	if s.leaseState != leaseEnding {
		return
	}
	s.remoteNamespaces.forEachNumber(func(p uint8) {
		to := s
		to.sentMessages.addMessage(protocolMessage{messageKind: messageDropLease, participant: p})
		emit(model.Step{Text: "home sends Drop to {P} again", At: p}, to)
	})
}
