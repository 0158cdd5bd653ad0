package sim

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// This file checks ranks (R41). The model takes the greatest rank among the requests that have had an event.

// rankRetention is longer than any simulation, and than any lock-delay in one.
const rankRetention = 24 * time.Hour

// noteRank handles an event that queues or grants a superseding request, before the request has its arrival.
func (w *referenceModel) noteRank(name lockName, l *lockHistory, a *trackedAcquire, e *lease.Event) {
	if a.rank != 0 && a.rank < l.rank {
		w.sim.reportViolation("R41: rank %d has the event %s of %v after rank %d", a.rank, e.Type, name, l.rank)
	}
	if a.arrival == 0 && a.rank != 0 {
		l.rank, l.rankedAt = a.rank, w.sim.now
	}
}

// followRanks compares the model with the state after an entry, whose events the model has seen.
func (w *referenceModel) followRanks(r *groupRecord, cmd *leasepb.Command, o *lease.Outcome) {
	// A retry of the clearing has the same result, and stops no timer.
	isStop := func(c lease.TimerChange) bool { return c.Stop && c.ID.Kind == lease.TimerLockDelay }
	if c := cmd.GetClearRank(); c != nil && slices.ContainsFunc(o.Timers, isStop) {
		w.sim.eventCounts["ranks cleared"]++
		w.lockHistory(lockName{c.Lock.Namespace, c.Lock.Lock}).rank = 0
	}
	for _, lock := range cmd.GetAcquire().GetLocks() {
		if !r.fullState.OwnsHash(lease.HashNamespace(lock.Namespace)) {
			continue
		}
		name, want := lockName{lock.Namespace, lock.Lock}, uint64(0)
		if l := w.lockHistories[name]; l != nil {
			want = l.rank
		}
		if got := r.fullState.Lock(lock.Namespace, lock.Lock).Rank; got != want {
			w.sim.reportViolation("R41: %v has the rank %d, and should have %d", name, got, want)
		}
	}
	for _, c := range cmd.GetCheckpointTimers().GetLockDelays() {
		w.checkRankCheckpoint(r, c)
	}
}

// checkRankCheckpoint reports a checkpoint from which the next leader would end a rank too early.
func (w *referenceModel) checkRankCheckpoint(r *groupRecord, c *leasepb.LockDelayCheckpoint) {
	name := lockName{c.LockDelay.Lock.Namespace, c.LockDelay.Lock.Lock}
	timer, isRunning := r.fullState.Timer(lease.TimerID{
		Kind: lease.TimerLockDelay, Namespace: name.namespace, Lock: name.lock, Number: c.LockDelay.Index,
	})
	if !isRunning || timer.Duration != rankRetention {
		return
	}
	w.sim.eventCounts["checkpoints of ranks"]++
	passed := time.Duration(float64(w.sim.now-w.lockHistory(name).rankedAt) * maxClockRate * maxClockRate)
	if timer.Remaining+passed < rankRetention {
		w.sim.reportViolation("R41: the rank of %v has %v left after at most %v", name, timer.Remaining, passed)
	}
}

// loseRanks handles the reset of a group. To the history, an operator has cleared the ranks of its locks.
func (w *referenceModel) loseRanks(lost *lease.State) {
	byName := func(a, b lockName) int {
		return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.lock, b.lock))
	}
	for _, name := range slices.SortedFunc(maps.Keys(w.lockHistories), byName) {
		if l := w.lockHistories[name]; l.rank != 0 && lost.OwnsHash(lease.HashNamespace(name.namespace)) {
			l.rank = 0
			w.sim.world.History.RecordOperation(history.Operation{
				Client: -1, Kind: history.KindClearRank, Namespace: name.namespace, Lock: name.lock,
				Outcome: history.OutcomeDone, CalledAt: int64(w.sim.now), ReturnedAt: int64(w.sim.now),
			})
		}
	}
}

// statsOfRanks returns the totals of a group that has nothing but the ranks of its locks, apart from their size.
func (w *referenceModel) statsOfRanks(group *lease.State) (st lease.Stats) {
	namespaces := make(map[string]bool)
	for name, l := range w.lockHistories {
		if l.rank != 0 && group.OwnsHash(lease.HashNamespace(name.namespace)) {
			namespaces[name.namespace] = true
			st.Locks++
		}
	}
	st.Namespaces = len(namespaces)
	return st
}

// isOutranked reports whether next has given its lock a greater rank than that of a.
func (a *trackedAcquire) isOutranked(next *trackedAcquire) bool {
	return a.rank != 0 && next.rank > a.rank && next.arrival != 0
}
