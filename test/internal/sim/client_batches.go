package sim

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// This file has the client that uses batches (R31). It competes for the same locks as all other clients.

const (
	// maxBatchSends is how often a client sends a batch before it abandons the lane.
	maxBatchSends = 6
	// maxCopyDelay is how long a proxy delays a copy. That outlasts most leases, and many moves.
	maxCopyDelay = 8 * time.Second
)

// clientLane is the lane of a client. Without an id, the node chooses one for each send.
type clientLane struct {
	id       []byte
	sequence uint64
}

// clientBatch is a batch with all its sends.
type clientBatch struct {
	body *leasepb.Batch
	// operations are for the history. One with a certain Outcome is complete.
	operations []history.Operation
	// isInDoubt is set if a send or a copy may take effect without the client's knowledge.
	isInDoubt bool
}

// useLane sends some batches. Each releases most of what the client holds, and acquires other locks.
//
// A full table of lanes stays full for lease.KeyRetention, which is longer than progressTimeout. A client that meets
// one follows the advice in the error, and goes on with single operations.
func (c *simulatedClient) useLane() {
	s := c.sim
	if c.lane.id == nil || s.randomChance(0.3) {
		c.lane = clientLane{}
		if s.randomChance(0.8) {
			c.lane.id = s.randomHash()
		}
	}
	c.foundLanesFull = false
	var held []history.Operation
	for n := 1 + s.rng.IntN(3); n > 0 && !c.foundLanesFull; n-- {
		held = c.exchangeLocks(held, 1+s.rng.IntN(4))
		c.user.Work(held)
	}
	if len(held) > 0 {
		c.exchangeLocks(held, 0)
	}
	if c.foundLanesFull {
		c.user.Step()
	}
}

// exchangeLocks sends one batch with a number of acquires, and returns the grants that the client has afterwards.
func (c *simulatedClient) exchangeLocks(held []history.Operation, acquireCount int) (kept []history.Operation) {
	s := c.sim
	operations := c.drawAcquires(acquireCount)
	for _, h := range held {
		if acquireCount > 0 && s.randomChance(0.2) {
			kept = append(kept, h)
		} else {
			operations = append(operations, c.drawRelease(h))
		}
	}
	for _, op := range c.runBatch(operations) {
		if op.Outcome == history.OutcomeGranted {
			kept = append(kept, op)
		}
	}
	return kept
}

// releaseAndReacquire releases a lock in a batch without its token, and acquires it again under the same lease. A copy
// that took effect again would end the new grant.
func (c *simulatedClient) releaseAndReacquire() {
	s, u := c.sim, c.user
	l := users.Lease{Home: s.randomNamespace(), TTL: users.MaxTTL}
	if !u.Create(&l) {
		return
	}
	stop := u.KeepAlive(l)
	lock := u.DrawLock(s.randomNamespace())
	for range 2 + s.rng.IntN(2) {
		held := u.Acquire(&l, []history.Operation{lock}, users.AcquireOptions{Owner: u.NewOwner(), Wait: time.Second})
		u.Work(held)
		release := history.Operation{Kind: history.KindRelease, Namespace: lock.Namespace, Lock: lock.Lock, Lease: l.ID}
		isOpen := func(op history.Operation) bool { return !isFinal(op.Outcome) }
		if slices.ContainsFunc(c.runBatch(append(c.drawAcquires(s.rng.IntN(2)), release)), isOpen) {
			break
		}
	}
	stop()
	u.Revoke(l)
}

func (s *Sim) randomNamespace() string { return namespaces[s.rng.IntN(len(namespaces))] }

func (s *Sim) randomHash() []byte {
	hash := make([]byte, 16)
	routing.MustReadRandom(s.randomSource, hash)
	return hash
}

// drawAcquires returns up to n acquires. Their locks differ, because the history tells them apart by owner and lock.
func (c *simulatedClient) drawAcquires(n int) (acquires []history.Operation) {
	for range n {
		op := c.user.DrawLock(c.sim.randomNamespace())
		if c.sim.randomChance(0.2) {
			op = users.ExclusiveLock(op.Namespace, users.TryLock)
		}
		op.Kind, op.IsOneShot = history.KindAcquire, true
		isSame := func(o history.Operation) bool { return o.Namespace == op.Namespace && o.Lock == op.Lock }
		if !slices.ContainsFunc(acquires, isSame) {
			acquires = append(acquires, op)
		}
	}
	return acquires
}

