package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// grantMarker sets Result.QueuedMs in one result of each new grant of an entry.
//
// A long wait consists of overlapping attempts, which all get its grant. The attempt that began it has ended long ago,
// so they all look like retries, and each knows only its own part of the wait. Without the mark, the metrics of their
// nodes could count neither one grant nor the whole wait.
type grantMarker struct {
	transactionAge time.Duration // of the request that the entry has decided, if there is one
	markedToken    uint64        // the results of one request follow each other
}

func (l *shardLeader) newGrantMarker(proposed time.Duration, o *lease.Outcome) (m grantMarker) {
	for _, id := range o.DecidedTransactions {
		if attempt := l.coordinator.transactionAttempts[id]; attempt != nil {
			m.transactionAge = max(0, attempt.age(proposed))
		}
	}
	return m
}

// mark is called with the result of each granted attempt whose node still waits for it.
func (m *grantMarker) mark(a *lease.AttemptResult, r *leasepb.Result) {
	queued, isNew := a.NewGrantWait()
	if !isNew {
		return
	}
	var token uint64 // the greatest one is new, whereas the lease may have held other locks of the request
	for _, g := range r.Grants {
		token = max(token, g.Token)
	}
	if token == m.markedToken {
		return
	}
	if queued == 0 {
		queued = m.transactionAge
	}
	m.markedToken, r.QueuedMs = token, new(max(queued.Milliseconds(), r.WaitedMs))
}
