package datagroup

import (
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
)

// NamedLocks are the locks that have metrics of their own. All groups of a node share them, so the counters outlast
// a move of the lock and the removal of a replica. A nil *NamedLocks has no locks.
//
// A leader publishes the summary of a named lock whenever an entry changes it. A scrape only reads that, so it can
// neither give a group work nor wait for one.
type NamedLocks struct {
	locks  []*namedLock
	byName map[api.LockName]*namedLock
}

type namedLock struct {
	name             api.LockName
	position         int // in NamedLocks.locks and Shard.lockSummaries
	grants, expiries atomic.Uint64
}

// NewNamedLocks ignores duplicates, and returns nil if there are no names.
func NewNamedLocks(names []api.LockName) *NamedLocks {
	if len(names) == 0 {
		return nil
	}
	n := &NamedLocks{byName: make(map[api.LockName]*namedLock)}
	for _, name := range names {
		if n.byName[name] == nil {
			l := &namedLock{name: name, position: len(n.locks)}
			n.locks, n.byName[name] = append(n.locks, l), l
		}
	}
	return n
}

func (n *NamedLocks) all() []*namedLock {
	if n == nil {
		return nil
	}
	return n.locks
}

// Samples returns one sample of each lock, with its state if one of the shards leads it. Any goroutine may call it.
func (n *NamedLocks) Samples(shards []*Shard, now time.Time) (samples []metrics.LockSample) {
	for _, l := range n.all() {
		sample := metrics.LockSample{
			Namespace: l.name.Namespace, Lock: l.name.Lock, Grants: l.grants.Load(), Expiries: l.expiries.Load(),
		}
		for _, shard := range shards {
			if s := shard.lockSummaries[l.position].Load(); s != nil {
				sample.State = &metrics.LockState{
					Holders: s.Holders, Waiters: s.Waiters, Owners: s.Owners,
					PermitsUsed: s.PermitsUsed, PermitsLimit: s.PermitsLimit,
					OldestHold: ageAt(now, s.FirstGrantedAtUnixMs), OldestWait: ageAt(now, s.FirstQueuedAtUnixMs),
				}
				sample.Runs = s.Runs
			}
		}
		samples = append(samples, sample)
	}
	return samples
}

// observeNamedLocks is called for each applied entry. changesAll is set if the entry has given the group its first
// range or a new format, either of which can change the summaries of locks that it has not touched.
//
// The events of an entry count on the node that led its term. A term has one leader, so no event counts twice, and a
// restarted process has led none of the terms that it replays. Counting only while leading would lose the entries
// that commit after their leader has stepped down.
func (s *Shard) observeNamedLocks(term uint64, outcome *lease.Outcome, changesAll bool) {
	named := s.config.NamedLocks
	if named == nil || term != s.lastLedTerm {
		return
	}
	for i := range outcome.Events {
		named.countEvent(&outcome.Events[i])
	}
	if s.leader == nil {
		return
	}
	if changesAll || outcome.ActiveRangesChanged {
		s.publishNamedLocks()
		return
	}
	for namespace, lock := range outcome.ChangedLocks {
		if l := named.byName[api.LockName{Namespace: namespace, Lock: lock}]; l != nil {
			s.publishNamedLock(l)
		}
	}
}

func (n *NamedLocks) countEvent(e *lease.Event) {
	isGrant := e.Type == leasepb.EventType_EVENT_ACQUIRED
	if !isGrant && e.Type != leasepb.EventType_EVENT_EXPIRED {
		return
	}
	l := n.byName[api.LockName{Namespace: e.Namespace, Lock: e.Lock}]
	if l == nil {
		return
	}
	if isGrant {
		l.grants.Add(1)
	} else {
		l.expiries.Add(1)
	}
}

func (s *Shard) publishNamedLocks() {
	for _, l := range s.config.NamedLocks.all() {
		s.publishNamedLock(l)
	}
}

func (s *Shard) publishNamedLock(l *namedLock) {
	var summary *lease.LockSummary
	if s.leader != nil && s.ownsNamespace(l.name.Namespace) {
		summary = new(s.State.SummarizeLock(l.name.Namespace, l.name.Lock))
	}
	s.lockSummaries[l.position].Store(summary)
}
