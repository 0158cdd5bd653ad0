package sim

import (
	"cmp"
	"time"

	"lockd/lease"
)

const (
	// maxTimerDelay is how late an expired lease, wait, lock-delay or idempotency key may
	// be removed while its group keeps its leader.
	maxTimerDelay = time.Second
	// turnsPerTimerEnd is the number of turns between the end of a timer and its effect. The
	// leader confirms a keepalive that has arrived, notices the end, the followers write the
	// entry, they acknowledge it, and the leader applies it: five steps. Before each step, a
	// turn that has just begun has to end, and an entry can be refused and proposed again.
	turnsPerTimerEnd = 12
	// keepalivePostponement is how long a lease can outlive its TTL because keepalives have
	// arrived that the leader has not confirmed.
	keepalivePostponement = 3 * time.Second
	// transactionSlack is how much longer than its wait a request may try while no other
	// holder is known to block it.
	transactionSlack   = 1500 * time.Millisecond
	timerCheckInterval = 500 * time.Millisecond
)

// runningTimer is a timer that a committed entry has started and no entry has stopped.
type runningTimer struct {
	group     *groupRecord
	startedAt time.Duration
	duration  time.Duration
	remaining time.Duration // of its last checkpoint, 0 for none
}

// timeLeft returns the time with which a new leader starts the timer.
func (tm runningTimer) timeLeft() time.Duration { return cmp.Or(tm.remaining, tm.duration) }

// trackTimer records the start or the end of a timer.
func (w *referenceModel) trackTimer(r *groupRecord, c *lease.TimerChange) {
	id := r.ownTimerID(c.ID)
	if !c.Stop {
		w.runningTimers[id] = runningTimer{group: r, startedAt: w.sim.now, duration: c.Duration, remaining: c.Remaining}
		return
	}
	if tm, ok := w.runningTimers[id]; ok {
		w.checkTimer(id, tm)
		delete(w.runningTimers, id)
	}
}

// checkTimer reports a timer that should have ended long ago.
func (w *referenceModel) checkTimer(id lease.TimerID, tm runningTimer) {
	s := w.sim
	if !s.cfg.WithoutFaults || s.cfg.startFaults != nil {
		return
	}
	since := max(tm.startedAt, tm.group.lastLeaderAt) // a new leader starts the timer again
	within := maxTimerDelay + turnsPerTimerEnd*s.cfg.turnDuration
	switch id.Kind {
	case lease.TimerLease:
		within += keepalivePostponement
		l := w.leaseLifetime(id.Lease)
		since = max(since, l.runsSince, l.lastKeepaliveAt)
		within += l.hold // its grant and its keepalives promise no more
	case lease.TimerIdempotencyKey, lease.TimerLane:
		within += recordSlack + turnsPerTimerEnd*s.cfg.turnDuration
	case lease.TimerWait:
		within += transactionSlack
	}
	if late := s.now - since - time.Duration(float64(tm.timeLeft())*maxClockRate); late > within {
		s.reportViolation("R-time: timer %+v of %s still runs %s after its deadline", id, tm.timeLeft(), late)
	}
}

// checkAllTimers checks all running timers, now and periodically.
func (w *referenceModel) checkAllTimers() {
	for id, r := range w.groupRecords {
		if w.sim.leaderOf(id) == nil {
			r.lastLeaderAt = w.sim.now // without a leader no timer runs
		}
	}
	for id, tm := range w.runningTimers {
		w.checkTimer(id, tm)
	}
	w.checkAllWaits()
	w.sim.scheduleAfter(timerCheckInterval, w.checkAllTimers)
}
