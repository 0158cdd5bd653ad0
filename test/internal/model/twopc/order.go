package twopc

import (
	"slices"

	"lockd/test/internal/model"
)

// A QueueingModel has transactions that wait for locks of several participants (R17). A
// transaction walks: it waits for one lock after the other, and keeps the intents that it
// already has. Instead of waiting with intents, it may pivot: it removes its intents,
// waits for one lock alone, and then tries all others at once. If one of them is refused,
// it walks again.
//
// A new coordinator knows only the log. It continues a round under the same number, and
// learns of its intents one after the other, as the participants repeat their votes.
type QueueingModel struct {
	// Orders has the participants of each transaction in the order of its walk. R17
	// demands ascending order.
	Orders [][]uint8
	// MayPivot lets transactions pivot.
	MayPivot bool
	// PivotWaits makes a pivoting transaction wait for the other locks instead of trying
	// them.
	PivotWaits bool
	// LeaderChanges lets the coordinator of a transaction change at any time.
	LeaderChanges bool
	// ForgetsPivots leaves the kind of the round out of the log: a new coordinator
	// continues every round as a walk.
	ForgetsPivots bool
	// RestartsRounds makes a new coordinator begin a new walk, which is safe but loses
	// what the transaction has waited for.
	RestartsRounds bool
}

// WalkerStates is one state of a QueueingModel.
type WalkerStates [3]walkingTransaction

// walkingTransaction is the state of one transaction, with the participants that have an
// intent of it.
type walkingTransaction struct {
	lockedAt         numberSet
	walkMode         walkMode
	pivotParticipant uint8
	// unknownAt are the intents for which the current coordinator has no vote yet.
	unknownAt numberSet
	// hasLostIntents is set if a change of the coordinator has removed intents.
	hasLostIntents bool
}

type walkMode uint8

const (
	modeWalking walkMode = iota
	modePivoting
	modeDone
)

// Model returns the model. A state is bad if it is quiet and a transaction is not done, or if a
// transaction has lost its place.
func (q QueueingModel) Model() model.Model[WalkerStates] {
	check := func(w WalkerStates, quiet bool) string {
		for t := range q.Orders {
			if w[t].hasLostIntents {
				return "lost place"
			}
			if quiet && w[t].walkMode != modeDone {
				return "deadlock"
			}
		}
		return ""
	}
	return model.Model[WalkerStates]{NextSteps: q.nextSteps, CheckState: check}
}

func (q QueueingModel) nextSteps(w WalkerStates, emit func(model.Step, WalkerStates)) {
	for t := range uint8(len(q.Orders)) {
		switch w[t].walkMode {
		case modeWalking:
			q.walkSteps(w, t, emit)
		case modePivoting:
			q.pivotSteps(w, t, emit)
		}
		if q.LeaderChanges && w[t].walkMode != modeDone {
			q.changeLeader(w, t, emit)
		}
		if w[t].walkMode != modeDone && len(w[t].missingLocks(q.Orders[t])) == 0 {
			w := w
			w[t] = walkingTransaction{walkMode: modeDone}
			emit(model.Step{Text: "{T} has all its locks, and later releases them", Transaction: t}, w)
		}
	}
}

// changeLeader gives a transaction a coordinator without any votes.
func (q QueueingModel) changeLeader(w WalkerStates, t uint8, emit func(model.Step, WalkerStates)) {
	w[t].unknownAt = w[t].lockedAt
	switch {
	case q.RestartsRounds:
		w[t] = walkingTransaction{hasLostIntents: w[t].lockedAt != 0}
	case q.ForgetsPivots:
		w[t].walkMode, w[t].pivotParticipant = modeWalking, 0
	}
	emit(model.Step{Text: "{T} gets a new coordinator", Transaction: t, Chosen: true}, w)
}

// walkSteps makes an intent on the next lock in order if that lock is free. Otherwise the
// transaction may pivot; when it does so depends on time, so this is a chosen step.
func (q QueueingModel) walkSteps(w WalkerStates, t uint8, emit func(model.Step, WalkerStates)) {
	missing := w[t].missingLocks(q.Orders[t])
	if len(missing) == 0 {
		return
	}
	p := missing[0]
	if w.canVote(t, p) {
		w.takeLock(t, p, emit)
	} else if q.MayPivot && len(missing) < len(q.Orders[t]) {
		w[t] = walkingTransaction{walkMode: modePivoting, pivotParticipant: p}
		emit(model.Step{Text: "{T} gives up its intents and waits at {P} alone", Transaction: t, At: p, Chosen: true}, w)
	}
}

// pivotSteps waits for the lock of the pivot, and then tries the other locks in any
// order.
func (q QueueingModel) pivotSteps(w WalkerStates, t uint8, emit func(model.Step, WalkerStates)) {
	p := w[t].pivotParticipant
	if !w[t].hasVote(p) {
		if w.canVote(t, p) {
			w.takeLock(t, p, emit)
		}
		return
	}
	for _, p := range w[t].missingLocks(q.Orders[t]) {
		if w.canVote(t, p) {
			w.takeLock(t, p, emit)
		} else if !q.PivotWaits {
			to := w
			to[t] = walkingTransaction{}
			emit(model.Step{Text: "{T} is refused at {P}, gives up its intents and walks again", Transaction: t, At: p}, to)
		}
	}
}

// missingLocks returns the participants in order whose vote the coordinator does not have
// yet.
func (w walkingTransaction) missingLocks(order []uint8) []uint8 {
	return slices.DeleteFunc(slices.Clone(order), w.hasVote)
}

func (w walkingTransaction) hasVote(p uint8) bool {
	return w.lockedAt.contains(p) && !w.unknownAt.contains(p)
}

// canVote reports whether a participant can make an intent for a transaction, or has one.
func (w WalkerStates) canVote(t, p uint8) bool { return w[t].lockedAt.contains(p) || w.isLockFree(p) }

func (w WalkerStates) isLockFree(p uint8) bool {
	return !slices.ContainsFunc(w[:], func(other walkingTransaction) bool { return other.lockedAt.contains(p) })
}

func (w WalkerStates) takeLock(t, p uint8, emit func(model.Step, WalkerStates)) {
	w[t].lockedAt = w[t].lockedAt.withNumber(p)
	w[t].unknownAt &^= numberSet(0).withNumber(p)
	emit(model.Step{Text: "{T} has its turn at {P}: intent", Transaction: t, At: p}, w)
}

func (m walkMode) String() string { return [...]string{"walking", "pivoting", "done"}[m] }
