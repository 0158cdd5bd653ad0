package sim

import (
	"slices"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// This file checks superseding requests (R33). Each has an owner and a lease of its own. The model orders them by their
// first events, and knows nothing of their keys.

// reasonSuperseded is the reason of the event that ends a superseded wait.
const reasonSuperseded = "superseded"

// supersedingRequest is the part of a trackedAcquire that follows supersede.
type supersedingRequest struct {
	supersedes bool
	rank       uint64 // 0 for none
	// arrival numbers the requests in the order in which they were first queued or granted. It is 0 before that.
	arrival int
	// successor is the owner of the request that has superseded this one, "" if none has.
	successor string
}

// vacatePlace handles the event of a superseded wait. The place stays in the queue until the successor takes it.
func (w *referenceModel) vacatePlace(name lockName, l *lockHistory, e *lease.Event) {
	w.sim.eventCounts["superseded waits"]++
	i := slices.IndexFunc(l.queue, func(q queueEntry) bool { return q.lease == e.Lease })
	if i < 0 || !l.queue[i].acquire.supersedes {
		w.sim.reportViolation("R33: %s is superseded, but does not wait for %v with supersede", e.Owner, name)
		return
	}
	l.queue[i].isVacant = true
}

// takePlace handles an event that queues or grants a. It reports whether a has taken the place of a superseded
// request.
func (w *referenceModel) takePlace(name lockName, l *lockHistory, a *trackedAcquire, e *lease.Event) bool {
	s := w.sim
	if !a.supersedes {
		return false
	}
	if a.successor != "" {
		s.reportViolation("R33: %s was superseded by %s, and has the event %s", e.Owner, a.successor, e.Type)
	}
	w.noteRank(name, l, a, e)
	if a.arrival == 0 {
		w.supersedingCount++
		a.arrival = w.supersedingCount
	} else if e.Type == leasepb.EventType_EVENT_QUEUED {
		s.eventCounts["superseding requests queued again"]++
	}
	i := slices.IndexFunc(l.queue, func(q queueEntry) bool {
		return q.acquire.supersedes && (q.isVacant || q.lease != e.Lease)
	})
	if i < 0 {
		return false
	}
	place := &l.queue[i]
	switch {
	case !place.isVacant:
		s.reportViolation("R33: %s has the event %s of %v, and %s still waits", e.Owner, e.Type, name, place.lease)
		return false
	case place.acquire.arrival >= a.arrival:
		s.reportViolation("R33: %s supersedes the request of %s for %v, which is not older", e.Owner, place.lease, name)
	}
	if i < len(l.queue)-1 {
		s.eventCounts["successors ahead of other waiters"]++
	}
	place.acquire.successor = e.Owner
	*place = queueEntry{lease: e.Lease, mode: e.Mode, eventIndex: place.eventIndex, order: place.order, acquire: a}
	a.queueEntryCount++
	return true
}

// checkPlacesTaken reports a request that the events of one entry have superseded without a successor.
func (w *referenceModel) checkPlacesTaken(events []lease.Event) {
	for _, e := range events {
		name := lockName{e.Namespace, e.Lock}
		if slices.ContainsFunc(w.lockHistories[name].queue, func(q queueEntry) bool { return q.isVacant }) {
			w.sim.reportViolation("R33: a request for %v is superseded, and none takes its place", name)
		}
	}
}

// checkSupersededAnswer checks the response that the acquire of an owner was superseded. If its wait had ended in
// another way, no event says so, and any newer request may be its successor.
func (s *Sim) checkSupersededAnswer(owner, successor string) {
	a, next := s.trackedAcquire(owner), s.trackedAcquire(successor)
	switch {
	case a.isOutranked(next):
		s.eventCounts["outranked requests"]++
	case !a.supersedes || a.arrival == 0 || next.arrival <= a.arrival:
		s.reportViolation("R33: %s is superseded by %s, which is no newer superseding request", owner, successor)
	case a.successor == "":
		s.eventCounts["retries superseded after their wait"]++
		a.successor = successor
	case a.successor != successor:
		s.reportViolation("R33: the response to %s names %s, but its successor is %s", owner, successor, a.successor)
	}
}
