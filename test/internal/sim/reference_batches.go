package sim

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// This file checks that an operation of a batch takes effect at most once, and that its results are true (R31). It
// knows nothing of the groups' records. It remembers the first outcome of every operation for the whole run, in
// whichever group that was, and compares all later outcomes, events and responses with it.

// operationID identifies an operation in all sends of its batch.
type operationID struct {
	lane     string
	sequence uint64
	position uint32
}

func idOfOperation(b *leasepb.Batch, op *leasepb.BatchOperation) operationID {
	return operationID{string(b.Lane), b.Sequence, op.Position}
}

func (id operationID) String() string {
	return fmt.Sprintf("operation %d of batch %d of lane %x", id.position, id.sequence, id.lane)
}

// decision is the first outcome of an operation.
type decision struct {
	outcome *leasepb.BatchOutcome
	group   consensus.GroupID
	acquire ownedLock // if the outcome is a grant
}

// ownedLock identifies an acquire of a batch, even if its client does not know the lane.
type ownedLock struct {
	owner string
	lock  lockName
}

func lockOf(op *leasepb.BatchOperation) lockName { return lockName{op.Namespace, op.Lock} }

// batchReference is the part of the reference model that follows batches.
type batchReference struct {
	decisions map[operationID]decision
	// sentAcquires has the acquires of all batches, as of their first send.
	sentAcquires map[ownedLock]history.Operation
	// newestSequences has the greatest sequence number of each lane that any entry had.
	newestSequences map[string]uint64
	// refusedByHolders has the refused acquires that met no queue, intent or lock-delay.
	refusedByHolders map[ownedLock]bool
	// releaseDelays has the lock-delay of each release that the current entry has carried out.
	releaseDelays map[grantKey]time.Duration
}

func newBatchReference() batchReference {
	return batchReference{
		decisions: make(map[operationID]decision), newestSequences: make(map[string]uint64),
		refusedByHolders: make(map[ownedLock]bool), releaseDelays: make(map[grantKey]time.Duration),
		sentAcquires: make(map[ownedLock]history.Operation),
	}
}

// blockedLocks returns the locks of a batch that can refuse an acquire whatever their holders are. b may be nil.
func blockedLocks(state *lease.State, b *leasepb.Batch) (blocked []lockName) {
	for _, op := range b.GetOperations() {
		if state.OwnsHash(lease.HashNamespace(op.Namespace)) && isBlocked(state.Lock(op.Namespace, op.Lock)) {
			blocked = append(blocked, lockOf(op))
		}
	}
	return blocked
}

func isBlocked(l *leasepb.LockView) bool { return l.InLockDelay || l.Reserved || l.QueueLength > 0 }

// checkBatchEntry checks the outcomes and the events of an entry that was just applied. b is nil if it has no batch.
func (w *referenceModel) checkBatchEntry(r *groupRecord, b *leasepb.Batch, o *lease.Outcome, blockedBefore []lockName) {
	s := w.sim
	clear(w.releaseDelays)
	if b == nil {
		return
	}
	s.eventCounts["entries with a batch"]++
	if o.Result.Code != leasepb.Code_OK {
		if o.Result.Code != leasepb.Code_WRONG_GROUP || len(o.Events) > 0 {
			s.reportViolation("group %d refuses a whole batch with %s: %s", r.id, o.Result.Code, o.Result.Detail)
		}
		return
	}
	if len(o.Result.Outcomes) != len(b.Operations) {
		s.reportViolation("R31: a batch of %d operations has %d outcomes", len(b.Operations), len(o.Result.Outcomes))
		return
	}
	w.newestSequences[string(b.Lane)] = max(w.newestSequences[string(b.Lane)], b.Sequence)
	blocked := append(blockedBefore, blockedLocks(r.fullState, b)...)
	var effects []batchEffect
	for i, op := range b.Operations {
		outcome := o.Result.Outcomes[i]
		if !w.checkOutcome(r, b, op, outcome, o.Events) {
			continue
		}
		switch grant := (grantKey{lockOf(op), lease.IDFromBytes(op.Lease), outcome.Token}); {
		case outcome.Code == leasepb.Code_OK && op.IsRelease:
			effects = append(effects, batchEffect{leasepb.EventType_EVENT_RELEASED, grant})
			w.releaseDelays[grant] = time.Duration(op.LockDelayMs) * time.Millisecond
		case outcome.Code == leasepb.Code_OK:
			effects = append(effects, batchEffect{leasepb.EventType_EVENT_ACQUIRED, grant})
		case outcome.Code == leasepb.Code_LOCK_HELD && !slices.Contains(blocked, lockOf(op)):
			w.refusedByHolders[ownedLock{b.NewLease.GetOwner(), lockOf(op)}] = true
		}
	}
	w.checkBatchEffects(b, effects, o.Events)
}

