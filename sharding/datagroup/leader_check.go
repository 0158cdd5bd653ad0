package datagroup

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"math"

	"lockd/lease"
)

// A leader keeps timers and open requests beside the replicated state, and updates them after each entry. If it missed
// an update, a lease might never expire, a waiter might get no response, or memory might leak, all without an error.
// Tests call the checks in this file to find such differences.

// CheckLeader returns an error if the leader does not match the replicated state: each lease, wait and lock-delay has a
// timer, each queue entry has a queued request, and there are no others. It returns nil if this replica does not lead.
// It is for tests, and must be called on the group's goroutine.
func (s *Shard) CheckLeader() error {
	if s.leader == nil {
		return nil
	}
	if err := s.leader.checkInvariants(); err != nil {
		return fmt.Errorf("leader of group %d in term %d: %w", s.id, s.leader.term, err)
	}
	return nil
}

// CheckIdle returns an error if the leader still stores data of requests. Call it when no request
// is in flight. It is for tests and needs the group's goroutine, like CheckLeader.
func (s *Shard) CheckIdle() error {
	l := s.leader
	if l == nil {
		return nil
	}
	if len(l.waiting.queuedRequests) > 0 || l.openEntries != (openEntries{}) {
		return fmt.Errorf("leader of group %d in term %d: %d queued requests and open entries %+v are left", s.id, l.term, len(l.waiting.queuedRequests), l.openEntries)
	}
	c, p := &l.coordinator, &l.participant
	left := map[string]int{
		"transaction attempts":             len(c.transactionAttempts),
		"outcome promises":                 len(c.outcomePromises),
		"delayed Finish commands":          len(c.delayedFinishes),
		"unresolved intents":               len(c.unresolvedIntents),
		"acknowledgments of Finish":        len(c.resolvedIntentsAcks),
		"terminations":                     len(c.terminatingLeases),
		"delayed terminations":             len(c.delayedTerminations),
		"acknowledgments of Drop":          len(c.terminationAcks),
		"requests blocked on terminations": len(c.blockedOnTermination),
		"postponed reports":                len(c.postponedEmptyReports),
		"unsent reports":                   len(p.unusedRemoteNamespaces),
		"intent resolvers":                 len(p.intentResolvers),
		"delayed tasks":                    len(l.delayedTasks),
	}
	maps.DeleteFunc(left, func(_ string, n int) bool { return n == 0 })
	if len(left) > 0 {
		return fmt.Errorf("leader of group %d in term %d is not idle: %v", s.id, l.term, left)
	}
	if n := len(l.waiting.grace.detachments); n > 0 {
		return fmt.Errorf("group %d: %d grace periods are left", s.id, n)
	}
	if b := &l.blockingQueries; b.waitingCount > 0 || len(b.waitingByLock) > 0 {
		return fmt.Errorf("group %d: %d blocking queries are left", s.id, b.waitingCount)
	}
	return nil
}

func (l *shardLeader) checkInvariants() error {
	needed := newTimers(l.now, l.shard.State.Timers)
	rest := l.inherited.scan // a timer may be missing only if the scan has yet to reach it
	rest.advance(l.shard.State, math.MaxInt, func(c lease.TimerChange) {
		if !l.inherited.isBuilt(c.ID) {
			needed.applyChange(l.now, lease.TimerChange{ID: c.ID, Stop: true})
		}
	})
	if err := cmp.Or(
		checkTimers(&l.timers.leaseTimers, &needed.leaseTimers), checkTimers(&l.timers.waitTimers, &needed.waitTimers),
		checkTimers(&l.timers.lockDelayTimers, &needed.lockDelayTimers),
	); err != nil {
		return err
	}
	waits := 0
	for w := range iter.Seq[lease.WaitingAttempt](l.shard.State.WaitingAttempts) {
		waits++
		if waiter := l.waiting.queuedRequests[w.Attempt]; waiter == nil || waiter.waitingAttempt != w {
			return fmt.Errorf("no queued request for %+v", w)
		}
	}
	if err := l.checkTransactions(); err != nil {
		return err
	}
	if waits != len(l.waiting.queuedRequests) {
		return fmt.Errorf("%d attempts wait, and there are %d queued requests", waits, len(l.waiting.queuedRequests))
	}
	return nil
}

// checkTimers returns an error if a leader does not have the timers that the next leader would
// start, or does not know of their checkpoints.
func checkTimers[K comparable](own, needed *timerHeap[K]) error {
	for id, next := range needed.timersByID {
		tm := own.timersByID[id]
		if tm == nil {
			return fmt.Errorf("no timer for %+v", id)
		}
		if next.hasCheckpoint && !tm.hasCheckpoint && !tm.isCheckpointOpen {
			return fmt.Errorf("%+v has a checkpoint that its leader does not know", id)
		}
	}
	if len(own.timersByID) != len(needed.timersByID) {
		return fmt.Errorf("%d timers of type %T run, and %d are needed", len(own.timersByID), own, len(needed.timersByID))
	}
	return nil
}

// checkTransactions returns an error if a pending transaction has no attempt, an intent no
// resolver, or an ended lease no termination.
func (l *shardLeader) checkTransactions() error {
	for n := range iter.Seq[lease.TransactionID](l.shard.State.Transactions) {
		if t := l.shard.State.Transaction(n); !t.Committed && l.coordinator.transactionAttempts[n] == nil {
			return fmt.Errorf("no attempt carries out transaction %s", t.ID)
		}
	}
	for n, attempt := range l.coordinator.transactionAttempts {
		if t := l.shard.State.Transaction(n); attempt.early == nil && (t == nil || t.Committed) {
			return fmt.Errorf("transaction %s has an attempt, and is not pending", n)
		}
	}
	for x := range iter.Seq[lease.Intent](l.shard.State.Intents) {
		if !l.shard.State.OwnsHash(x.Transaction.HomeHash) && l.participant.intentResolvers[x.Transaction] == nil {
			return fmt.Errorf("no resolver for intent %+v", x)
		}
	}
	for id := range l.shard.State.EndedLeases {
		if !l.coordinator.terminatingLeases[id] {
			return fmt.Errorf("no termination of lease %s, which has locks in other groups", id)
		}
	}
	return nil
}
