package moves

import "lockd/test/internal/model"

// openMove opens the next move, from the present owner to the other group.
func (c Config) openMove(s State, emit emitFunc) {
	n, busy := uint8(1), false
	for n <= c.MoveCount && s.moveRecord(n).phase != phaseUnopened {
		busy = busy || !s.moveRecord(n).isOver
		n++
	}
	if n > c.MoveCount {
		return
	}
	if !c.keepsRule(RememberedApart) {
		for at := range uint8(2) {
			to := s
			to.moveRecord(n).phase, to.moveRecord(n).isOver = phaseOtherRange, true
			to.groups[at].lastEndedMove = n
			emit(model.Step{Text: "move {n}, of another range of {G}, ends", At: at, Token: n, Chosen: true}, to)
		}
	}
	if busy && c.keepsRule(OneMoveAtATime) {
		return
	}
	m := s.moveRecord(n)
	m.phase, m.sourceGroup = phaseOpen, s.recordedOwner()
	emit(model.Step{Text: "the system group opens move {n} from {G}", At: m.sourceGroup, Token: n, Chosen: true}, s)
}

// driverSteps has the steps of the present driver for a move. The driver repeats each
// request until it is acknowledged. Here, a request and its response are one step;
// lateDeliveries has the requests without a response.
func (c Config) driverSteps(s State, n uint8, emit emitFunc) {
	switch m := *s.moveRecord(n); {
	case m.isOver:
	case m.phase == phaseOpen:
		c.driveOpen(s, n, m, emit)
	case m.phase == phaseCommitted:
		c.driveCommitted(s, n, m, emit)
	case m.phase == phaseCancelled:
		c.driveCancelled(s, n, m, emit)
	}
}

// driveOpen copies the content and commits the move, or cancels it at any time.
func (c Config) driveOpen(s State, n uint8, m moveRecord, emit emitFunc) {
	c.sendToGroup(s, n, messageFreeze, m.sourceGroup, true, emit)
	c.exportRange(s, n, emit)
	c.sendImports(s, n, true, emit)
	if m.knownToDriver&factStaged != 0 || m.knownToDriver&factExported != 0 && !c.keepsRule(CommitAfterStaged) {
		c.decideOutcome(s, n, phaseCommitted, model.Step{Text: "the system group commits move {n}"}, emit)
	}
	c.decideOutcome(s, n, phaseCancelled, cancelStep, emit)
	if !c.keepsRule(ActivateAfterCommit) && m.knownToDriver&factStaged != 0 {
		c.sendToGroup(s, n, messageActivate, m.targetGroup(), true, emit)
	}
	if !c.keepsRule(ThawAfterCancel) {
		to := s
		c.applyThaw(&to, m.sourceGroup, n)
		emit(model.Step{Text: string(messageThaw), At: m.sourceGroup, Token: n, Chosen: true}, to)
	}
}

// driveCommitted activates the range in the new group and purges it in the old one.
// Activate needs the size of the content. A new driver gets it from the old group, which
// keeps the content while the range is frozen.
func (c Config) driveCommitted(s State, n uint8, m moveRecord, emit emitFunc) {
	c.exportRange(s, n, emit)
	if s.groups[m.sourceGroup].lastEndedMove >= n && c.keepsRule(PurgeAfterActivate) {
		to := s
		to.moveRecord(n).knownToDriver |= factActivated | factEnded
		emit(model.Step{Text: "the driver learns from {G} that {n} has ended there", At: m.sourceGroup, Token: n}, to)
	}
	if m.knownToDriver&factExported != 0 {
		c.sendToGroup(s, n, messageActivate, m.targetGroup(), true, emit)
	}
	if m.knownToDriver&factActivated != 0 || !c.keepsRule(PurgeAfterActivate) {
		c.sendToGroup(s, n, messagePurge, m.sourceGroup, true, emit)
	}
	if m.knownToDriver&factActivated != 0 && (m.knownToDriver&factEnded != 0 || !c.keepsRule(OverAfterPurge)) {
		c.finishMove(s, n, emit)
	}
	if !c.keepsRule(OneOutcome) {
		c.decideOutcome(s, n, phaseCancelled, cancelStep, emit)
	}
}

// driveCancelled thaws the range in the old group and discards the staging area of the
// new one.
func (c Config) driveCancelled(s State, n uint8, m moveRecord, emit emitFunc) {
	c.sendToGroup(s, n, messageThaw, m.sourceGroup, true, emit)
	c.sendToGroup(s, n, messageDiscard, m.targetGroup(), true, emit)
	if m.knownToDriver&factEnded != 0 && (m.knownToDriver&factDiscarded != 0 || !c.keepsRule(OverAfterDiscard)) {
		c.finishMove(s, n, emit)
	}
	if !c.keepsRule(OneOutcome) && m.everTrue&factStaged != 0 {
		c.decideOutcome(s, n, phaseCommitted, lateCommitStep, emit)
	}
}

var (
	cancelStep     = model.Step{Text: "the system group cancels move {n}", Chosen: true}
	lateCommitStep = model.Step{Text: "the system group commits move {n}, as an earlier driver proposed", Chosen: true}
)

