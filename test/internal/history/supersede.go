package history

import "slices"

// checkSuperseded checks the acquires of a lock that were told that they were superseded (R33). That the successor
// takes their place is not checked, because a history does not show the queue.
func (f *lockHistory) checkSuperseded() error {
	sends := map[string][]Operation{} // of the superseding requests, by owner
	for _, op := range f.lockOperations {
		if op.Kind == KindAcquire && op.Supersedes {
			sends[op.Owner] = append(sends[op.Owner], op)
		}
	}
	superseded := map[string]Operation{} // by owner
	for _, op := range f.lockOperations {
		if op.Kind != KindAcquire || op.Outcome != OutcomeSuperseded {
			continue
		}
		if op.wasOutranked() {
			continue // its successor may have ended long ago, and its key need not remember it: see checkRanks
		}
		f.covered["superseded acquires"]++
		if err := f.checkSuccessor(op, sends[op.Answer.Successor.Owner]); err != nil {
			return err
		}
		if err := f.checkRetriesOfSuperseded(op, sends[op.Owner]); err != nil {
			return err
		}
		// No cycle has been found so far, so this walk ends.
		superseded[op.Owner] = op
		chain := []Operation{op}
		for next, ok := op, true; ok; next, ok = superseded[next.Answer.Successor.Owner] {
			if next.Owner != op.Owner {
				chain = append(chain, next)
			}
			if next.Answer.Successor.Owner == op.Owner {
				return f.newViolation("R33", "a request has superseded its successor", chain...)
			}
		}
	}
	return nil
}

// checkSuccessor checks that a superseding request can have arrived while op waited. sends are those of that request.
func (f *lockHistory) checkSuccessor(op Operation, sends []Operation) error {
	if !op.Supersedes {
		return f.newViolation("R33", "an acquire without supersede was superseded", op)
	}
	// A send with OutcomeNotDone counts too: it may have waited until its node cancelled it.
	mayHaveMet := func(send Operation) bool {
		isOpen := send.Outcome == OutcomeUnknown || send.ReturnedAt >= f.earliestCall(op)
		isOfLease := send.IsOneShot || send.Lease == op.Answer.Successor.Lease
		return isOpen && isOfLease && send.CalledAt <= op.ReturnedAt
	}
	if !slices.ContainsFunc(sends, mayHaveMet) {
		const description = "the successor of an acquire is no superseding request that arrived during its wait"
		return f.newViolation("R33", description, append([]Operation{op}, sends...)...)
	}
	return nil
}

// checkRetriesOfSuperseded checks that a superseded request stays superseded, by the same successor.
func (f *lockHistory) checkRetriesOfSuperseded(op Operation, sends []Operation) error {
	for _, retry := range sends {
		if retry.CalledAt <= op.ReturnedAt {
			continue
		}
		f.covered["retries of superseded acquires"]++
		switch retry.Outcome {
		case OutcomeSuperseded:
			if retry.Answer.Successor != op.Answer.Successor {
				return f.newViolation("R33", "one request has two successors", op, retry)
			}
		case OutcomeGranted, OutcomeRefused, OutcomeBlocked:
			return f.newViolation("R33", "the retry of a superseded request was carried out", op, retry)
		}
	}
	return nil
}
