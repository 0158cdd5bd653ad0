package datagroup

import (
	"cmp"
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// StaleLockQuery reads a lock from this replica's state, without the times that only a leader knows.
type StaleLockQuery struct {
	Namespace, Lock string
	HoldersAfter    uint64 // list only holders with greater tokens
}

func (s *Shard) ownsNamespace(namespace string) bool {
	return s.State.OwnsHash(lease.HashNamespace(namespace))
}

func (s *Shard) readLock(now time.Duration, q *shardpb.LockQuery) queryReply {
	return s.leader.participant.readResolved(now, func(now time.Duration) (queryReply, []lease.Intent) {
		if !s.ownsNamespace(q.Namespace) {
			return queryReply{err: lease.ErrWrongGroup}, nil // the namespace may have moved while the read was blocked
		}
		v := s.State.LockAfter(q.Namespace, q.Lock, q.HoldersAfter)
		isHeldByLease := len(q.Lease) > 0 && s.State.HoldsLock(lease.IDFromBytes(q.Lease), q.Namespace, q.Lock)
		v.Found = isHeldByLease || q.Token != 0 && s.State.IsHeldUnderToken(q.Namespace, q.Lock, q.Token)
		if q.Token != 0 {
			v.FoundHolder = s.State.HolderWithToken(q.Namespace, q.Lock, q.Token)
		}
		s.leader.fillLockTimes(now, v)
		if isHeldByLease { // no outcome changes that, and a keepalive must not depend on another lease's home group
			return queryReply{message: v}, nil
		}
		return queryReply{message: v}, s.State.Reservation(q.Namespace, q.Lock)
	})
}

// readHistory needs no outcome of a transaction, because an intent has ended no hold.
func (s *Shard) readHistory(q *shardpb.HistoryQuery) queryReply {
	if !s.ownsNamespace(q.Namespace) {
		return queryReply{err: lease.ErrWrongGroup}
	}
	return queryReply{message: s.State.History(q.Namespace, q.Lock)}
}

// readRemoteLease returns the locks that a remote lease holds or waits for in some namespaces.
func (s *Shard) readRemoteLease(now time.Duration, q *shardpb.RemoteLeaseQuery) queryReply {
	id := lease.IDFromBytes(q.Lease)
	return s.leader.participant.readResolved(now, func(time.Duration) (queryReply, []lease.Intent) {
		if slices.ContainsFunc(q.Namespaces, func(n string) bool { return !s.ownsNamespace(n) }) {
			return queryReply{err: lease.ErrWrongGroup}, nil
		}
		v := &leasepb.LeaseView{Lease: q.Lease}
		var met []lease.Intent
		for _, n := range q.Namespaces {
			held, intents := s.State.RemoteLease(id, n)
			v.Locks, met = append(v.Locks, held...), append(met, intents...)
			v.Waiting = append(v.Waiting, s.State.RemoteWaits(id, n)...)
		}
		return queryReply{message: v}, met
	})
}

func (s *Shard) readLease(now time.Duration, q *shardpb.LeaseQuery) queryReply {
	id := lease.IDFromBytes(q.Lease)
	if !s.State.OwnsHash(id.HomeHash()) {
		return queryReply{err: lease.ErrWrongGroup}
	}
	view := s.State.Lease
	if q.TimesOnly {
		view = s.State.LeaseTimes
	}
	v, ok := view(id)
	if !ok {
		return queryReply{err: lease.ErrLeaseNotFound}
	}
	v.ExpiresInMs, v.HeardMs = s.leader.leaseTimes(now, v.Lease)
	if tm := s.leader.timers.leaseTimers.find(id); tm != nil {
		v.RenewalMark, v.IsFenced = tm.renewalMark(), tm.isFenced
	}
	return queryReply{message: v}
}

func (s *Shard) listLocks(now time.Duration, q *shardpb.LocksQuery) queryReply {
	return s.startScan(now, q.Namespace, func(state *lease.State) (*shardpb.Page, []lease.Intent) {
		locks, next, met := state.Locks(lease.LockListOptions{
			Namespace: q.Namespace, NamePrefix: q.Prefix, StartAfter: q.After, HeldOnly: q.HeldOnly,
			Limit: int(q.Limit), Contains: q.Contains, IgnoreCase: q.IgnoreCase,
		})
		return &shardpb.Page{Locks: locks, More: next != ""}, met
	})
}

func (s *Shard) listNamespaces(now time.Duration, q *shardpb.NamespacesQuery) queryReply {
	return s.startScan(now, "", func(state *lease.State) (*shardpb.Page, []lease.Intent) {
		names, next := state.Namespaces(q.After, int(q.Limit))
		return &shardpb.Page{Namespaces: names, More: next != ""}, nil
	})
}

func (s *Shard) listLeases(now time.Duration, q *shardpb.LeasesQuery) queryReply {
	return s.startScan(now, q.Namespace, func(state *lease.State) (*shardpb.Page, []lease.Intent) {
		if q.LongestTtl {
			return findLongestTTL(state, q), nil
		}
		leases, more := findLeases(state, q)
		return &shardpb.Page{Leases: leases, More: more}, nil
	})
}

func findLeases(state *lease.State, q *shardpb.LeasesQuery) (leases []*leasepb.LeaseView, more bool) {
	after := lease.IDFromBytes(q.After)
	if q.DayOnly {
		return state.DayLeasePage(q.Namespace, after, int(q.Limit))
	}
	if q.LongOnly {
		return state.LongLeasePage(q.Namespace, after, int(q.Limit))
	}
	if q.Owner != "" && q.IgnoreCase {
		return state.LeasesOfOwnerInAnyCase(q.Owner, q.Namespace, after, int(q.Limit))
	}
	if q.Owner != "" {
		return state.LeasesOfOwner(q.Owner, q.Namespace, after, int(q.Limit))
	}
	return state.LeasesMatching(lockPatterns(q.Patterns), q.Namespace, after, int(q.Limit))
}

func lockPatterns(messages []*shardpb.LockPattern) []lease.LockPattern {
	patterns := make([]lease.LockPattern, len(messages))
	for i, p := range messages {
		patterns[i] = lease.LockPattern{Namespace: p.GetNamespace(), Lock: p.GetLock()}
	}
	return patterns
}

func (s *Shard) listJobs(now time.Duration, q *shardpb.JobsQuery) queryReply {
	return s.startScan(now, q.Namespace, func(state *lease.State) (*shardpb.Page, []lease.Intent) {
		jobs, more, met := state.Jobs(lease.JobListOptions{
			Namespace: q.Namespace, Lock: q.Lock, MonitoredOnly: q.MonitoredOnly, Patterns: lockPatterns(q.Patterns),
			Contains: q.Contains, After: q.After, Limit: int(q.Limit),
		})
		return &shardpb.Page{Jobs: jobs, More: more, LastJobEvictionUnixMs: state.LastJobEvictionMs()}, met
	})
}

// ttlScanLength is how many leases a group looks at in one scan for their TTL. That takes
// some milliseconds.
const ttlScanLength = 50_000

func findLongestTTL(state *lease.State, q *shardpb.LeasesQuery) *shardpb.Page {
	longest, ttl, last := state.LongestTTL(lease.IDFromBytes(q.After), ttlScanLength)
	return &shardpb.Page{
		Leases: []*leasepb.LeaseView{{Lease: longest[:], TtlMs: ttl}, {Lease: last[:]}},
		More:   last != lease.ID{},
	}
}

func (s *Shard) activeRanges() []*leasepb.HashRange { return rangeMessages(s.State.ActiveRanges()) }

func rangeMessages(ranges []lease.HashRange) (messages []*leasepb.HashRange) {
	for _, r := range ranges {
		messages = append(messages, &leasepb.HashRange{First: r.First, Last: r.Last})
	}
	return messages
}

// Bounds for the holders that the list of waits shows for each lock: maxDeadlockHolders in the
// search for deadlocks, else maxWaitHolders.
const (
	maxWaitHolders     = 10
	maxDeadlockHolders = 20
)

func (s *Shard) listWaits(now time.Duration, q *shardpb.WaitsQuery) queryReply {
	o := lease.WaitListOptions{Limit: int(q.Limit), HoldersOnly: q.HoldersOnly, MaxHolders: maxWaitHolders}
	var holding holdingWaiters
	if q.HoldersOnly {
		holding = s.leader.waiting.heldLeases.byLease()
		o.MaxHolders, o.HoldsOthers = maxDeadlockHolders, holding
	}
	count := int64(s.State.Stats().Waiters)
	return s.startScan(now, "", func(state *lease.State) (*shardpb.Page, []lease.Intent) {
		waits, more := state.Waits(o)
		return &shardpb.Page{Locks: waits, More: more, WaitsCount: count, HoldingWaiters: holding.messages(waits)}, nil
	})
}

// The methods below add times to views. Only a leader has the timers.

// unknownExpiry is the remaining time of a lease without a running TTL, or with one that
// only another leader knows.
const unknownExpiry = -1

// leaseTimes returns the remaining time of a lease, and the time since the last sign of life of
// its client, both in milliseconds. They are unknownExpiry and nil for a one-shot lease that waits
// for its first grant, and if only another leader knows them. If this leader has not heard from
// the client yet, the TTL that is left tells how long that is at least.
func (l *shardLeader) leaseTimes(now time.Duration, raw []byte) (expiresInMillis int64, heardMillis *int64) {
	tm := l.timers.leaseTimers.find(lease.IDFromBytes(raw))
	if tm == nil {
		return unknownExpiry, nil
	}
	// Under the promise of a longer, earlier TTL, more than the TTL is left. That alone would date the last sign of
	// life in the future, and a dead client would look alive until the promise ends.
	inheritedAt := max(l.inherited.electedAt, l.timers.lastMovedAt)
	heardAt := cmp.Or(tm.lastKeepaliveAt, min(tm.expiresAt-tm.fullDuration, inheritedAt))
	return l.timers.leaseTimers.remainingTime(now, tm).Milliseconds(), new(max(0, now-heardAt).Milliseconds())
}

func (l *shardLeader) fillHolderTimes(now time.Duration, h *leasepb.Holder) {
	h.ExpiresInMs, h.HeardMs = l.leaseTimes(now, h.Lease)
	if tm := l.timers.leaseTimers.find(lease.IDFromBytes(h.Lease)); tm != nil {
		h.TtlMs, h.RenewalMark, h.IsFenced = tm.fullDuration.Milliseconds(), tm.renewalMark(), tm.isFenced
	}
}

func (l *shardLeader) fillLockTimes(now time.Duration, v *leasepb.LockView) {
	for _, h := range v.Holders {
		l.fillHolderTimes(now, h)
	}
	if v.FoundHolder != nil {
		l.fillHolderTimes(now, v.FoundHolder)
	}
	if tm := l.timers.lockDelayTimers.find(lockDelayID{lockName{v.Namespace, v.Lock}, v.LockDelayIndex}); v.InLockDelay && tm != nil {
		v.LockDelayLeftMs = max(1, l.timers.lockDelayTimers.remainingTime(now, tm).Milliseconds()) // until an entry ends the lock-delay
	}
}

// completeResult adds the remaining times and the blocking locks to a result.
func (l *shardLeader) completeResult(now time.Duration, r *leasepb.Result) {
	if len(r.Lease) > 0 {
		r.ExpiresInMs = unknownExpiry
		if tm := l.timers.leaseTimers.find(lease.IDFromBytes(r.Lease)); tm != nil {
			r.ExpiresInMs = l.validityMillis(now, tm)
		}
	}
	for _, ref := range r.BlockedBy {
		if !l.shard.ownsNamespace(ref.Namespace) {
			continue
		}
		v := l.shard.State.Lock(ref.Namespace, ref.Lock)
		v.Queue = nil // the view has its length
		l.fillLockTimes(now, v)
		r.BlockingLocks = append(r.BlockingLocks, v)
	}
	if r.Code == leasepb.Code_LOCK_HELD && len(r.BlockingLocks) == 0 {
		r.BlockingLocks = l.blockingLocks
	}
	r.BlockedBy = nil
}