// decideOutcome stores the outcome in the record of the move.
func (c Config) decideOutcome(s State, n uint8, p movePhase, step model.Step, emit emitFunc) {
	m := s.moveRecord(n)
	m.phase = p
	if p == phaseCommitted {
		m.everTrue |= factCommitted
	} else {
		m.everTrue |= factCancelled
	}
	step.Token = n
	emit(step, s)
}

// finishMove marks a move as over.
func (c Config) finishMove(s State, n uint8, emit emitFunc) {
	m := s.moveRecord(n)
	m.isOver, m.knownToDriver = true, 0
	emit(model.Step{Text: "the system group notes that move {n} is over", Token: n}, s)
}

// exportRange copies the content of the frozen range, which also tells its size.
func (c Config) exportRange(s State, n uint8, emit emitFunc) {
	m := s.moveRecord(n)
	from := s.groups[m.sourceGroup]
	if from.status != rangeFrozen || from.frozenBy != n {
		return
	}
	m.exportedContent = from.liveContent
	m.exportedContent.tokenCounter = from.tokenCounter
	if m.exportedContent.lease.phase == leaseEnding && !c.keepsRule(EndingMoves) {
		m.exportedContent.lease.phase = leaseGone
	}
	if !c.keepsRule(RecordsMove) && m.exportedContent.lease.transaction != transactionUnborn {
		m.exportedContent.lease.transaction = transactionFinished
	}
	m.knownToDriver |= factExported
	m.everTrue |= factExported
	emit(model.Step{Text: "{G} exports the range for {n}", At: m.sourceGroup, Token: n}, s)
}

// lateDeliveries applies messages of an earlier driver, or of this one if the response is
// lost.
func (c Config) lateDeliveries(s State, n uint8, emit emitFunc) {
	m := *s.moveRecord(n)
	c.sendToGroup(s, n, messageFreeze, m.sourceGroup, false, emit)
	c.sendImports(s, n, false, emit)
	if m.everTrue&factCommitted != 0 {
		c.sendToGroup(s, n, messageActivate, m.targetGroup(), false, emit)
		if m.everTrue&factActivated != 0 {
			c.sendToGroup(s, n, messagePurge, m.sourceGroup, false, emit)
		}
	}
	if m.everTrue&factCancelled != 0 {
		c.sendToGroup(s, n, messageThaw, m.sourceGroup, false, emit)
		c.sendToGroup(s, n, messageDiscard, m.targetGroup(), false, emit)
	}
}

// messageKind is the kind of a message from the driver to a group, as the text of its step.
type messageKind string

const (
	messageFreeze   messageKind = "{G} applies Freeze({n})"
	messageActivate messageKind = "{G} applies Activate({n})"
	messagePurge    messageKind = "{G} applies Purge({n})"
	messageThaw     messageKind = "{G} applies Thaw({n})"
	messageDiscard  messageKind = "{G} applies Discard({n})"
)

// sendToGroup lets a group apply a message. Only a message of the present driver is
// acknowledged to it.
func (c Config) sendToGroup(s State, n uint8, k messageKind, at uint8, present bool, emit emitFunc) {
	m, step := s.moveRecord(n), model.Step{Text: string(k), At: at, Token: n, Chosen: !present}
	var acked moveFacts
	switch g := &s.groups[at]; k {
	case messageFreeze:
		c.applyFreeze(&s, at, n)
	case messageActivate:
		if c.applyActivate(&s, at, n) {
			acked = factActivated
		}
	case messagePurge:
		if c.applyPurge(g, n) {
			acked = factEnded
		}
	case messageThaw:
		if c.applyThaw(&s, at, n) {
			acked = factEnded
		}
	case messageDiscard:
		c.applyDiscard(g, n)
		acked = factDiscarded
	}
	m.everTrue |= acked & factActivated
	if present {
		m.knownToDriver |= acked
	} else {
		step.Text += ", and the driver does not learn of it"
	}
	emit(step, s)
}

// sendImports lets the new group apply each possible chunk.
func (c Config) sendImports(s State, n uint8, present bool, emit emitFunc) {
	if m := s.moveRecord(n); m.everTrue&factExported == 0 || present && m.knownToDriver&factExported == 0 {
		return
	}
	for _, chunk := range c.possibleChunks() {
		to := s
		m := to.moveRecord(n)
		step := model.Step{At: m.targetGroup(), Token: n, Chosen: !present}
		step.Text = [...]string{firstHalf: "{G} applies Import({n}, first of two chunks)",
			secondHalf: "{G} applies Import({n}, second of two chunks)", bothHalves: "{G} applies Import({n}, all)"}[chunk]
		complete := c.importChunk(&to.groups[m.targetGroup()], n, chunk, m.exportedContent)
		if complete {
			m.everTrue |= factStaged
		}
		if present && complete {
			m.knownToDriver |= factStaged
		} else if !present {
			step.Text += ", and the driver does not learn of it"
		}
		emit(step, to)
	}
}

// The content of a chunk, as one bit for each half of the range.
const (
	firstHalf  uint8 = 1
	secondHalf uint8 = 2
	bothHalves uint8 = firstHalf | secondHalf
)

// possibleChunks returns the chunks into which an export may be divided.
func (c Config) possibleChunks() []uint8 {
	switch {
	case !c.UsesTwoChunks:
		return []uint8{bothHalves}
	case c.keepsRule(ChunksFixed):
		return []uint8{firstHalf, secondHalf}
	}
	return []uint8{firstHalf, secondHalf, bothHalves}
}
