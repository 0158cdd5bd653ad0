package twopc

import "lockd/test/internal/model"

// rivalSteps lets M acquire and release the lock of P1. An acquire that meets an intent
// waits, so it is not a step.
func (c Config) rivalSteps(s State, emit func(model.Step, State)) {
	l := &s.locks[0]
	switch {
	case !c.HasRival:
	case l.rivalToken > 0:
		l.rivalToken = 0
		emit(model.Step{Text: "M releases at {P}", Chosen: true}, s)
	case l.canGrantRival(c) && l.lastTakenToken < c.TokenLimit:
		l.lastTakenToken++
		l.rivalToken = l.lastTakenToken
		s.checkTokenGrows(0, l.rivalToken)
		emit(model.Step{Text: "M acquires at {P} with token {n}", Token: l.rivalToken, Chosen: true}, s)
	case l.intentOwner > 0 && l.holderToken == 0 && l.answeredToken == 0 && !c.keepsRule(TriesSettle):
		s.stepViolation = "a try said \"lock held\" though it was free"
		emit(model.Step{Text: "M tries at {P} and is told that the lock is held", Chosen: true}, s)
	}
}

// canGrantRival reports whether M can be granted the lock.
func (l *participantLock) canGrantRival(c Config) bool {
	if l.intentOwner > 0 && (c.keepsRule(IntentsExclude) || !c.SharesLock) {
		return false
	}
	return l.holderToken == 0 || c.SharesLock
}

// directSteps lets P1 grant its lock to L without a transaction. The acquire may be late: L may have
// ended since.
func (c Config) directSteps(s State, emit func(model.Step, State)) {
	l := &s.locks[0]
	if !l.knowsLease || l.holderToken > 0 || l.intentOwner > 0 || l.rivalToken > 0 && !c.SharesLock || l.lastTakenToken == c.TokenLimit {
		return
	}
	l.lastTakenToken++
	if s.leaseState == leaseAlive {
		l.answeredToken = l.lastTakenToken
	}
	s.makeHolder(0, l.lastTakenToken)
	emit(model.Step{Text: "{P} grants the lock to L without a transaction, with token {n}", Token: l.lastTakenToken, Chosen: true}, s)
}

// releaseSteps lets L release the lock of P1, which may also be a forced release. A
// release that meets an intent waits until the home group has aborted or finished the
// transaction, with steps of its own.
func (c Config) releaseSteps(s State, emit func(model.Step, State)) {
	l := &s.locks[0]
	switch {
	case !c.HasReleases:
	case l.holderToken > 0 && (l.intentOwner == 0 || !c.keepsRule(ReleasesAbort)):
		l.holderToken, l.answeredToken, s.lockReading.wasToldHeld = 0, 0, false
		if !c.keepsRule(RemoteNamespacesOnlyGrow) {
			s.sentMessages.addMessage(protocolMessage{messageKind: messageNothingHeld})
		}
		emit(model.Step{Text: "the hold of L at {P} is released", Chosen: true}, s)
	case l.holderToken == 0 && l.intentOwner > 0 && l.answeredToken > 0 && !c.keepsRule(ReleasesSettle):
		s.stepViolation = "a release said \"not holder\" though the holder had been told before"
		emit(model.Step{Text: "L releases at {P} and is told that it is not the holder", Chosen: true}, s)
	}
}

// readSteps has the steps of a read of P1's lock. The answer "held" is correct whenever L
// is a holder, so the model checks only the answer "not held".
func (c Config) readSteps(s State, emit func(model.Step, State)) {
	l := s.locks[0]
	switch {
	case !c.HasReads:
	case s.lockReading.phase == noRead:
		s.lockReading = lockReading{readReceived, l.answeredToken > 0}
		emit(model.Step{Text: "a read of {P}'s lock comes", Chosen: true}, s)
	case l.holderToken > 0:
		s.lockReading = lockReading{}
		emit(model.Step{Text: "the read sees the hold"}, s)
	case l.intentOwner == 0 || s.lockReading.phase == readToldPending || c.answersRashly(s, l):
		if s.lockReading.wasToldHeld {
			s.stepViolation = "a read said \"not held\" though the holder had been told before"
		}
		s.lockReading = lockReading{}
		emit(model.Step{Text: "the read says \"not held\""}, s)
	case s.transactions[l.intentOwner-1].phase == phasePending:
		s.lockReading.phase = readToldPending
		emit(model.Step{Text: "the read asks home about {T}: pending", Transaction: l.intentOwner - 1}, s)
	}
}

// answersRashly reports whether a read that meets an intent is answered without a fresh
// status query.
func (c Config) answersRashly(s State, l participantLock) bool {
	return !c.keepsRule(ReadsSettle) || s.sentMessages.contains(protocolMessage{messageKind: messageStalePending, transaction: l.intentOwner - 1})
}
