package lease

import (
	"lockd/lease/leasepb"
)

// Requests do not always arrive in the order of their age: the CI run of an old commit can be slow, and reach the lock
// last. By arrival alone it would supersede the newer run, or deploy after it.
//
// A superseding acquire can have a rank, such as the number of a CI run. The lock remembers the greatest rank that it
// has accepted, also while it is free, and supersedes every request with a smaller one immediately (R41).
//
// All other requests follow R33, which orders them by arrival. That is enough: an accepted rank is never below the
// remembered one, so among accepted requests the later one never has the smaller rank.

const (
	// maxRank is the greatest number that JSON carries to every client unchanged.
	maxRank = 1<<53 - 1
	// rankRetentionMillis is how long a lock remembers its rank after the last request that it accepted with it.
	rankRetentionMillis = 24 * 60 * 60 * 1000
	// rankBytes is the size of a rank without its owner and its timer, with the record of an otherwise unused lock.
	// With both, a remembered rank takes about 1 KiB of its group's budget.
	rankBytes = 300
)

// lockRank is the greatest rank of a lock, and the last request that came with it. It is never changed in place.
type lockRank struct {
	successor
	// timer ends the retention. Like a barrier it is a lockDelay that is not in the lock's list, and so closes nothing.
	// It gets the checkpoints of lock-delays, which carry it through elections, moves and restores (R25).
	timer *lockDelay
}

func (r *lockRank) sizeBytes() int64 {
	if r == nil {
		return 0
	}
	return rankBytes + int64(len(r.owner))
}

// rank returns the rank that the lock remembers, or nil. The record may be nil.
func (l *lockRecord) rank() *lockRank {
	if l == nil || l.newest == nil {
		return nil
	}
	return l.newest.lockRank
}

// rankNumber is rank as a number, which is 0 for none.
func (l *lockRecord) rankNumber() uint64 {
	if l.rank() == nil {
		return 0
	}
	return l.rank().rank
}

func (l *lockRecord) isRankTimer(d *lockDelay) bool { return l.rank() != nil && l.rank().timer == d }

// onlyLock returns the lock of a superseding acquire.
func (a *acquireContext) onlyLock() lockName {
	return lockName{namespace: a.cmd.Locks[0].Namespace, lock: a.cmd.Locks[0].Lock}
}

// asSuccessor describes an acquire to the requests that it supersedes.
func (a *acquireContext) asSuccessor(owner string) successor {
	return successor{lease: a.id, owner: owner, rank: a.cmd.Rank}
}

// refuseOutranked returns a refusal if the lock remembers a greater rank than that of an acquire, else nil.
func (s *State) refuseOutranked(a *acquireContext) *leasepb.Result {
	if a.cmd.Rank == 0 {
		return nil
	}
	lock := s.lockRecord(a.onlyLock())
	if a.cmd.Rank >= lock.rankNumber() {
		return nil
	}
	// A lease that held the lock before the greater rank came may be retrying without a key. A refusal would make its
	// client believe that it has nothing to release, while the greater rank waits for that release.
	entry := s.lockEntry(a.id, lock.name)
	if entry != nil && !entry.isWaiting() && entry.token < lock.rank().timer.index && lock.rank().lease != a.id {
		return nil
	}
	return refuseSuperseded(&lock.rank().successor)
}

// replacesOwnRequest reports whether an acquire supersedes a waiting request of its own lease instead of joining it.
// Joined requests get the same grant, so the caller with the smaller rank would run too.
func (a *acquireContext) replacesOwnRequest() bool {
	r := a.existingRequest
	return r != nil && !a.isRepeat && a.cmd.Supersede && r.supersedes() && r.requestedLocks[0].rank != a.cmd.Rank
}

// isRetry reports whether the lock has accepted an earlier send of a superseding acquire.
func (s *State) isRetry(a *acquireContext) bool { return a.isRepeat || s.scratch.startNumber != 0 }

// raisesRank reports whether the lock gets a greater rank if it accepts an acquire. A retry raises nothing: it would
// bring back a rank that an operator has cleared.
func (s *State) raisesRank(a *acquireContext) bool {
	return a.cmd.Rank != 0 && !s.isRetry(a) && a.cmd.Rank > s.lockRecord(a.onlyLock()).rankNumber()
}

// noteRank records the rank of an acquire that is queued or granted, or has joined a request, and restarts its
// retention. It follows noteNewestRequest.
func (s *State) noteRank(a *acquireContext, owner string) {
	if a.cmd.Rank == 0 {
		return
	}
	name := a.onlyLock()
	if s.raisesRank(a) {
		s.mutableLock(name) // clients see the change
	} else if a.cmd.Rank != s.lockRecord(name).rankNumber() {
		return
	}
	lock := s.mutableLockSameIndex(name)
	if lock.rank() != nil {
		s.stopTimer(lock.rank().timer.expiryTimer())
	}
	// Under a new index, so that an end or a checkpoint that is already proposed has no effect.
	timer := &lockDelay{index: s.nextNumber(), name: lock.name, delayMillis: rankRetentionMillis}
	s.setRank(lock, &lockRank{successor: a.asSuccessor(owner), timer: timer})
	s.startTimer(timer.expiryTimer())
}

