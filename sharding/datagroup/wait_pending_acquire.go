package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/sharding/routing"
)

// While an acquire waits in a queue, the node that serves its client can close the call, or lose its link to the
// leader. The acquire would stay queued, and be granted a lock that nobody uses. So the open call reports both events
// here, and the leader cancels the wait unless the request returns within its grace period (R13,
// wait_grace_periods.go).

// pendingAcquire is an acquire that waits in the replicated queue of a lock. A later entry
// answers it. It belongs to the leader that applied its entry: when that leadership ends,
// the request fails, and its sender sends it to the next leader.
//
// A request without OnSettled is inherited: it was sent to an earlier leader, or to another
// group. Its serving node is expected to send it again.
type pendingAcquire struct {
	routing.Promise
	leader         *shardLeader
	waitingAttempt lease.WaitingAttempt // the target of a Cancel
	waitingSince   time.Duration
	hasKey         bool // it has an idempotency key
	// intentResolver is set for a queued Prepare of a remote lease.
	intentResolver *intentResolver
}

// Abandon notes that the serving node has closed the call.
func (pending *pendingAcquire) Abandon() {
	pending.detach(pending.leader.waiting.grace.afterClosedCall(pending.hasKey))
}

// LoseLink notes that the link to the serving node is lost. That node may send the request again.
func (pending *pendingAcquire) LoseLink() {
	pending.detach(pending.leader.waiting.grace.afterLostLink())
}

// detach begins the grace period d of an acquire that still waits and has lost its call. A Prepare gets none.
func (pending *pendingAcquire) detach(d *detachment) {
	switch {
	case pending.IsSettled:
	case !pending.waitingAttempt.IsPrepare:
		pending.leader.waiting.grace.cancelWaitAfter(d, pending.waitingAttempt)
	case pending.intentResolver != nil:
		// A Prepare ends with its transaction, and outlasts the coordinator that sent it. The transaction
		// may be over, so query the home group soon (R12).
		pending.leader.participant.noteReserved(pending.leader.now, pending.intentResolver)
	}
}
