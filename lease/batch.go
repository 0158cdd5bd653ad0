package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// batch applies independent acquires and releases in order, each at most once (R31).
//
// A busy client sends up to MaxBatchOperations of them in one request. The serving node divides them by group
// (sharding/routing), and each group applies its share as this command. An operation keeps its position in the client's
// batch. It has exactly the effect of the single command, whose code it runs, or none at all. A released lock goes to
// its queue before the next operation.
//
// # Lanes
//
// If the response is lost, the client sends the batch again, and no operation may take effect twice. An idempotency key
// for each would need memory in proportion to their rate. So the client numbers its batches in a sequence, called a
// lane, and sends a lane's next batch only when every operation of the previous one has a final result. A group
// therefore needs one laneRecord for each lane (batch_lane.go): the latest sequence number, a hash of that batch, and
// the outcome at each position. beginBatch compares a batch with that record:
//
//   - A greater number replaces the record.
//   - A smaller number is a late copy, and has no effect.
//   - An equal number is a retry. Recorded outcomes are replayed, refusals too, and the other positions are applied. A
//     grant that has ended since is replayed as NOT_HOLDER. A batch with another hash is refused.
//
// A refusal is final only if no copy of the batch can still succeed. So if the serving node refuses an operation, that
// refusal is part of the entry and is recorded, because another node may accept a copy. WRONG_GROUP is never recorded,
// and is checked before the replay, because only the owner of a namespace knows whether a grant has ended.
//
// Each acquire creates a lease. The serving node chooses new ids for these whenever it sends the command, so that a
// retry cannot create a lease again that has ended.
//
// A lane's record expires as a key does (key_retention.go). The records have a budget of their own, and an operation
// that does not fit into it is refused as UNAVAILABLE, which is not final.
//
// # What a batch cannot do
//
// An acquire cannot have a minimum hold (R52), and no operation waits. An operation is refused as NOT_BATCHABLE,
// changes nothing, and needs a command of its own if:
//
//   - earlier operations have reached the entry's bound on work;
//   - it would have to wait for an intent, or for the barrier of a forced release;
//   - it is a release that would cancel a waiting request or abort a transaction;
//   - it is a release that finds no holder, and the lease has its home in another group.
type batch struct{ *leasepb.Batch }

func (cmd batch) validate() string {
	switch {
	case len(cmd.GetLane()) != len(laneID{}) || len(cmd.BodyHash) != len(KeyHash{}) || cmd.Sequence == 0:
		return "malformed lane, sequence number or hash of a batch"
	case len(cmd.Operations) == 0:
		return "a batch without operations"
	}
	single := newSingleCommands(cmd.NewLease)
	for i, op := range cmd.Operations {
		if op.GetPosition() >= MaxBatchOperations || i > 0 && op.GetPosition() <= cmd.Operations[i-1].Position {
			return "the positions of a batch are out of range or out of order"
		}
		if problem := single.validate(op); problem != "" {
			return problem
		}
	}
	return ""
}

func (cmd batch) apply(s *State) *leasepb.Result {
	if s.followsOldRule(oldNoBatches) {
		return refuseWith(leasepb.Code_INVALID, "the format of the group has no batches")
	}
	run := s.beginBatch(cmd.Batch)
	if s.scratch.dropsResult {
		var dropped leasepb.BatchOutcome
		run.applyAll(func(int) *leasepb.BatchOutcome { return &dropped })
		return s.newResult()
	}
	// The outcomes are all that remains of the results of the single commands.
	s.scratch.dropsResult = true
	memory := make([]leasepb.BatchOutcome, len(cmd.Operations))
	result := &leasepb.Result{Outcomes: make([]*leasepb.BatchOutcome, len(memory))}
	run.applyAll(func(i int) *leasepb.BatchOutcome {
		result.Outcomes[i] = &memory[i]
		return &memory[i]
	})
	return result
}

// batchRun is a batch while it is applied.
type batchRun struct {
	state  *State
	cmd    *leasepb.Batch
	single *singleCommands
	// laneRefusal is the result of all operations if the batch does not fit the lane's record, else nil.
	laneRefusal *leasepb.Result
	hasRecord   bool
	// recorded are the outcomes of earlier entries for this sequence number, and added those of this entry.
	recorded, added laneOutcomes
	roomBytes       int64 // for added
}