// refuseRankOfHolder returns a refusal if a holder's acquire would give its lock a rank for which there is no room.
func (s *State) refuseRankOfHolder(a *acquireContext) *leasepb.Result {
	if s.raisesRank(a) && s.lockRecord(a.onlyLock()).rank() == nil {
		return s.refuseIfFull(s.growthOf(a))
	}
	return nil
}

// noteRankOfHolder is noteRank for an acquire whose lease holds the lock already. Only a greater rank supersedes the
// waiting request, because with any other the acquire may be a retry without a key.
func (s *State) noteRankOfHolder(a *acquireContext, owner string) {
	if !s.raisesRank(a) {
		s.noteRank(a, owner)
		return
	}
	if predecessor := s.predecessorOf(a); predecessor != nil {
		s.supersedeRequest(predecessor, new(a.asSuccessor(owner)))
	}
	s.noteNewestRequest(a, owner)
	s.noteRank(a, owner)
}

// setRank replaces the rank of a lock that has had a superseding request. r may be nil.
func (s *State) setRank(lock *lockRecord, r *lockRank) {
	s.indexRank(lock.rank(), unindexed)
	newest := *lock.newest
	newest.lockRank = r
	lock.newest = &newest
	s.indexRank(lock.rank(), indexed)
}

func (s *State) indexRank(r *lockRank, change int) {
	if r != nil {
		changeIndex(s.derived.lockDelays, r.timer, change)
		s.derived.rankCount += change
		s.derived.rankBytes += int64(change) * r.sizeBytes()
	}
}

func (s *State) forgetRank(lock *lockRecord) {
	s.stopTimer(lock.rank().timer.expiryTimer())
	s.setRank(lock, nil)
	s.scheduleRecheck(lock)
}

// copyRanks gives a state without locks the ranks of another.
func (s *State) copyRanks(from *State) {
	for lock := range from.locks.Scan {
		if lock.rank() != nil {
			s.mutableLockSameIndex(lock.name).newest = lock.newest
			s.indexRank(lock.rank(), indexed)
		}
	}
}

// clearRank makes a lock forget its rank. Its holders and its queue stay.
type clearRank struct{ *leasepb.ClearRank }

func (cmd clearRank) validate() string {
	if !isValidLockRef(cmd.GetLock()) {
		return "malformed lock"
	}
	return ""
}

func (cmd clearRank) ownership(s *State) ownership { return s.ownershipOfNamespace(cmd.Lock.Namespace) }

func (cmd clearRank) newKeyRecord() keyRecord {
	return keyRecord{replayRule: replayAlways, homeHash: HashNamespace(cmd.Lock.Namespace)}
}

func (cmd clearRank) endsNothing(s *State) bool {
	rank := s.lockRecord(lockNameOf(cmd.Lock)).rankNumber()
	return rank == 0 || cmd.Rank != 0 && cmd.Rank != rank
}

func (cmd clearRank) apply(s *State) *leasepb.Result {
	if s.followsOldRule(oldNoRanks) {
		return refuseWithoutRanks()
	}
	if cmd.endsNothing(s) {
		return &leasepb.Result{}
	}
	s.forgetRank(s.mutableLock(lockNameOf(cmd.Lock)))
	return &leasepb.Result{Cancelled: true}
}

func refuseWithoutRanks() *leasepb.Result {
	return refuseWith(leasepb.Code_INVALID, "the group's format has no ranks")
}

func supersededError(by *leasepb.Successor) error {
	return &SupersededError{Lease: IDFromBytes(by.GetLease()), Owner: by.GetOwner(), Rank: by.GetRank()}
}

func (r *lockRank) code(c *snapshotCodec, name lockName) {
	if c.isReading {
		r.timer = &lockDelay{name: name, delayMillis: rankRetentionMillis}
	}
	r.successor.code(c)
	c.codeNumber(&r.rank)
	c.codeNumber(&r.timer.index)
	c.codeNumber(&r.timer.remainingMillis)
}

func (c *stateChecker) checkRank(lock *lockRecord) {
	if r := lock.rank(); r != nil {
		ok := c.subject("lock", lock.name)
		ok(!c.state.followsOldRule(oldNoRanks) && r.rank >= 1 && r.rank <= maxRank, "has a malformed rank")
		ok(r.timer.index <= c.state.counter && isValidDelay(r.timer.remainingMillis), "its rank has a malformed timer")
	}
}
