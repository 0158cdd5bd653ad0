package history

import (
	"slices"
	"time"
)

// rankRetention is how long a lock remembers its greatest rank.
const rankRetention = 24 * time.Hour

// wasOutranked reports whether an acquire was told that the lock has a greater rank.
func (o *Operation) wasOutranked() bool {
	return o.Outcome == OutcomeSuperseded && o.Rank != 0 && o.Answer.Successor.Rank > o.Rank
}

// acceptance is the proof that a lock has accepted a rank between two times.
type acceptance struct {
	rank     int64
	from, to int64
	token    int64 // if it was granted
	proof    Operation
}

// checkRanks checks that no smaller rank is granted after a greater one was accepted, unless the rank may have been
// cleared or a day may have passed, and that only a rank that may have been accepted supersedes others (R41).
func (f *lockHistory) checkRanks() error {
	accepted, err := f.findAcceptances()
	if err != nil {
		return err
	}
	for _, op := range f.lockOperations {
		if op.Kind != KindAcquire || op.Rank == 0 || op.Outcome != OutcomeGranted {
			continue
		}
		f.covered["grants with a rank"]++
		for _, greater := range accepted {
			isLater := f.earliestCall(op) > greater.to || greater.token != 0 && op.Token > greater.token
			if greater.rank > op.Rank && isLater && !f.mayForgetRank(greater.from, op.ReturnedAt) {
				return f.newViolation("R41", "a smaller rank is granted after a greater one", greater.proof, op)
			}
		}
	}
	return nil
}

// findAcceptances returns the ranks that were granted, or have superseded a request.
func (f *lockHistory) findAcceptances() (accepted []acceptance, err error) {
	sends := map[string][]Operation{} // by owner
	for _, op := range f.lockOperations {
		if op.Kind == KindAcquire && op.Rank != 0 {
			sends[op.Owner] = append(sends[op.Owner], op)
		}
	}
	for _, op := range f.lockOperations {
		switch by := op.Answer.Successor; {
		case op.Kind != KindAcquire:
		case op.Outcome == OutcomeGranted && op.Rank != 0:
			accepted = append(accepted, acceptance{op.Rank, f.earliestCall(op), op.ReturnedAt, op.Token, op})
		case op.Outcome == OutcomeSuperseded && by.Rank != 0:
			i := slices.IndexFunc(sends[by.Owner], func(send Operation) bool {
				isRefusedTry := !send.MayWait && (send.Outcome == OutcomeRefused || send.Outcome == OutcomeBlocked)
				return send.Rank == by.Rank && send.CalledAt <= op.ReturnedAt && !isRefusedTry
			})
			if i < 0 {
				return nil, f.newViolation("R41", "a rank that was never accepted supersedes a request", op)
			}
			if by.Rank < op.Rank && !f.mayForgetRank(f.earliestCall(op), op.ReturnedAt) {
				return nil, f.newViolation("R41", "a smaller rank supersedes a greater one", op)
			}
			accepted = append(accepted, acceptance{by.Rank, f.earliestCall(sends[by.Owner][i]), op.ReturnedAt, 0, op})
		}
	}
	return accepted, nil
}

// mayForgetRank reports whether the lock may have forgotten a rank between two times.
func (f *lockHistory) mayForgetRank(from, to int64) bool {
	return time.Duration(to-from) >= rankRetention || slices.ContainsFunc(f.lockOperations, func(op Operation) bool {
		isInTime := op.Outcome == OutcomeUnknown || op.Outcome == OutcomeDone && op.ReturnedAt >= from
		return op.Kind == KindClearRank && op.CalledAt <= to && isInTime
	})
}