// checkOutcome compares an outcome with the first one of its operation, and reports whether it is the first one.
func (w *referenceModel) checkOutcome(
	r *groupRecord, b *leasepb.Batch, op *leasepb.BatchOperation, outcome *leasepb.BatchOutcome, events []lease.Event,
) (isFirst bool) {
	s, id := w.sim, idOfOperation(b, op)
	first, isDecided := w.decisions[id]
	isOwner := r.fullState.OwnsHash(lease.HashNamespace(op.Namespace))
	switch {
	case isOwner == (outcome.Code == leasepb.Code_WRONG_GROUP):
		s.reportViolation("R31, R1: %v gets %s from group %d (owner: %v)", id, outcome.Code, r.id, isOwner)
	case !isOwner:
		s.eventCounts["batched operations at the wrong group"]++
	case outcome.Code == leasepb.Code_STALE_SEQUENCE:
		s.eventCounts["stale copies"]++
		if isDecided && first.group != r.id {
			s.eventCounts["stale copies after a move"]++
		}
		if w.newestSequences[id.lane] == id.sequence {
			s.reportViolation("R31: %v is stale, but its lane has no later batch", id)
		}
	case outcome.Code == leasepb.Code_UNAVAILABLE && !isDecided:
		s.eventCounts["batched operations without room"]++
		if s.laneBudget() == 0 {
			s.reportViolation("R31: %v is unavailable, although the table of lanes has room", id)
		}
	case outcome.Code == leasepb.Code_IDEMPOTENCY_MISMATCH, outcome.Code == leasepb.Code_INVALID:
		s.reportViolation("R31: %v is well-formed, and gets %s: %s", id, outcome.Code, outcome.Detail)
	case outcome.Repeated != isDecided:
		s.reportViolation("R31: %v gets {%v} in group %d, after {%v} in group %d",
			id, outcome, r.id, first.outcome, first.group)
	case isDecided:
		w.checkReplay(r, id, op, outcome, events)
	case outcome.NodeRefusal != op.NodeRefusal || op.NodeRefusal != 0 && outcome.Code != leasepb.Code_REFUSED_BY_NODE:
		s.reportViolation("R31: %v has %s, and gets {%v}", id, op.NodeRefusal, outcome)
	default:
		// The state machine reuses the memory of an outcome.
		acquire := ownedLock{b.NewLease.GetOwner(), lockOf(op)}
		w.decisions[id] = decision{group: r.id, acquire: acquire, outcome: &leasepb.BatchOutcome{
			Code: outcome.Code, NodeRefusal: outcome.NodeRefusal,
			Lease: bytes.Clone(outcome.Lease), Token: outcome.Token,
			Slots: slices.Clone(outcome.Slots), Resources: slices.Clone(outcome.Resources),
		}}
		return true
	}
	return false
}

