package datagroup

import (
	"cmp"
	"time"

	"lockd/lease"
)

// Building a million timers takes longer than an election timeout, so a new leader builds those of leases and
// lock-delays lazily: when a request needs one, and otherwise in a scan that takes a page per turn.
//
// Such a timer is exactly the one that the leader would have built at its election (R25). An entry that starts or
// restarts a timer gives it to the leader, one that stops it removes it from the state, and checkpoints are only
// proposed for timers that the leader has. So a timer that is in the state but not at the leader has been unchanged
// since the election. It cannot fire before it is built, which makes an expiry late but never early (S3).

const (
	// timerPageSize is how many leases, and how many lock-delays, a scan examines in one turn.
	timerPageSize = 2048
	// timerPagePause ends the turn between two pages.
	timerPagePause = time.Millisecond
)

// timerScan visits the timers of all leases and lock-delays in the state. The zero value has finished.
type timerScan struct {
	cursors [2]lease.TimerID // zero at the end
	dueAt   time.Duration    // of the next page; 0 before the first and after the last
}

func newTimerScan() timerScan {
	return timerScan{cursors: [2]lease.TimerID{{Kind: lease.TimerLease}, {Kind: lease.TimerLockDelay}}}
}

func (s *timerScan) isFinished() bool { return s.cursors == [2]lease.TimerID{} }

// visitPage visits the next page if that is due. Tests with a small budget for entries get small pages too.
func (s *timerScan) visitPage(l *shardLeader, visit func(lease.TimerChange)) {
	if s.isFinished() || l.now < s.dueAt {
		return
	}
	s.advance(l.shard.State, cmp.Or(l.shard.config.EntryBudget, timerPageSize), visit)
	s.dueAt = l.now + timerPagePause
	if s.isFinished() {
		s.dueAt = 0
	}
}

func (s *timerScan) advance(state *lease.State, limit int, visit func(lease.TimerChange)) {
	for i, cursor := range s.cursors {
		if cursor != (lease.TimerID{}) {
			s.cursors[i] = state.ScanTimers(cursor, limit, visit)
		}
	}
}

// inheritedTimers builds the timers of the leases and lock-delays that a leader found at its election.
type inheritedTimers struct {
	leader    *shardLeader
	electedAt time.Duration
	scan      timerScan
}

// start builds the first page, and lets the heaps build the other timers on demand.
func (inherited *inheritedTimers) start(l *shardLeader) {
	*inherited = inheritedTimers{leader: l, electedAt: l.now, scan: newTimerScan()}
	l.timers.leaseTimers.buildMissing = func(id lease.ID) {
		inherited.buildByID(lease.TimerID{Kind: lease.TimerLease, Lease: id})
	}
	l.timers.lockDelayTimers.buildMissing = func(id lockDelayID) {
		inherited.buildByID(lease.TimerID{
			Kind: lease.TimerLockDelay, Namespace: id.namespace, Lock: id.lock, Number: id.index,
		})
	}
	inherited.buildPage()
}

func (inherited *inheritedTimers) buildPage() {
	inherited.scan.visitPage(inherited.leader, inherited.build)
	if inherited.scan.isFinished() {
		inherited.leader.timers.leaseTimers.buildMissing = nil
		inherited.leader.timers.lockDelayTimers.buildMissing = nil
	}
}

func (inherited *inheritedTimers) buildByID(id lease.TimerID) {
	if c, isRunning := inherited.leader.shard.State.Timer(id); isRunning {
		inherited.build(c)
	}
}

// build starts a timer as of the election, unless the leader has it.
func (inherited *inheritedTimers) build(c lease.TimerChange) {
	t := inherited.leader.timers
	switch {
	case inherited.isBuilt(c.ID):
	case c.ID.Kind == lease.TimerLease:
		t.leaseTimers.applyChange(inherited.electedAt, c.ID.Lease, c)
		t.trackPromise(inherited.electedAt, c)
	default:
		t.lockDelayTimers.applyChange(inherited.electedAt, timerLockDelayID(c.ID), c)
	}
}

func (inherited *inheritedTimers) isBuilt(id lease.TimerID) bool {
	if id.Kind == lease.TimerLease {
		return inherited.leader.timers.leaseTimers.timersByID[id.Lease] != nil
	}
	return inherited.leader.timers.lockDelayTimers.timersByID[timerLockDelayID(id)] != nil
}
