package consensus

import "time"

// Under light load, the cost of an entry is that of its round: the messages to the followers, and an fsync on each
// replica. An entry that no client waits for therefore stays in the leader's queue for up to a tenth of the
// heartbeat interval, and shares the round of the next proposal. The queue keeps its order, so a later proposal never
// overtakes a deferred one.

// deferral describes the deferred proposals of a leader, which are the first in its queue.
type deferral struct {
	count int
	until time.Duration // when they are appended at the latest; 0: there are none
}

// defersProposals reports whether all queued proposals may wait for a later turn.
func (r *Replica) defersProposals(now time.Duration) bool {
	d, queue := &r.leadership.deferral, r.pendingProposals.queued
	policy := r.admission.policy
	if policy == nil || policy.MayDefer == nil || r.leadership.leadingTerm == 0 || len(queue) == 0 {
		return false
	}
	for d.count < len(queue) && policy.MayDefer(queue[d.count].Data) {
		d.count++
	}
	if d.until == 0 {
		d.until = now + r.config.Heartbeat/10
	}
	if d.count == len(queue) && now < d.until {
		return true
	}
	*d = deferral{}
	return false
}
