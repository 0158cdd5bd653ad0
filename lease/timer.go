package lease

import (
	"slices"
	"time"

	"lockd/lease/leasepb"
)

// Leases, waits and lock-delays end after some time, but replicas that read their own clocks would disagree about when.
// So Apply only tells the leader which timers to start and stop, and the leader proposes an entry when one runs out
// (R-time). A new leader does not know how long they have run, and starting them in full after each election could keep
// a dead client's lock for very long. It starts them from the last checkpoint, an entry with the time that was left, if
// there is one (R25).

// TimerKind is the kind of time limit that a timer measures.
type TimerKind uint8

const (
	TimerLease          TimerKind = iota + 1 // the TTL of a lease; the leader proposes Expire
	TimerWait                                // the wait of an attempt; the leader proposes Cancel
	TimerLockDelay                           // a lock-delay; the leader proposes EndLockDelay
	TimerIdempotencyKey                      // the retention of a key; AgeRecords ends it without a timer (R37)
	TimerLane                                // the retention of a lane's record; AgeRecords ends it too
)

// KeyRetention is how long an idempotency key is remembered after the answer.
const KeyRetention = 2 * time.Minute

// TimerID identifies a timer. Fields that its kind does not use are zero.
type TimerID struct {
	Kind  TimerKind
	Lease ID // for TimerLease and TimerWait
	// Namespace and Lock identify the lock of a TimerLockDelay. For TimerWait, they are a
	// lock by which Cancel finds the attempt.
	Namespace, Lock string
	// Boot is that of the attempt, for TimerWait.
	Boot uint64
	// Number is that of the attempt, for TimerWait. For TimerLockDelay, it is the index that the leader's command must
	// name. For TimerIdempotencyKey and TimerLane, it is the index of the record.
	Number   uint64
	Key      [16]byte // for TimerIdempotencyKey and TimerLane
	HomeHash uint64   // for TimerIdempotencyKey: hash of the namespace that stores the key
}

// TimerChange starts, restarts or stops a timer.
type TimerChange struct {
	ID       TimerID
	Duration time.Duration // the full time; 0 if Stop is set
	// Promised is the time that a new leader gives the lease at least, because of answers
	// that its holder got under a longer TTL or a minimum hold.
	Promised time.Duration
	// RenewsFor is the least time that each keepalive gives a lease with a minimum hold, however short its TTL (R52).
	RenewsFor time.Duration
	// Remaining is the last checkpoint, from which a new leader starts the timer; 0: it
	// starts the timer in full.
	Remaining time.Duration
	Stop      bool
	// IsFenced is set for a lease whose timer no keepalive may renew or postpone (R26).
	IsFenced bool
}

func (s *State) startTimer(c TimerChange) { s.outcome.Timers = append(s.outcome.Timers, c) }

// reserveTimers makes room for many changes, which append would otherwise copy several times.
func (s *State) reserveTimers(count int) { s.outcome.Timers = slices.Grow(s.outcome.Timers, count) }

func (s *State) stopTimer(c TimerChange) {
	s.outcome.Timers = append(s.outcome.Timers, TimerChange{ID: c.ID, Stop: true})
}

// Timers yields all timers that run, as a new leader starts them (R-time).
func (s *State) Timers(yield func(TimerChange) bool) {
	for l := range s.leases.Scan {
		if l.hasTimer() && !yield(l.expiryTimer()) {
			return
		}
	}
	for timer := range s.waitTimers {
		if !yield(timer) {
			return
		}
	}
	for delay := range s.derived.lockDelays.Scan {
		if !yield(delay.expiryTimer()) {
			return
		}
	}
	s.retentionTimers(yield)
}

// RequestTimers yields the timers that ScanTimers does not cover: of waits, and of the records for retries.
func (s *State) RequestTimers(yield func(TimerChange) bool) {
	for timer := range s.waitTimers {
		if !yield(timer) {
			return
		}
	}
	s.retentionTimers(yield)
}

func (s *State) waitTimers(yield func(TimerChange) bool) {
	for p, anchor := range s.pendingAcquires {
		for i := range p.attempts {
			if !yield(p.waitTimerFor(anchor, &p.attempts[i])) {
				return
			}
		}
	}
}