// checkReplay checks the outcome of an operation that was decided before. events are those of its entry.
func (w *referenceModel) checkReplay(
	r *groupRecord, id operationID, op *leasepb.BatchOperation, outcome *leasepb.BatchOutcome, events []lease.Event,
) {
	s, first := w.sim, w.decisions[id]
	s.eventCounts["replays"]++
	if first.group != r.id {
		s.eventCounts["replays after a move"]++
	}
	if op.NodeRefusal != first.outcome.NodeRefusal {
		s.eventCounts["replays that overrule a node"]++
	}
	want := first.outcome
	if holder := lease.IDFromBytes(want.Lease); want.Lease != nil {
		endsNow := slices.ContainsFunc(events, func(e lease.Event) bool { return e.Lease == holder })
		isHeld := w.isHeldUnderToken(lockOf(op), holder, want.Token) && hasLiveLease(r.fullState, holder)
		if !isHeld && (!endsNow || outcome.Code != leasepb.Code_OK) {
			s.eventCounts["replays of ended grants"]++
			want = &leasepb.BatchOutcome{Code: leasepb.Code_NOT_HOLDER}
		}
	}
	if !isSameOutcome(outcome, want) {
		s.reportViolation("R31: %v is replayed as {%v}, want {%v}", id, outcome, want)
	}
}

func isSameOutcome(a, b *leasepb.BatchOutcome) bool {
	return a.Code == b.Code && a.NodeRefusal == b.NodeRefusal && a.Token == b.Token && bytes.Equal(a.Lease, b.Lease) &&
		slices.Equal(a.Slots, b.Slots) && slices.Equal(a.Resources, b.Resources)
}

// batchEffect is the event of an operation that has succeeded.
type batchEffect struct {
	event leasepb.EventType
	grant grantKey
}

// checkBatchEffects requires that the operations that have succeeded in an entry, and no others, have their events, in
// order. A release can also cause grants to waiters, which have other owners. Such a grant updates the locks of its
// request that the lease holds already (R28), or leaves the queues of its other alternatives (R40).
func (w *referenceModel) checkBatchEffects(b *leasepb.Batch, want []batchEffect, events []lease.Event) {
	var got []batchEffect
	servedWaiters := make(map[lease.ID]bool)
	for _, e := range events {
		if e.Type == leasepb.EventType_EVENT_ACQUIRED && e.Owner != b.NewLease.GetOwner() {
			servedWaiters[e.Lease] = true
		}
	}
	for _, e := range events {
		isPartOfGrant := e.Type == leasepb.EventType_EVENT_ACQUIRED || e.Type == leasepb.EventType_EVENT_UPDATED ||
			e.Reason == reasonOtherLock
		if !isPartOfGrant || !servedWaiters[e.Lease] {
			got = append(got, batchEffect{e.Type, grantKey{lockName{e.Namespace, e.Lock}, e.Lease, e.Token}})
		}
	}
	if !slices.Equal(got, want) {
		w.sim.reportViolation("R31: a batch has the effects %v, but its outcomes say %v", got, want)
	}
}

// checkBatchResults compares the results of a send with the log. sent has the lane that the node has used, and
// receivedAt is when the request arrived.
func (w *referenceModel) checkBatchResults(sent *leasepb.Batch, results []lease.BatchResult, receivedAt time.Duration) {
	for i, op := range sent.Operations {
		id, outcome, kind := idOfOperation(sent, op), results[i].Outcome, outcomeOfBatchResult(results[i])
		if !isFinal(kind) {
			continue
		}
		first := w.decisions[id].outcome
		grant := grantKey{lockOf(op), lease.IDFromBytes(first.GetLease()), first.GetToken()}
		switch {
		case first == nil || outcome == nil:
			w.sim.reportViolation("R31: %v has the final result %s, which no group has decided", id, kind)
		case first.Lease != nil && outcome.Code == leasepb.Code_NOT_HOLDER: // checkReplay has seen the end of the grant
		case !isSameOutcome(outcome, first):
			w.sim.reportViolation("R31: %v has the final result {%v}, but its outcome was {%v}", id, outcome, first)
		case kind == history.OutcomeGranted:
			w.grantRecord(grant).isAnswered = true
			w.checkSameSlots(grant, toHistorySlots(outcome.Slots, outcome.Resources))
			w.notePromise(grant.lease, receivedAt, history.ReliableDuration(0, outcome.ExpiresInMs))
		}
	}
}
