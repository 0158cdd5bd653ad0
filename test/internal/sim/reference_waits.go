package sim

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// This file checks that a wait does not outlive its request (R13). Otherwise the lock goes to a client that has long
// given up, and stays taken for a whole TTL. The check knows only when clients' requests began and ended, and nothing
// of how a leader learns of that.

// maxOrphanedWait is how long a queue entry may outlive its last request in an undisturbed cluster.
const maxOrphanedWait = 4 * time.Second

// openCalls counts the requests of an acquire or a lease that have no response yet, and whose client still waits.
type openCalls struct {
	count       int
	lastSentAt  time.Duration
	lastEndedAt time.Duration
}

// noteOpenCall records that a client sends a command, and returns the function that records the end of the request.
// Only its first call counts.
func (s *Sim) noteOpenCall(cmd *leasepb.Command) (end func()) {
	acquire := cmd.GetAcquire()
	if acquire == nil {
		return func() {}
	}
	owner := cmp.Or(acquire.Owner, acquire.OneShot.GetOwner())
	counters := []*openCalls{&s.trackedAcquire(owner).calls}
	if acquire.OneShot == nil {
		counters = append(counters, &s.reference.leaseLifetime(lease.IDFromBytes(acquire.Lease)).acquires)
	}
	for _, calls := range counters {
		calls.count++
		calls.lastSentAt = s.now
	}
	return sync.OnceFunc(func() {
		for _, calls := range counters {
			calls.count--
			calls.lastEndedAt = s.now
		}
	})
}

// noteLatePrepare counts a duplicate of a Prepare as a request that has just ended. It can queue a transaction that is
// long over, and the participant needs the usual time to find that out (R12).
func (s *Sim) noteLatePrepare(p *leasepb.Prepare) {
	s.reference.leaseLifetime(lease.IDFromBytes(p.Acquire.Lease)).acquires.lastEndedAt = s.now
}

// checkAllWaits checks every queue entry. It is called periodically.
func (w *referenceModel) checkAllWaits() {
	if w.sim.isDisturbed() {
		w.lastDisturbedAt = w.sim.now
		return
	}
	for name, l := range w.lockHistories {
		for _, q := range l.queue {
			age := w.orphanedFor(name, q)
			if age > 0 {
				w.sim.eventCounts["orphaned waits"]++
			}
			if age > w.orphanLimit() {
				w.sim.reportViolation("R13: %s still waits for %v, %s after its last request ended", q.lease, name, age)
			}
		}
	}
}

// checkGrantedWait checks the queue entry, if any, that a grant has just ended.
func (w *referenceModel) checkGrantedWait(name lockName, l *lockHistory, id lease.ID) {
	i := slices.IndexFunc(l.queue, func(q queueEntry) bool { return q.lease == id })
	if i < 0 || w.sim.isDisturbed() {
		return
	}
	if age := w.orphanedFor(name, l.queue[i]); age > w.orphanLimit() {
		w.sim.reportViolation("R13: %v is granted to %s, %s after its last request ended", name, id, age)
	}
}

func (w *referenceModel) orphanLimit() time.Duration {
	return maxOrphanedWait + 2*turnsPerTimerEnd*w.sim.cfg.turnDuration
}

// orphanedFor returns for how long no request has been open for a queue entry. It counts only the time since the last
// fault, move, or election in the groups of the lock and the lease.
func (w *referenceModel) orphanedFor(name lockName, q queueEntry) time.Duration {
	// Requests of one lease share a queue entry, and that of a one-shot lease is known only by its owner.
	ofLease, ofOwner := w.leaseLifetime(q.lease).acquires, q.acquire.calls
	if ofLease.count > 0 || ofOwner.count > 0 {
		return 0
	}
	since := max(ofLease.lastEndedAt, ofOwner.lastEndedAt, w.lastDisturbedAt, w.lastMoveStepAt)
	for _, hash := range []uint64{lease.HashNamespace(name.namespace), q.lease.HomeHash()} {
		r := w.groupOwning(hash)
		if r == nil {
			return 0 // a frozen range does not change (R7)
		}
		since = max(since, r.lastLeaderAt)
	}
	return w.sim.now - since
}

// isDisturbed reports whether a fault is active that can delay a leader, or hide a closed connection from it. Nodes
// that are down are no such fault.
func (s *Sim) isDisturbed() bool {
	for _, link := range s.network.links {
		if link.isCut || link.extraDelay > 0 || link.lossRate > 0 {
			return true
		}
	}
	for _, until := range s.faults.refusesProposalsUntil {
		if s.now < until {
			return true
		}
	}
	return slices.ContainsFunc(s.nodes, func(n *simulatedNode) bool {
		isSlow := n.load.isPaused || n.load.isStarved || n.load.isBusy || n.disk.isHung || n.disk.slowSyncTime > 0
		return n.bootID != 0 && (isSlow || n.disk.writer.isWriteSlow)
	})
}
