package lease

import (
	"cmp"
	"fmt"

	"lockd/lease/leasepb"
)

// Several deployments want one lock, and only the newest is worth running. In an ordinary queue, each outdated one
// would get its turn first.
//
// An acquire with Supersede cancels the waiting request for its lock that also has it, and takes its place (R33). So
// at most one such request waits for a lock, and the lock's record points to it.
// Requests of one lease share their position in the queue and are superseded together, so they must agree on Supersede.
// Otherwise the later one is refused with MODE_CONFLICT.
//
// The hard part is that a retry looks like a new request, and would cancel one that came after its first send. Every
// superseding acquire therefore gets a start number: the group's counter when it was first queued or granted. The
// number is stored with its idempotency key or request number. Other records of a wait that ends without a grant are
// deleted, but this one only lapses. A retry then finds either the successor, or the start number with which it is
// compared to the newest request of the lock. Moves and restores never lower the counter (R16), so the order holds.

// successor identifies a superseding request for those that it replaces. It is never changed in place.
type successor struct {
	lease ID
	owner string
	rank  uint64 // 0 if it has none
}

// newestRequest is the superseding request with the greatest start number since the record of its lock was created.
// It may wait, hold the lock, or have ended. It is never changed in place.
type newestRequest struct {
	successor
	startNumber uint64
	// lockRank belongs to the lock, and passes from one newest request to the next (lock_rank.go). It is here because
	// another field would put the records of all locks into a larger size class.
	lockRank *lockRank
}

// SupersededError reports that a newer acquire has replaced this one. A retry gets the same error.
type SupersededError struct {
	Lease ID     // of the newer acquire
	Owner string // likewise
	Rank  uint64 // likewise, or 0
}

func (e *SupersededError) Error() string {
	if e.Rank != 0 {
		return fmt.Sprintf("superseded by rank %d; do not retry", e.Rank)
	}
	if e.Owner == "" {
		return fmt.Sprintf("superseded by a newer request of lease %v; do not retry", e.Lease)
	}
	return fmt.Sprintf("superseded by a newer request of %q; do not retry", e.Owner)
}

func refuseSuperseded(by *successor) *leasepb.Result {
	return &leasepb.Result{
		Code:         leasepb.Code_SUPERSEDED,
		SupersededBy: &leasepb.Successor{Lease: by.lease[:], Owner: by.owner, Rank: by.rank},
	}
}

// refuseMisplacedSupersede returns a refusal if a superseding acquire could become a transaction, whose queue entries
// and keys are in different groups, or if the group's format is too old. Otherwise it returns nil.
func (s *State) refuseMisplacedSupersede(cmd acquire) *leasepb.Result {
	switch {
	case !cmd.Supersede:
		return nil
	case s.followsOldRule(oldNoSupersede):
		return refuseWith(leasepb.Code_INVALID, "the group's format has no superseding acquires")
	case cmd.Rank != 0 && s.followsOldRule(oldNoRanks):
		return refuseWithoutRanks()
	case cmd.keyHome() != HashNamespace(cmd.Locks[0].Namespace):
		return refuseWith(leasepb.Code_NEEDS_REGISTRATION, "the group of the lock decides a superseding acquire")
	}
	return nil
}

// predecessorOf returns the waiting request that an acquire supersedes if it is queued or granted, or nil.
func (s *State) predecessorOf(a *acquireContext) *queuedRequest {
	if !a.cmd.Supersede {
		return nil
	}
	lock := s.lockRecord(s.scratch.requestedLocks[0].lock)
	if lock == nil || lock.newest == nil {
		return nil
	}
	entry := s.lockEntry(lock.newest.lease, lock.name)
	if entry == nil || !entry.isWaiting() {
		return nil
	}
	if r := s.mustQueuedRequest(entry.arrivalNumber); r.supersedes() {
		return r
	}
	return nil // the newest request has ended, and its lease waits in an ordinary one
}

func (r *queuedRequest) supersedes() bool { return r.requestedLocks[0].supersedes }

// supersedeRequest cancels a waiting request, and makes its keys remember the successor.
func (s *State) supersedeRequest(r *queuedRequest, by *successor) {
	firstResult := len(s.outcome.AttemptResults)
	l := s.mustMutableLease(r.lease)
	s.cancelRequest(l, r, reasonSuperseded, leasepb.Code_SUPERSEDED)
	if l.id != by.lease { // otherwise the successor is about to use the lease
		s.removeUnusedOneShot(l)
	}
	for i := firstResult; i < len(s.outcome.AttemptResults); i++ {
		s.outcome.AttemptResults[i].successor = by
	}
	for _, ref := range r.attempts.distinctKeys(r.lease) {
		k := s.keyRecord(ref.homeHash, ref.hash)
		k.successor = by
		s.setKeyRecord(k)
	}
}

// takePlace supersedes a waiting request, and gives its place to one that is about to be queued. The time of the place
// stays too, so that queues remain in order of time.
func (s *State) takePlace(predecessor, r *queuedRequest) {
	r.arrivalNumber, r.queuedAtMillis = predecessor.arrivalNumber, predecessor.queuedAtMillis
	s.supersedeRequest(predecessor, &successor{lease: r.lease, owner: r.owner, rank: r.requestedLocks[0].rank})
	if lock := s.mutableLock(r.anchorLock()); lock.queue != nil {
		lock.queue.passedArrival = min(lock.queue.passedArrival, r.arrivalNumber-1)
	}
}