func (c *simulatedClient) drawRelease(grant history.Operation) history.Operation {
	op := history.Operation{Kind: history.KindRelease, Namespace: grant.Namespace, Lock: grant.Lock, Lease: grant.Lease}
	if c.sim.randomChance(0.7) {
		op.Token = grant.Token
	}
	return op
}

// newBatch makes the next batch of the lane from operations, in a random order.
func (c *simulatedClient) newBatch(operations []history.Operation) *clientBatch {
	s := c.sim
	s.rng.Shuffle(len(operations), func(i, j int) { operations[i], operations[j] = operations[j], operations[i] })
	owner, ttl := c.user.NewOwner(), c.user.Between(time.Second, users.MaxTTL)
	body := &leasepb.Batch{NewLease: &leasepb.NewLease{Owner: owner, TtlMs: ttl.Milliseconds()}}
	if c.lane.id != nil {
		c.lane.sequence += 1 + s.rng.Uint64N(2)
		body.Lane, body.Sequence, body.BodyHash = c.lane.id, c.lane.sequence, s.randomHash()
	}
	for i := range operations {
		op := &operations[i]
		op.Client, op.CalledAt, op.IsBatched, op.Outcome = c.user.ID, int64(s.now), true, history.OutcomeNotDone
		sent := &leasepb.BatchOperation{Position: uint32(i), Namespace: op.Namespace, Lock: op.Lock}
		if op.Kind == history.KindAcquire {
			op.Owner, op.TTL = owner, certainDuration(ttl)
			sent.Mode, sent.Limit = commandMode(op.Requested.Mode), int64(op.Requested.PermitLimit)
			sent.Permits = max(1, int64(op.Requested.Permits))
			sent.Slots, sent.Pool = op.WantsSlots, op.Pool
			s.reference.sentAcquires[ownedLock{owner, lockOf(sent)}] = *op
		} else {
			id := leaseIDOf(op.Lease)
			sent.IsRelease, sent.Lease, sent.Token = true, id[:], uint64(op.Token)
			if s.randomChance(0.1) {
				sent.LockDelayMs = 1 + s.rng.Int64N(500)
			}
		}
		body.Operations = append(body.Operations, sent)
	}
	return &clientBatch{body: body, operations: operations}
}

// runBatch sends a batch until each operation has a final result, or the client gives up. It records the operations in
// the history, and returns them.
func (c *simulatedClient) runBatch(operations []history.Operation) []history.Operation {
	s, b := c.sim, c.newBatch(operations)
	for range maxBatchSends {
		if b.body.Lane != nil && s.randomChance(0.3) {
			c.sendCopyLater(b)
		}
		sentAt := s.now
		response := c.sendBatch(b.body)
		b.noteResponse(s, response, sentAt)
		c.foundLanesFull = c.foundLanesFull || slices.ContainsFunc(response.batchResults, lacksRoom)
		if b.isComplete() || b.body.Lane == nil {
			break
		}
		c.Sleep(s.randomDuration(0, s.world.Pause))
	}
	if !b.isComplete() && b.body.Lane != nil {
		s.eventCounts["lanes abandoned"]++
		c.lane = clientLane{id: s.randomHash()}
	}
	for i := range b.operations {
		op := &b.operations[i]
		if !isFinal(op.Outcome) {
			op.ReturnedAt = int64(s.now)
			if b.isInDoubt {
				op.Outcome = history.OutcomeUnknown
			}
		}
		s.world.History.RecordOperation(*op)
	}
	return b.operations
}

// sendCopyLater lets a proxy deliver a copy of a batch, which races with the original or comes long after it.
func (c *simulatedClient) sendCopyLater(b *clientBatch) {
	s := c.sim
	b.isInDoubt = true
	delay := s.randomDuration(0, []time.Duration{2 * time.Millisecond, time.Second, maxCopyDelay}[s.rng.IntN(3)])
	proxy := &simulatedClient{sim: s}
	proxy.startScript(func(proxy *simulatedClient) {
		s.eventCounts["copies of batches"]++
		proxy.sendBatch(b.body)
	}, delay)
}