func (s *State) beginBatch(cmd *leasepb.Batch) batchRun {
	run := batchRun{state: s, cmd: cmd, single: newSingleCommands(cmd.NewLease)}
	run.roomBytes = s.laneBudget - s.derived.laneBytes
	r := s.laneRecord(laneID(cmd.Lane))
	run.hasRecord = r != nil
	switch {
	case r == nil:
		run.roomBytes -= laneRecordBytes
	case cmd.Sequence > r.sequence:
		run.roomBytes += r.sizeBytes() - laneRecordBytes
	case cmd.Sequence < r.sequence:
		run.laneRefusal = refuseWith(leasepb.Code_STALE_SEQUENCE, "")
	case r.isAmbiguous || r.bodyHash != KeyHash(cmd.BodyHash):
		run.laneRefusal = refuseWith(leasepb.Code_IDEMPOTENCY_MISMATCH, "use a new sequence number or key")
	default:
		run.recorded = r.outcomes
	}
	return run
}

// applyAll decides all operations, and stores the lane's record. outcomeFor returns the message for an operation.
func (run *batchRun) applyAll(outcomeFor func(i int) *leasepb.BatchOutcome) {
	s := run.state
	usesLane := false
	for i, op := range run.cmd.Operations {
		switch out := outcomeFor(i); {
		case !s.ownsNamespace(op.Namespace):
			// Before the replay, because only the owner knows whether a grant has ended.
			out.Code = leasepb.Code_WRONG_GROUP
		case run.laneRefusal != nil:
			out.Code, out.Detail = run.laneRefusal.Code, run.laneRefusal.Detail
		default:
			usesLane = true
			run.decide(op, out)
		}
	}
	if usesLane && (run.hasRecord || len(run.added) > 0) {
		if len(run.added) < cap(run.added) {
			run.added = slices.Clone(run.added) // the budget does not count spare capacity
		}
		s.storeLane(laneRecord{
			id: laneID(run.cmd.Lane), sequence: run.cmd.Sequence, bodyHash: KeyHash(run.cmd.BodyHash),
			outcomes: run.recorded.union(run.added),
		})
	}
}

// decide replays an operation, or applies and records it.
func (run *batchRun) decide(op *leasepb.BatchOperation, out *leasepb.BatchOutcome) {
	s := run.state
	if o := run.recorded.at(uint8(op.Position)); o != nil {
		s.replayOutcome(op, o, out)
		return
	}
	hasRoom := run.roomBytes >= laneOutcomeBytes
	if !hasRoom && !op.IsRelease {
		refuseForLaneBudget(out)
		return
	}
	o, detail := run.applyOperation(op)
	if !hasRoom && leasepb.Code(o.code) != leasepb.Code_OK { // a refused release has changed nothing
		refuseForLaneBudget(out)
		return
	}
	if o.isUnmeteredRefusal(op) && !run.hasRoomForRefusal() {
		refuseForLaneBudget(out)
		return
	}
	if run.added == nil {
		run.added = make(laneOutcomes, 0, len(run.cmd.Operations))
	}
	run.added = append(run.added, o)
	run.roomBytes -= laneOutcomeBytes
	run.added[len(run.added)-1].fill(out)
	s.fillSlots(op, &o, out)
	out.Detail = detail
}

// isUnmeteredRefusal reports whether access rules and quotas put no bound on how many such outcomes a caller can cause:
// they have refused the operation themselves, or it is a release, which they do not count.
func (o *laneOutcome) isUnmeteredRefusal(op *leasepb.BatchOperation) bool {
	switch leasepb.Code(o.code) {
	case leasepb.Code_OK:
		return false
	case leasepb.Code_REFUSED_BY_NODE, leasepb.Code_QUOTA_EXCEEDED, leasepb.Code_TOO_MANY_LEASES,
		leasepb.Code_GROUP_FULL:
		return true
	}
	return op.IsRelease
}

