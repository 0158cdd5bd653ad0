package routing

import (
	"cmp"
	"slices"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/internal/overload"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// A group gets its operations of a batch in one log entry, but they need not end together: one is granted, while the
// namespace of the next is moving. And if the response is lost, any of them may have been applied. So each operation is
// judged on its own, and only those that have no final result are sent again (R31).

// batchPart is the job of the operations of a Batch that belong to one group. Each send is one entry with all that are
// undecided. The group remembers their outcomes under the lane, so the job sends them until they are decided (R31).
//
// Each operation follows the rows of retryTable for a client's command. The undecided ones have been in the same
// sends, and so share one state.
type batchPart struct {
	batch   *Batch
	group   consensus.GroupID
	ring    *ring.Ring // by which all pending operations belong to group
	pending []int      // indexes in the batch, ascending
	state   state
	// isForFullNamespaces is set if the namespaces of all operations are full. Otherwise none is.
	isForFullNamespaces bool
	// hasEndedInDoubt is set if an operation has its result, although an earlier send of it may still arrive.
	hasEndedInDoubt bool
}

var _ divisibleJob = (*batchPart)(nil)

// hasMoved implements divisibleJob.
func (p *batchPart) hasMoved() bool {
	current := p.batch.requests.Topology().Ring
	if current == p.ring {
		return false
	}
	p.ring = current
	return slices.ContainsFunc(p.pending, func(i int) bool {
		return current.GroupForHash(lease.HashNamespace(p.batch.batch.Operations[i].Namespace)) != p.group
	})
}

// buildRequest implements job.
func (p *batchPart) buildRequest(time.Duration, Target) ReplicaRequest {
	whole := p.batch.batch
	entry := &leasepb.Batch{
		Lane: whole.Lane, Sequence: whole.Sequence, BodyHash: whole.BodyHash, NewLease: whole.NewLease,
		Operations: make([]*leasepb.BatchOperation, len(p.pending)),
	}
	for at, i := range p.pending {
		entry.Operations[at] = whole.Operations[i]
	}
	p.chooseLeases(entry.Operations)
	cmd := &leasepb.Command{Format: p.batch.format, AtUnixMs: p.batch.atUnixMs, Op: &leasepb.Command_Batch{Batch: entry}}
	p.batch.requests.AddQuotas(cmd)
	if p.isForFullNamespaces {
		forbidGrowth(cmd)
	}
	return ReplicaRequest{Command: shardpb.MustMarshal(cmd)}
}

// chooseLeases gives each acquire a new lease id, so that no lease returns after its end, however late a send arrives.
func (p *batchPart) chooseLeases(operations []*leasepb.BatchOperation) {
	const idBytes, randomBytes = len(lease.ID{}), 12
	var ids []byte
	for at, op := range operations {
		if op.IsRelease {
			continue
		}
		if ids == nil { // one allocation and one read for all
			ids = make([]byte, (len(operations)-at)*idBytes)
			MustReadRandom(p.batch.requests.RandomSource, ids)
		}
		id := lease.NewID(op.Namespace, [randomBytes]byte(ids))
		op.Lease, ids = ids[:idBytes:idBytes], ids[idBytes:]
		copy(op.Lease, id[:])
	}
}

// handleResponse implements job. It looks up each pending operation in retryTable, stores the results of those that
// have ended, and keeps the others for the next send.
func (p *batchPart) handleResponse(now time.Duration, s *leaderSearch, r response) bool {
	var outcomes []*leasepb.BatchOutcome
	if r.kind == result {
		if outcomes = p.outcomesIn(r); outcomes == nil {
			r = r.as(unexpected, ErrUnexpectedResponse)
		}
	}
	// The search must note a response once, and not once for each operation.
	var taken [responseKinds]transition
	undecided, next := p.pending[:0], finished
	for at, i := range p.pending {
		own := r
		var outcome *leasepb.BatchOutcome
		if outcomes != nil {
			outcome = outcomes[at]
			own = p.classifyOutcome(r, p.batch.batch.Operations[i], outcome)
		}
		t := &taken[own.kind]
		if t.action == 0 {
			t.next = p.state
			t.action = t.next.advance(now, s, own)
		}
		if t.next == sending || t.next == inDoubt {
			undecided, next = append(undecided, i), t.next
		} else {
			p.decide(i, t.action, own, outcome)
		}
	}
	p.pending, p.state = undecided, next
	return len(p.pending) == 0
}

// outcomesIn returns the outcome of each pending operation, or nil if the response is not the result of their entry.
func (p *batchPart) outcomesIn(r response) []*leasepb.BatchOutcome {
	applied, ok := r.message.(*leasepb.Result)
	switch {
	case !ok:
		return nil
	case applied.Code != leasepb.Code_OK: // the group has refused the whole entry
		return slices.Repeat([]*leasepb.BatchOutcome{{Code: applied.Code, Detail: applied.Detail}}, len(p.pending))
	case len(applied.Outcomes) != len(p.pending):
		return nil
	}
	return applied.Outcomes
}

// classifyOutcome returns what the result r of an entry is for one of its operations.
func (p *batchPart) classifyOutcome(r response, op *leasepb.BatchOperation, outcome *leasepb.BatchOutcome) response {
	switch outcome.Code {
	case leasepb.Code_WRONG_GROUP:
		return r.as(wrongGroup, lease.ErrWrongGroup)
	case leasepb.Code_UNAVAILABLE: // it is not recorded, so an earlier send that arrives later can still be applied
		reason := cmp.Or(outcome.Detail, "the group has no room for the outcomes of another batch")
		isShed := outcome.Detail == overload.ShedDetail
		return r.as(overloaded, &api.UnavailableError{RetryAfter: time.Second, Reason: reason, Overloaded: isShed})
	case leasepb.Code_STALE_SEQUENCE, leasepb.Code_IDEMPOTENCY_MISMATCH: // the record is that of another batch
		return r.as(ambiguous, nil)
	case leasepb.Code_NOT_HOLDER:
		// A client with a lane is told that its grant has ended; other clients have never learned of it.
		if !op.IsRelease && p.batch.ownLane != nil {
			return r.as(ambiguous, nil)
		}
	}
	return r
}

// decide stores the result of an operation, for an action that ends it.
func (p *batchPart) decide(index int, a action, r response, outcome *leasepb.BatchOutcome) {
	if a == cancelAcquire {
		a = failUnknown // a batch has no Cancel: nothing of it waits
	}
	p.hasEndedInDoubt = p.hasEndedInDoubt || a != acknowledge && a != fail
	decided := lease.BatchResult{Group: uint64(p.group), Err: r.errorFor(a)}
	if a == acknowledge || a == complete {
		decided.Outcome = outcome
		if outcome.Code != leasepb.Code_OK {
			decided.Err = lease.ResultError(&leasepb.Result{Code: outcome.Code, Detail: outcome.Detail})
		}
		if p.isForFullNamespaces {
			decided.Err = blameNamespace(p.batch.batch.Operations[index].Namespace, decided.Err)
		}
	}
	p.batch.results[index] = decided
}
