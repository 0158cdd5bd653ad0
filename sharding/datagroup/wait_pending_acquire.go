package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/sharding/routing"
)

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
func (w *pendingAcquire) Abandon() { w.detach(w.leader.waiting.grace.afterClosedCall(w.hasKey)) }

// LoseLink notes that the link to the serving node is lost. That node may send the request again.
func (w *pendingAcquire) LoseLink() { w.detach(w.leader.waiting.grace.afterLostLink()) }

func (w *pendingAcquire) detach(d *detachment) {
	switch {
	case w.IsSettled:
	case !w.waitingAttempt.IsPrepare:
		w.leader.waiting.grace.cancelWaitAfter(d, w.waitingAttempt)
	case w.intentResolver != nil:
		// A Prepare ends with its transaction, and outlasts the coordinator that sent it. The transaction
		// may be over, so query the home group soon (R12).
		w.leader.participant.noteReserved(w.leader.now, w.intentResolver)
	}
}
