package history

import (
	"cmp"
	"slices"
)

// holdEnd is the end of a hold, in [earliestAt, latestAt].
type holdEnd struct {
	earliestAt, latestAt int64
	explainedBy          []Operation // operations that may have ended the hold, or that show its end
}

// findHoldEnd finds the time range in which a hold may have ended.
func (f *lockHistory) findHoldEnd(g *knownGrant) error {
	var done, may []Operation
	seen := holdEnd{latestAt: NeverReturned}
	for _, op := range f.lockOperations {
		endsHold := op.EventType == EventReleased || op.EventType == EventExpired || op.EventType == EventForced
		if op.Kind == KindEvent && op.Token == g.token && endsHold && op.ReturnedAt < seen.latestAt {
			seen = holdEnd{latestAt: op.ReturnedAt, explainedBy: []Operation{op}}
		}
		switch f.endsHold(&op, g) {
		case didHappen:
			done = append(done, op)
		case mayHaveHappened:
			may = append(may, op)
		}
	}
	if len(done) > 0 {
		// Only one operation can end a hold. Retries with the same idempotency key count
		// as one operation.
		g.holdEnd = &holdEnd{earliestAt: f.earliestCall(done[0]), latestAt: done[0].ReturnedAt, explainedBy: done[:1]}
		for _, op := range done[1:] {
			if op.IdempotencyKey == "" || keyedRequestOf(op) != keyedRequestOf(done[0]) {
				return f.newViolation("S6", "one grant was released twice", done...)
			}
			g.holdEnd.latestAt = min(g.holdEnd.latestAt, op.ReturnedAt)
		}
		return f.checkHoldEnd(g)
	}
	g.holdEnd = &holdEnd{earliestAt: NeverReturned, latestAt: seen.latestAt, explainedBy: seen.explainedBy}
	expired := len(seen.explainedBy) > 0 && seen.explainedBy[0].EventType == EventExpired
	if !expired {
		for _, op := range may {
			g.holdEnd.earliestAt = min(g.holdEnd.earliestAt, f.earliestCall(op))
			g.holdEnd.explainedBy = append(g.holdEnd.explainedBy, op)
		}
	}
	if len(seen.explainedBy) == 0 || expired {
		g.holdEnd.earliestAt = min(g.holdEnd.earliestAt, f.earliestExpiryOf(g))
	}
	return f.checkHoldEnd(g)
}

// certainty tells how certain it is that an operation ended a hold.
type certainty int

const (
	didNotHappen certainty = iota
	mayHaveHappened
	didHappen
)

// endsHold reports whether op ended the hold of g.
func (f *lockHistory) endsHold(op *Operation, g *knownGrant) certainty {
	isSameLock := op.Namespace == f.namespace && op.Lock == f.lock
	names := func(e HoldRef) bool { return e == HoldRef{f.namespace, f.lock, g.token} }
	isSameLease := op.Lease != "" && op.Lease == g.lease
	switch op.Kind {
	case KindRelease:
		switch {
		case !isSameLock || !isSameLease:
		case op.Outcome == OutcomeReleased && op.Token == g.token:
			return didHappen
		case op.Outcome == OutcomeUnknown && (op.Token == 0 || op.Token == g.token):
			return mayHaveHappened
		case op.IsBatched: // its refusal holds for all sends
		case (op.Outcome == OutcomeNotHolder || op.Outcome == OutcomeLeaseGone) && op.Token == g.token:
			// A node that missed the leader's answer repeats the request to the next
			// leader. So the first attempt may have ended the hold.
			return mayHaveHappened
		}
	case KindForceRelease:
		switch {
		case !isSameLock:
		case op.Outcome == OutcomeDone && slices.ContainsFunc(op.Answer.EndedHolds, names):
			return didHappen
		case op.Outcome == OutcomeUnknown && (op.Token == 0 || op.Token == g.token),
			op.Outcome == OutcomeNotHolder && op.Token == g.token:
			return mayHaveHappened
		}
	case KindRevoke:
		switch {
		case !isSameLease:
		case op.Outcome == OutcomeDone && slices.ContainsFunc(op.Answer.EndedHolds, names) && f.leaseLifetime(g.lease).homeNamespace == f.namespace:
			return didHappen
		case op.Outcome == OutcomeDone, op.Outcome == OutcomeUnknown, op.Outcome == OutcomeLeaseGone:
			// The groups of other namespaces learn of the end later.
			return mayHaveHappened
		}
	case KindWithdraw:
		if isSameLock && op.Outcome != OutcomeNotDone && f.mayTakeBack(*op, g) {
			return mayHaveHappened
		}
	case KindAcquire:
		if !isSameLock || op.IsBatched || op.IdempotencyKey != "" && g.isAnswered() {
			break
		}
		if (op.IsOneShot || op.Outcome != OutcomeGranted || !g.isAnswered()) && endedBeforeAnswer(op, g) {
			return mayHaveHappened
		}
		// If a grant cannot be delivered to its client, the leader releases it.
		isUndelivered := op.Outcome == OutcomeUnknown && !g.isAnswered()
		if isUndelivered && f.mayHaveRequested(op, g) && f.earliestCall(*op) <= g.latestAt {
			return mayHaveHappened
		}
	}
	return didNotHappen
}