func (s *State) retentionTimers(yield func(TimerChange) bool) {
	for r := range s.lanes.Scan {
		if !yield(r.expiryTimer()) {
			return
		}
	}
	for k := range s.keyRecords.Summaries {
		if !k.state.isPending() && !yield(k.expiryTimer()) {
			return
		}
	}
}

func milliseconds(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

// checkpointTimers stores how much time leases, lock-delays and keys have left (R25). The
// timers of the present leader go on.
type checkpointTimers struct{ *leasepb.CheckpointTimers }

func (cmd checkpointTimers) validate() string {
	for _, c := range cmd.GetLeases() {
		if !isValidLeaseID(c.GetLease()) || !isValidDelay(c.RemainingMs) {
			return "malformed checkpoint of a lease"
		}
	}
	for _, c := range cmd.GetPromises() {
		if !isValidLeaseID(c.GetLease()) || !isValidDelay(c.RemainingMs) {
			return "malformed checkpoint of a promise"
		}
	}
	for _, c := range cmd.GetLockDelays() {
		if !isValidLockRef(c.GetLockDelay().GetLock()) || !isValidDelay(c.RemainingMs) {
			return "malformed checkpoint of a lock-delay"
		}
	}
	for _, c := range cmd.GetKeys() {
		if len(c.GetKey().GetHash()) != len(KeyHash{}) || c.RemainingMs <= 0 {
			return "malformed checkpoint of a key"
		}
	}
	return ""
}

func (checkpointTimers) isLeaderOnly() bool { return true }

func (cmd checkpointTimers) apply(s *State) *leasepb.Result {
	s.checkpointRounds(cmd.GetRounds())
	for _, c := range cmd.GetLeases() {
		id := IDFromBytes(c.Lease)
		if l := s.liveLease(id); l != nil && l.ttlStarted && s.OwnsHash(id.HomeHash()) { // R1
			s.mutableLease(l).remainingMillis = c.RemainingMs
		}
	}
	for _, c := range cmd.GetPromises() {
		id := IDFromBytes(c.Lease)
		if l := s.liveLease(id); l != nil && s.OwnsHash(id.HomeHash()) { // R1
			s.mutableLease(l).lowerPromise(c.RemainingMs)
		}
	}
	for _, c := range cmd.GetLockDelays() {
		name := lockNameOf(c.LockDelay.Lock)
		if d, found := s.derived.lockDelays.Get(&lockDelay{index: c.LockDelay.Index, name: name}); found && s.OwnsHash(HashNamespace(name.namespace)) {
			s.checkpointLockDelay(d, c.RemainingMs)
		}
	}
	for _, c := range cmd.GetKeys() {
		s.checkpointKey(c)
	}
	return &leasepb.Result{}
}

// checkpointKey stores what is left of the retention of a key, unless the key was stored anew since.
func (s *State) checkpointKey(c *leasepb.KeyCheckpoint) {
	k := s.keyRecord(c.Key.HomeHash, KeyHash(c.Key.Hash))
	if k == nil || k.isPending() || k.index != c.Key.Index || !s.OwnsHash(k.homeHash) {
		return
	}
	if s.followsOldRule(oldNoKeyCheckpoints) {
		return
	}
	changed := *k
	changed.remainingMillis = c.RemainingMs
	s.setKeyRecord(&changed)
}

// checkpointLockDelay replaces the record of a lock-delay, which snapshots may share.
func (s *State) checkpointLockDelay(d *lockDelay, remainingMillis int64) {
	changed := *d
	changed.remainingMillis = remainingMillis
	lock := s.mutableLockSameIndex(d.name)
	if d == lock.barrier {
		s.setBarrier(lock, &changed)
		return
	}
	if lock.isRankTimer(d) {
		s.setRank(lock, &lockRank{successor: lock.rank().successor, timer: &changed})
		return
	}
	s.replaceLockDelay(lock, d, &changed)
}

// clearLeaseCheckpoints makes all leases start with their full TTL. After a backup was taken,
// their clients may have renewed them.
func (s *State) clearLeaseCheckpoints() {
	for _, l := range s.leases.Items() {
		if l.remainingMillis > 0 {
			s.mutableLease(l).remainingMillis = 0
		}
	}
}
