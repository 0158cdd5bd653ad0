package lease

import (
	"time"

	"lockd/lease/leasepb"
)

// A multi-lock that waits in several namespaces tries to reserve its locks in rounds: all at once, one namespace after
// the other in order of name (a walk), or first the namespace that has blocked it (the pivot). The home group's leader
// can change during a round. A new one that continued in another order could deadlock with another multi-lock, and one
// that began again would lose the place in the queue. So the transaction's record has the kind of its round, and its
// times (R17).

// Round describes the current round of a pending transaction, so that a new coordinator can continue it under the
// same number, and the transaction keeps its place in a queue (R17). The coordinator measures the durations.
//
// If Kind is ROUND_WALK or ROUND_PIVOT, every Prepare of this transaction number has followed that order.
// ROUND_AT_ONCE promises nothing.
type Round struct {
	Kind           leasepb.RoundKind
	PivotNamespace string
	// Age is a lower bound of the time for which the request has waited, in all rounds.
	Age time.Duration
	// Patience is for how long the round may still wait while it has intents.
	Patience time.Duration
}

// Message returns the round as a Decide carries it.
func (r Round) Message() *leasepb.Round {
	return &leasepb.Round{
		Kind: r.Kind, PivotNamespace: r.PivotNamespace,
		AgeMs: r.Age.Milliseconds(), PatienceMs: r.Patience.Milliseconds(),
	}
}

func roundOf(m *leasepb.Round) Round {
	return Round{
		Kind: m.GetKind(), PivotNamespace: m.GetPivotNamespace(),
		Age: roundDuration(m.GetAgeMs()), Patience: roundDuration(m.GetPatienceMs()),
	}
}

// roundDuration limits a duration to the longest wait, which no patience needs to exceed.
func roundDuration(millis int64) time.Duration {
	return milliseconds(min(max(millis, 0), maxDurationMillis))
}

func (r *Round) code(c *snapshotCodec) {
	ageMillis, patienceMillis := r.Age.Milliseconds(), r.Patience.Milliseconds()
	c.codeNumber(&r.Kind)
	c.codeSharedText(&r.PivotNamespace)
	c.codeNumber(&ageMillis)
	c.codeNumber(&patienceMillis)
	if c.isReading {
		r.Age, r.Patience = roundDuration(ageMillis), roundDuration(patienceMillis)
	}
}

// allowsRound reports whether a coordinator can run the round for this transaction.
func (t *transaction) allowsRound(r Round) bool {
	if r.Kind == leasepb.RoundKind_ROUND_PIVOT {
		return t.includesNamespace(r.PivotNamespace)
	}
	return (r.Kind == leasepb.RoundKind_ROUND_AT_ONCE || r.Kind == leasepb.RoundKind_ROUND_WALK) && r.PivotNamespace == ""
}

// defaultNextRound returns the round after a restart that the coordinator has not planned, such as that of a move.
func (t *transaction) defaultNextRound() Round {
	next := Round{Age: t.round.Age, Patience: t.round.Age}
	if t.mayWaitForLocks() {
		next.Kind = leasepb.RoundKind_ROUND_WALK
	}
	return next
}

// setRound sets the round of a record that is not stored yet.
func (s *State) setRound(t *transaction, r Round) {
	if !s.followsOldRule(oldNoRounds) {
		t.round = r
	}
}

// checkpointRounds stores the times of rounds that are still pending.
func (s *State) checkpointRounds(checkpoints []*leasepb.RoundCheckpoint) {
	for _, c := range checkpoints {
		t := s.transaction(TransactionIDOf(c.GetTransaction()))
		if t == nil || !t.isPending() {
			continue
		}
		updated, round := *t, t.round
		round.Age, round.Patience = roundDuration(c.AgeMs), roundDuration(c.PatienceMs)
		s.setRound(&updated, round)
		s.transactions.Set(&updated)
	}
}