// lacksRoom tells whether a full table of lanes refused an operation. That has no code of its own.
func lacksRoom(r lease.BatchResult) bool {
	return r.Err != nil && strings.Contains(r.Err.Error(), "remembers too many batches")
}

func isFinal(o history.Outcome) bool {
	return o != history.OutcomeUnknown && o != history.OutcomeNotDone
}

func (b *clientBatch) isComplete() bool {
	return !slices.ContainsFunc(b.operations, func(op history.Operation) bool { return !isFinal(op.Outcome) })
}

// noteResponse completes the operations that have their first final result.
func (b *clientBatch) noteResponse(s *Sim, response requestOutcome, sentAt time.Duration) {
	b.isInDoubt = b.isInDoubt || response.kind == history.OutcomeUnknown
	for i, result := range response.batchResults {
		op, kind := &b.operations[i], outcomeOfBatchResult(result)
		b.isInDoubt = b.isInDoubt || kind == history.OutcomeUnknown
		if isFinal(op.Outcome) || !isFinal(kind) {
			continue
		}
		op.Outcome, op.ReturnedAt = kind, int64(s.now)
		switch outcome := result.Outcome; {
		case kind == history.OutcomeGranted:
			op.Lease, op.Token = lease.IDFromBytes(outcome.Lease).String(), int64(outcome.Token)
			op.Answer.Slots = toHistorySlots(outcome.Slots, outcome.Resources)
			// The remaining time counts from this send, and the TTL of an operation from the first one.
			remaining := certainDuration(history.ReliableDuration(0, outcome.ExpiresInMs))
			op.TTL = sentAt - time.Duration(op.CalledAt) + remaining
		case kind == history.OutcomeReleased:
			op.Token = int64(outcome.Token)
		case kind == history.OutcomeBlocked:
			if s.reference.refusedByHolders[ownedLock{op.Owner, lockName{op.Namespace, op.Lock}}] {
				op.Outcome = history.OutcomeRefused
			}
		case kind == history.OutcomeLeaseGone:
			s.noteLeaseEndInParts(&users.Request{Operations: b.operations[i : i+1]})
		}
		s.eventCounts["batched "+string(op.Kind)+": "+string(op.Outcome)]++
	}
}

// outcomeOfBatchResult returns the outcome of an operation. A batch does not say why a lock is taken.
func outcomeOfBatchResult(r lease.BatchResult) history.Outcome {
	if r.Outcome == nil {
		return toRequestOutcome(nil, r.Err).kind
	}
	switch code := r.Outcome.Code; {
	case code == leasepb.Code_OK && r.Outcome.Lease != nil:
		return history.OutcomeGranted
	case code == leasepb.Code_OK:
		return history.OutcomeReleased
	case code == leasepb.Code_STALE_SEQUENCE:
		return history.OutcomeUnknown
	case code == leasepb.Code_NOT_BATCHABLE, code == leasepb.Code_REFUSED_BY_NODE:
		return history.OutcomeRejected
	}
	return toRequestOutcome(nil, r.Err).kind
}

// sendBatch sends a batch to a random node, and waits for the response.
func (c *simulatedClient) sendBatch(body *leasepb.Batch) requestOutcome {
	var leavesAfter time.Duration
	if c.sim.randomChance(0.05) {
		leavesAfter = c.sim.randomDuration(time.Millisecond, 10*time.Millisecond)
	}
	serve := func(n *simulatedNode, answer func(requestOutcome)) func() { return n.serveBatch(body, answer) }
	return c.sendRequest(c.randomNodeIndex(), 0, leavesAfter, serve)
}

// summaryOf returns the outcome of a whole response: done if an operation has a final result.
func summaryOf(results []lease.BatchResult) history.Outcome {
	var summary history.Outcome
	for _, r := range results {
		switch kind := outcomeOfBatchResult(r); {
		case isFinal(kind):
			return history.OutcomeDone
		case kind == history.OutcomeUnknown:
			summary = kind
		}
	}
	return cmp.Or(summary, history.OutcomeNotDone)
}
