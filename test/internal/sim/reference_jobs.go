package sim

import (
	"slices"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// This file checks the due times (R49) and repeats (R50) of jobs. It knows what the clients have asked for, and the
// events of the lock, but not the history by which the state decides.

// jobStart is what an acquire says about the run of a job. It is zero for other acquires.
type jobStart struct {
	due      string
	isRepeat bool
}

// endedHold is a hold of a lock, as the event of its end shows it.
type endedHold struct {
	due        string
	token      uint64
	eventIndex uint64
	isRun      bool // it has reported a status, or has lost the lock
	// Only a holder that has reported a status has succeeded or failed.
	hasSucceeded, hasFailed bool
}

func (l *lockHistory) noteEndedHold(job jobStart, e *lease.Event) {
	l.endedHolds = append(l.endedHolds, endedHold{
		due: job.due, token: e.Token, eventIndex: e.Index,
		isRun:        e.HasExitStatus || e.Type != leasepb.EventType_EVENT_RELEASED,
		hasSucceeded: e.HasExitStatus && e.ExitStatus == 0, hasFailed: e.HasExitStatus && e.ExitStatus != 0,
	})
}

// hasSuccessFrom reports whether a hold that matches has succeeded, or any hold after it.
func hasSuccessFrom(holds []endedHold, matches func(endedHold) bool) bool {
	first := slices.IndexFunc(holds, matches)
	return first >= 0 && slices.ContainsFunc(holds[first:], func(h endedHold) bool { return h.hasSucceeded })
}

// checkJobGrant is called before checkGrant, which reports every lock-delay and waiter that a repeat has passed.
func (w *referenceModel) checkJobGrant(name lockName, l *lockHistory, job jobStart) {
	if job.isRepeat {
		w.checkRepeat(name, l)
		return
	}
	if job.due == "" {
		return
	}
	w.sim.eventCounts["runs with a due time"]++
	promised := l.endedHolds[max(0, len(l.endedHolds)-keptHolds):]
	if hasSuccessFrom(promised, func(h endedHold) bool { return h.isRun && h.due == job.due }) {
		w.sim.reportViolation("R49: %v is granted for %q, although that run has been made", name, job.due)
	}
}

// checkRepeat ends the lock-delay or the minimum hold of the failed run, and no other.
func (w *referenceModel) checkRepeat(name lockName, l *lockHistory) {
	var lastRun endedHold
	for _, h := range l.endedHolds {
		if h.isRun {
			lastRun = h
		}
	}
	if !lastRun.hasFailed {
		w.sim.reportViolation("R50: the job of %v is repeated, although its last run has reported no failure", name)
	}
	w.sim.eventCounts["repeats"]++
	w.waiveHolds(name, "a repeat", func(h *minimumHold) bool { return h.token == lastRun.token })
	i := slices.IndexFunc(l.lockDelays, func(d lockDelay) bool { return d.eventIndex == lastRun.eventIndex })
	if i >= 0 && l.lockDelays[i].until > w.sim.now {
		w.sim.eventCounts["repeats within a hold"]++
		l.lockDelays = slices.Delete(l.lockDelays, i, i+1)
	}
}

// checkJobRefusal is called when a client learns that the lock of its job is held.
func (w *referenceModel) checkJobRefusal(name lockName, job jobStart, why leasepb.JobRefusal) {
	if why == leasepb.JobRefusal_JOB_REFUSAL_NOT_REPEATED {
		w.sim.eventCounts["repeats refused"]++
	}
	if why != leasepb.JobRefusal_JOB_REFUSAL_DONE {
		return
	}
	w.sim.eventCounts["runs skipped"]++
	if !hasSuccessFrom(w.lockHistory(name).endedHolds, func(h endedHold) bool { return h.due == job.due }) {
		w.sim.reportViolation("R49: the run of %v for %q is skipped, although it has not been made", name, job.due)
	}
}