// hasRoomForRefusal keeps half of the budget from unmetered refusals, so that they cannot stop the batches of other
// callers. A refusal that is not recorded must not be reported as final, because a copy of the batch may succeed.
func (run *batchRun) hasRoomForRefusal() bool {
	s := run.state
	return run.roomBytes-laneOutcomeBytes >= s.laneBudget/2 || s.followsOldRule(oldRefusalsFillLanes)
}

func refuseForLaneBudget(out *leasepb.BatchOutcome) {
	out.Code = leasepb.Code_UNAVAILABLE
	out.Detail = "the group remembers too many batches; use fewer lanes, or the routes for single operations"
}

func (o *laneOutcome) fill(out *leasepb.BatchOutcome) {
	out.Code, out.NodeRefusal, out.Token = leasepb.Code(o.code), leasepb.NodeRefusal(o.nodeRefusal), o.token
	if o.isGrant() {
		out.Lease = o.lease[:]
	}
}

// replayOutcome reports a recorded outcome, unless it is a grant on which the client must no longer rely.
func (s *State) replayOutcome(op *leasepb.BatchOperation, o *laneOutcome, out *leasepb.BatchOutcome) {
	out.Repeated = true
	if o.isGrant() {
		granted := lockEntry{lease: o.lease, lock: lockName{namespace: op.Namespace, lock: op.Lock}, token: o.token}
		switch l := s.liveLease(o.lease); {
		case l == nil || !s.isStillHeld(&granted):
			out.Code, out.Detail = leasepb.Code_NOT_HOLDER, "the lock was granted, and has been released since"
			return
		case l.isFenced:
			refusal := refuseFenced()
			out.Code, out.Detail = refusal.Code, refusal.Detail
			return
		}
	}
	o.fill(out)
	s.fillSlots(op, o, out)
}

// fillSlots adds the slots of a grant that is still held. The lane's record needs no copy of them.
func (s *State) fillSlots(op *leasepb.BatchOperation, o *laneOutcome, out *leasepb.BatchOutcome) {
	if op.Slots && o.isGrant() {
		held := s.mustLockEntry(o.lease, lockName{namespace: op.Namespace, lock: op.Lock}).slots
		out.Slots, out.Resources = held.getNumbers(), held.getResources()
	}
}

// applyOperation applies an operation that has no recorded outcome.
func (run *batchRun) applyOperation(op *leasepb.BatchOperation) (o laneOutcome, detail string) {
	s := run.state
	o.position = uint8(op.Position)
	if op.NodeRefusal != leasepb.NodeRefusal_NODE_REFUSAL_NONE {
		o.code, o.nodeRefusal = uint8(leasepb.Code_REFUSED_BY_NODE), uint8(op.NodeRefusal)
		return o, ""
	}
	s.scratch.grantedEntries, s.scratch.releasedEntries = s.scratch.grantedEntries[:0], s.scratch.releasedEntries[:0]
	var result *leasepb.Result
	switch {
	case s.isBudgetExhausted():
		result = refuseWith(leasepb.Code_NOT_BATCHABLE, "earlier operations have used up the work allowed for a batch")
	case op.IsRelease:
		s.scratch.endsHold = op.EndsHold
		result = s.releaseInBatch(run.single.releaseOf(op))
	default:
		result = s.acquireInBatch(run.single.acquireOf(op))
	}
	if result.Code != leasepb.Code_OK {
		o.code = uint8(result.Code)
		return o, result.Detail
	}
	if op.IsRelease {
		o.token = s.scratch.releasedEntries[0].token
	} else {
		o.token, o.lease = s.scratch.grantedEntries[0].token, IDFromBytes(op.Lease)
	}
	s.endEntry() // a released lock goes to its queue before the next operation sees it
	return o, ""
}

// acquireInBatch grants a lock to a new one-shot lease, or refuses without any change.
func (s *State) acquireInBatch(cmd acquire) *leasepb.Result {
	id := IDFromBytes(cmd.Lease)
	if s.leaseRecord(id) != nil {
		return refuseWith(leasepb.Code_INVALID, "the id of the new lease is in use")
	}
	if s.holdInFormat(cmd.OneShot.HoldMs) != 0 {
		return refuseWith(leasepb.Code_INVALID, "an acquire of a batch cannot have a minimum hold")
	}
	result := s.applyAcquire(cmd.Acquire, id, false)
	if result.Code == leasepb.Code_RESERVED { // the single command waits until the intent or barrier is gone (R4)
		return refuseWith(leasepb.Code_NOT_BATCHABLE, result.Detail)
	}
	return result
}