// mayTakeBack reports whether a withdrawal may end a grant: its acquire may have got the grant, and no acquire that is
// not withdrawn has (R30).
func (f *lockHistory) mayTakeBack(withdrawal Operation, g *knownGrant) bool {
	reliesOnGrant := func(acquire Operation) bool {
		return g.isAnswerOf(acquire) && !slices.ContainsFunc(f.lockOperations, acquire.isWithdrawnBy)
	}
	isWithdrawn := func(acquire Operation) bool { return acquire.isWithdrawnBy(withdrawal) }
	return slices.ContainsFunc(g.possibleAcquires, isWithdrawn) && !slices.ContainsFunc(g.possibleAcquires, reliesOnGrant)
}

func (o Operation) isWithdrawnBy(other Operation) bool {
	return other.Kind == KindWithdraw && other.Client == o.Client && other.IdempotencyKey == o.IdempotencyKey
}

// endByWithdrawal limits the end of a hold to the first acknowledged withdrawal of its acquire. It does so only for a
// one-shot lease, of which no other request can rely on the hold.
func (f *lockHistory) endByWithdrawal(g *knownGrant) {
	for _, op := range f.lockOperations {
		if op.Kind != KindWithdraw || op.Outcome != OutcomeDone || !op.IsOneShot || op.ReturnedAt >= g.holdEnd.latestAt {
			continue
		}
		isOther := func(acquire Operation) bool { return !acquire.isWithdrawnBy(op) }
		if !slices.ContainsFunc(g.possibleAcquires, isOther) {
			g.holdEnd.latestAt = op.ReturnedAt
			g.holdEnd.explainedBy = append(g.holdEnd.explainedBy, op)
		}
	}
}

// earliestExpiryOf returns the earliest time at which the expiry of its lease may end the
// hold.
func (f *lockHistory) earliestExpiryOf(g *knownGrant) int64 {
	at := f.leaseLifetime(g.lease).earliestExpiry
	if at != NeverReturned {
		return at
	}
	// No answer contains a TTL. The lease may have been created by an acquire with a lost
	// answer.
	for _, c := range g.possibleAcquires {
		switch {
		case !c.IsOneShot:
		case !c.IsBatched && endedBeforeAnswer(&c, g):
			at = min(at, c.CalledAt) // the TTL in its answer may include the wait for another grant
		case (c.IsBatched || c.Outcome == OutcomeUnknown) && c.TTL > 0:
			at = min(at, f.earliestCall(c)+int64(c.TTL))
		}
	}
	return at
}

// checkHoldEnd finds a hold that has ended before any operation could end it.
func (f *lockHistory) checkHoldEnd(g *knownGrant) error {
	// If the client repeated a request that was not carried out, the last answer counts.
	last := slices.MaxFunc(g.possibleAcquires, func(a, b Operation) int { return cmp.Compare(a.ReturnedAt, b.ReturnedAt) })
	if endedBeforeAnswer(&last, g) && !f.endedElsewhere(&last) && last.ReturnedAt < g.holdEnd.latestAt {
		g.holdEnd.latestAt = last.ReturnedAt
		g.holdEnd.explainedBy = append(g.holdEnd.explainedBy, last)
	}
	f.endByWithdrawal(g)
	switch {
	case g.holdEnd.earliestAt == NeverReturned && g.holdEnd.latestAt == NeverReturned:
		g.holdEnd = nil
	case max(g.holdEnd.earliestAt, g.earliestAt) > g.holdEnd.latestAt:
		shown := append([]Operation{g.firstSighting()}, f.leaseLifetime(g.lease).renewals()...)
		return f.newViolation("S3", "a grant ended before any operation could end it", append(shown, g.holdEnd.explainedBy...)...)
	}
	return nil
}