// noteNewestRequest records in its lock that a superseding acquire was just queued or granted, or has joined a request.
func (s *State) noteNewestRequest(a *acquireContext, owner string) {
	if !a.cmd.Supersede {
		return
	}
	lock := s.mutableLockSameIndex(s.scratch.requestedLocks[0].lock)
	start := cmp.Or(s.scratch.startNumber, s.counter)
	if lock.newest != nil {
		start = max(start, lock.newest.startNumber) // a retry may be older than another request of its lease
	}
	lock.newest = &newestRequest{successor: a.asSuccessor(owner), startNumber: start, lockRank: lock.rank()}
}

func isSuperseding(op operation) bool {
	cmd, isAcquire := op.(acquire)
	return isAcquire && cmd.Supersede
}

// noteStart gives the record of a superseding acquire its start number, once the acquire is queued or granted.
func (s *State) noteStart(k *keyRecord, op operation, result *leasepb.Result) {
	isAccepted := result.Code == leasepb.Code_OK || result.Code == leasepb.Code_QUEUED
	if isAccepted && k.startNumber == 0 && isSuperseding(op) {
		k.startNumber = s.counter
	}
}

// noteLongerWait keeps the pending key of a superseding acquire for as long as a retry with a longer wait may be sent.
func (s *State) noteLongerWait(k *keyRecord, waitMillis int64) {
	if k.isPending() && waitMillis > k.waitMillis {
		k.waitMillis = waitMillis
		s.setKeyRecord(k)
	}
}

// lapseKey replaces the record of a superseding acquire that has ended without a grant, or whose grant is undone.
func (s *State) lapseKey(k keyRecord) {
	if old := s.keyRecord(k.homeHash, k.hash); old != nil {
		s.deleteKeyRecord(old)
	}
	k.isRepeated, k.wasReplayed, k.lockEntries = false, false, nil
	k.state = keyLapsed
	if k.isNumbered() {
		k.state = keyVoid
	}
	s.rememberKey(&k)
}

// retrySuperseding applies the retry of a superseding acquire that has left nothing but its record, old. k is the
// record that a first send would store.
func (s *State) retrySuperseding(op operation, k, old *keyRecord) *leasepb.Result {
	if old.successor != nil {
		return refuseSuperseded(old.successor)
	}
	cmd := op.(acquire)
	k.startNumber, k.waitMillis = old.startNumber, max(k.waitMillis, old.waitMillis)
	lock := s.lockRecord(lockName{namespace: cmd.Locks[0].Namespace, lock: cmd.Locks[0].Lock})
	if lock != nil && lock.newest != nil && lock.newest.startNumber > k.startNumber && lock.newest.lease != k.lease {
		k.successor = &lock.newest.successor
		s.lapseKey(*k)
		return refuseSuperseded(k.successor)
	}
	s.deleteKeyRecord(old)
	s.scratch.startNumber = k.startNumber
	return s.applyAndRemember(op, k)
}

func (succ *successor) sizeBytes() int64 {
	if succ == nil {
		return 0
	}
	return int64(len(succ.lease) + len(succ.owner))
}

func (succ *successor) code(c *snapshotCodec) {
	c.codeBytes(succ.lease[:])
	c.codeText(&succ.owner)
}

func (n *newestRequest) code(c *snapshotCodec) {
	n.successor.code(c)
	c.codeNumber(&n.startNumber)
}

// codeSuperseding writes or reads the fields that only the record of a superseding acquire has.
func (k *keyRecord) codeSuperseding(c *snapshotCodec) {
	c.codeNumber(&k.startNumber)
	hasSuccessor := k.successor != nil
	hasRank := hasSuccessor && k.successor.rank != 0 // from format 7 on
	if c.codeFlags(&hasSuccessor, &hasRank); hasSuccessor {
		c.allocated(&k.successor).code(c)
		if hasRank {
			c.codeNumber(&k.successor.rank)
		}
	}
}

// checkSuperseding checks that a waiting request with Supersede is the one that the next will find.
func (c *stateChecker) checkSuperseding(r *queuedRequest) {
	for _, requested := range r.requestedLocks {
		if !requested.supersedes {
			continue
		}
		ok, lock := c.subject("request", r.arrivalNumber), c.state.lockRecord(requested.lock)
		ok(len(r.requestedLocks) == 1 && !r.isPrepare(), "supersedes, and is a multi-lock")
		ok(lock != nil && lock.newest != nil && lock.newest.lease == r.lease,
			"supersedes, and is not the newest of its lock")
		ok(requested.rank == 0 || requested.rank >= lock.rankNumber(), "waits with a smaller rank than its lock has")
		for _, attempt := range r.attempts {
			if attempt.keyHash != nil {
				ref := attempt.keyRef(r.lease)
				k := c.state.keyRecord(ref.homeHash, ref.hash)
				ok(k != nil && k.startNumber != 0, "supersedes, and its key has no start number")
			}
		}
	}
}