// releaseInBatch removes a holder, or refuses without any change.
func (s *State) releaseInBatch(cmd release) *leasepb.Result {
	id := IDFromBytes(cmd.Lease)
	if l := s.liveLease(id); l != nil && s.releaseEndsWait(l, cmd.Locks) {
		return refuseWith(leasepb.Code_NOT_BATCHABLE, "the release would cancel a request of the lease")
	}
	result := cmd.apply(s)
	if result.Code != leasepb.Code_OK && !s.OwnsHash(id.HomeHash()) {
		// Only the home group knows whether the lease is alive, and can abort its transactions (R10).
		return refuseWith(leasepb.Code_NOT_BATCHABLE, "the release needs the home group of the lease")
	}
	return result
}

// releaseEndsWait reports whether a release of one lock would cancel a queued request or abort a transaction.
func (s *State) releaseEndsWait(l *lease, locks []*leasepb.ReleaseRef) bool {
	if l.uses.queued == 0 && len(l.pendingTransactions) == 0 {
		return false
	}
	name := lockName{namespace: locks[0].Namespace, lock: locks[0].Lock}
	entry := s.lockEntry(l.id, name)
	if token := locks[0].Token; token != 0 && (entry == nil || entry.token != token) {
		return false
	}
	for t := range s.pendingTransactionsOf(l) {
		if t.includesLock(name) {
			return true
		}
	}
	return entry != nil && (entry.isWaiting() || len(s.requestsDependingOn(name, l.id)) > 0)
}

// singleCommands turns operations into the commands that they stand for, without allocating. A command is valid until
// the next one is made.
type singleCommands struct {
	acquire     leasepb.Acquire
	lockRequest leasepb.LockRequest
	release     leasepb.Release
	releaseRef  leasepb.ReleaseRef
}

func newSingleCommands(of *leasepb.NewLease) *singleCommands {
	c := new(singleCommands)
	c.acquire.OneShot, c.acquire.Metadata = of, of.GetMetadata()
	c.acquire.IsFinal = true // no Cancel takes a grant back: the lane learns of it from a replay
	c.acquire.Locks = []*leasepb.LockRequest{&c.lockRequest}
	c.release.Locks = []*leasepb.ReleaseRef{&c.releaseRef}
	return c
}

func (c *singleCommands) acquireOf(op *leasepb.BatchOperation) acquire {
	r := &c.lockRequest
	r.Namespace, r.Lock, r.Mode, r.Permits, r.Limit = op.Namespace, op.Lock, op.Mode, op.Permits, op.Limit
	r.Slots, r.Pool = op.Slots, op.Pool
	c.acquire.Lease = op.Lease
	return acquire{&c.acquire}
}

func (c *singleCommands) releaseOf(op *leasepb.BatchOperation) release {
	r := &c.releaseRef
	r.Namespace, r.Lock, r.Token = op.Namespace, op.Lock, op.Token
	c.release.Lease, c.release.LockDelayMs = op.Lease, op.LockDelayMs
	return release{&c.release}
}

// validate returns the problem of a malformed operation, or "".
func (c *singleCommands) validate(op *leasepb.BatchOperation) string {
	switch {
	case !isValidLockName(op.GetNamespace(), op.GetLock()):
		return "malformed lock"
	case !isValidNodeRefusal(op.NodeRefusal):
		return "unknown refusal of a node"
	case op.NodeRefusal != leasepb.NodeRefusal_NODE_REFUSAL_NONE:
		return ""
	case op.IsRelease:
		return c.releaseOf(op).validate()
	case c.acquire.OneShot == nil:
		return "a batch with an acquire has no attributes for its lease"
	}
	return c.acquireOf(op).validate()
}

func isValidNodeRefusal(r leasepb.NodeRefusal) bool {
	return r >= leasepb.NodeRefusal_NODE_REFUSAL_NONE && r <= leasepb.NodeRefusal_NODE_REFUSAL_SECRET
}
