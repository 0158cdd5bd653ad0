package sim

import (
	"slices"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// This file checks requests for any one of several locks (R40). That they overtake nobody follows from checkGrant.

// reasonOtherLock is the reason of the event with which a granted request leaves its other queues.
const reasonOtherLock = "other_lock"

func alternativesOf(a *leasepb.Acquire) (names []lockName) {
	if a.Any {
		for _, l := range a.Locks {
			names = append(names, lockName{l.Namespace, l.Lock})
		}
	}
	return names
}

// checkAlternatives checks the locks that have events in an entry, against the state of its group afterwards.
func (w *referenceModel) checkAlternatives(state *lease.State, events []lease.Event) {
	isGrant := func(e lease.Event) bool { return e.Type == leasepb.EventType_EVENT_ACQUIRED }
	mayOpenLock := func(e lease.Event) bool {
		return isGrant(e) || e.Type == leasepb.EventType_EVENT_RELEASED && w.appliedCommand.GetBatch() != nil
	}
	for i, e := range events {
		name, a := lockName{e.Namespace, e.Lock}, w.sim.trackedAcquire(e.Owner)
		if isGrant(e) && a.alternatives != nil {
			// A later grant of the same entry can empty the queue of a lock that this one had to pass over.
			// A later operation of the same batch can release it.
			w.checkGrantedAlternative(state, a, &e, !slices.ContainsFunc(events[i+1:], mayOpenLock))
		}
		queue := w.lockHistory(name).queue
		isHeadAlternative := len(queue) > 0 && queue[0].acquire.alternatives != nil
		if isHeadAlternative && w.isOpen(state, name) && !state.HasUnfinishedWork() {
			w.sim.reportViolation("R40: %s waits for any lock, although %v is free", queue[0].lease, name)
		}
	}
}

func (w *referenceModel) checkGrantedAlternative(state *lease.State, a *trackedAcquire, e *lease.Event, isLast bool) {
	w.sim.eventCounts["granted alternatives"]++
	granted := slices.Index(a.alternatives, lockName{e.Namespace, e.Lock})
	if granted < 0 || a.heldLocks[e.Lease] > 1 {
		w.sim.reportViolation("R40: %s asks for one of %v, and gets %s as one of %d",
			e.Owner, a.alternatives, e.Lock, a.heldLocks[e.Lease])
	}
	for i, name := range a.alternatives {
		queue := w.lockHistory(name).queue
		if slices.ContainsFunc(queue, func(q queueEntry) bool { return q.lease == e.Lease }) {
			w.sim.reportViolation("R40: %s has got %s, and still waits for %v", e.Owner, e.Lock, name)
		}
		if i >= granted {
			continue
		}
		w.sim.eventCounts["alternatives passed over"]++
		if isLast && len(queue) == 0 && w.isOpen(state, name) {
			w.sim.reportViolation("R40: %s gets %s, although it prefers %v, which is free", e.Owner, e.Lock, name)
		}
	}
}

// isOpen reports whether only its queue can keep a lock from an exclusive request.
func (w *referenceModel) isOpen(state *lease.State, name lockName) bool {
	if len(w.lockHistory(name).holders) > 0 || !state.OwnsHash(lease.HashNamespace(name.namespace)) {
		return false
	}
	v := state.Lock(name.namespace, name.lock)
	return !v.Reserved && !v.InLockDelay
}
