package history

import (
	"slices"

	"github.com/anishathalye/porcupine"
)

// buildSearch converts the facts about a lock to steps of the model.
func (f *lockHistory) buildSearch() {
	previous := int64(0)
	for _, g := range f.grants {
		f.addGrantSteps(g, previous)
		previous = g.token
	}
	forced := map[keyedRequest]bool{}
	for _, op := range f.lockOperations {
		if op.Kind == KindList && op.Outcome == OutcomeDone {
			f.covered["lists"]++
			f.addStep(readStep(holdersInList(op, f.lock), 0), op.CalledAt, op.ReturnedAt, op)
		}
		if op.Namespace != f.namespace || op.Lock != f.lock {
			continue
		}
		switch {
		case op.Kind == KindForceRelease && op.Outcome == OutcomeDone:
			if op.IdempotencyKey == "" || !forced[keyedRequestOf(op)] {
				forced[keyedRequestOf(op)] = true
				f.addForceRelease(op)
			}
		case op.Outcome == OutcomeNotHolder && (op.Kind == KindRelease || op.Kind == KindForceRelease):
			f.covered["denials"]++
			f.addStep(leaseHoldsNothing(op.Lease, op.Token), op.CalledAt, op.ReturnedAt, op)
		case op.Outcome == OutcomeLeaseGone && op.Answer.IsInParts:
			// The lease has ended, and a later entry releases this lock.
		case op.Outcome == OutcomeLeaseGone && f.leaseLifetime(op.Lease).homeNamespace == f.namespace:
			// Outside of its home namespace, a lease can have holds for a while after its end.
			f.covered["denials"]++
			f.addStep(leaseHoldsNothing(op.Lease, 0), op.CalledAt, op.ReturnedAt, op)
		case op.Kind == KindRead && op.Outcome == OutcomeDone && !op.IsStale:
			f.covered["reads"]++
			f.addStep(readStep(op.Answer.Holders, op.Answer.LastToken), op.CalledAt, op.ReturnedAt, op)
		case op.Kind == KindVerify && op.Outcome == OutcomeDone:
			f.covered["reads"]++
			f.addVerify(op)
		case op.Kind == KindAcquire && op.Outcome == OutcomeRefused && !op.MayWait && !f.mayMeetOwnTransaction(op):
			f.covered["refusals"]++
			f.addStep(refusalStep(op.Lease, requestedModeOf(op)), op.CalledAt, op.ReturnedAt, op)
		}
	}
}

// mayMeetOwnTransaction reports whether a transaction of the same lease for the same lock may have been pending during
// an acquire. The acquire is then refused even if the lock is free (R29).
func (f *lockHistory) mayMeetOwnTransaction(acquire Operation) bool {
	ofLease := f.leaseLifetime(acquire.Lease).operations
	return slices.ContainsFunc(ofLease, func(other Operation) bool {
		if other.Kind != KindAcquire || other.Namespace != f.namespace || other.Lock != f.lock || !other.MayWait {
			return false
		}
		overlaps := other.CalledAt <= acquire.ReturnedAt &&
			(other.Outcome == OutcomeUnknown || other.ReturnedAt >= acquire.CalledAt)
		return overlaps && slices.ContainsFunc(ofLease, func(part Operation) bool {
			isSameRequest := part.Kind == KindAcquire && part.Client == other.Client && part.CalledAt == other.CalledAt
			return isSameRequest && part.Namespace != other.Namespace
		})
	})
}

func (f *lockHistory) addStep(st modelStep, call, ret int64, ops ...Operation) {
	f.modelSteps = append(f.modelSteps, porcupine.Operation{
		ClientId: ops[0].Client, Input: st, Call: call, Return: ret, Metadata: ops,
	})
}

func (f *lockHistory) addGrantSteps(g *knownGrant, previous int64) {
	f.covered["grants"]++
	hold := modelHold{g.token, g.lease, g.requestedMode, g.slots, g.pool}
	f.addStep(grantStep(hold, previous), g.earliestAt, g.latestAt, g.possibleAcquires...)
	for _, c := range g.possibleAcquires {
		if len(g.possibleAcquires) > 1 && g.isAnswerOf(c) { // one acquire made the grant, the others only returned its token
			f.addStep(holdExists(g.token), c.CalledAt, c.ReturnedAt, c)
		}
	}
	if !slices.ContainsFunc(g.possibleAcquires, func(c Operation) bool { return c.Token == g.token }) {
		f.covered["lost grants"]++
	}
	if g.holdEnd == nil {
		return
	}
	f.covered["ends"]++
	ops := g.holdEnd.explainedBy
	if len(ops) > 0 && ops[0].Kind == KindForceRelease && !ops[0].Answer.IsInParts && f.endsHold(&ops[0], g) == didHappen {
		return // addForceRelease adds one step for all ended holds
	}
	if len(ops) == 0 { // the lease expired
		ops = g.possibleAcquires
	}
	f.addStep(endStep([]int64{g.token}, false), g.holdEnd.earliestAt, g.holdEnd.latestAt, ops...)
}

func (f *lockHistory) addForceRelease(op Operation) {
	var tokens []int64
	ret := op.ReturnedAt
	for _, ended := range op.Answer.EndedHolds {
		tokens = append(tokens, ended.Token)
		if g := f.grantsByToken[ended.Token]; g != nil && g.holdEnd != nil {
			ret = min(ret, g.holdEnd.latestAt)
		}
	}
	if !op.Answer.IsInParts {
		f.addStep(endStep(tokens, op.Token == 0), f.earliestCall(op), ret, op)
	}
}

func (f *lockHistory) addVerify(op Operation) {
	switch {
	case op.Answer.IsValid && f.grantsByToken[op.Token] != nil:
		f.addStep(holdExists(op.Token), op.CalledAt, op.ReturnedAt, op)
	case !op.Answer.IsValid && op.Token != 0:
		f.addStep(leaseHoldsNothing("", op.Token), op.CalledAt, op.ReturnedAt, op)
	}
}
