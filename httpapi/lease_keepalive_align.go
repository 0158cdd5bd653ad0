package httpapi

import (
	"sync/atomic"
	"time"

	"lockd/lease"
)

// A renewal that arrives alone costs several times as much as one in a crowd, because it wakes the node, and then the
// leader. The libraries renew when two thirds of the TTL are left of what the last response has promised. So a node
// promises slightly less than it could, such that the next renewals of many clients fall due at the same moment.
//
// A shorter promise is always safe (S3). The holder renews earlier by the same amount, so it survives as long an
// outage. The clocks of the clients and the delays of their links do not matter. Those of the nodes only decide whether
// the crowds of different nodes reach a leader together.

const (
	// stepsPerTTL bounds the part of the TTL that a promise loses.
	stepsPerTTL = 40
	// delaysPerTTL exempts slow renewals. The libraries pause for a tenth of the TTL after any response, so after a slow
	// one they could not renew earlier.
	delaysPerTTL = 30
	// maxCrowd bounds the leases that fall due together at one node, and so for how long they delay an acquire.
	maxCrowd = 64
	// longestStep is halved until it fits, so that the moments of all TTLs and nodes coincide.
	longestStep = time.Second
)

// renewalAligner is safe for concurrent use. Its counts may be slightly off, which only changes the size of crowds.
type renewalAligner struct {
	second    atomic.Int64 // the Unix time of count
	count     atomic.Int64
	lastCount atomic.Int64
}

// countRenewals adds renewals, and returns their rate: the number in the last full second that had any, or in the
// current one if that is greater.
func (a *renewalAligner) countRenewals(now time.Time, count int) (perSecond int64) {
	// Requests complete out of order, so one of the previous second must not begin a new count.
	if second, current := now.Unix(), a.second.Load(); second != current && second != current-1 {
		if a.second.CompareAndSwap(current, second) {
			a.lastCount.Store(a.count.Swap(0))
		}
	}
	return max(a.count.Add(int64(count)), a.lastCount.Load())
}

// align shortens the promises in the response to a background renewal.
func (a *renewalAligner) align(receivedAt time.Time, results []lease.KeepaliveResult) {
	perSecond := time.Duration(a.countRenewals(receivedAt, len(results)))
	for i := range results {
		result := &results[i]
		// A promise differs from the TTL also for a long lease, and under the promise of an earlier, longer TTL.
		delay := result.TTL - result.ExpiresIn
		if result.Err != nil || delay < 0 || delay > result.TTL/delaysPerTTL {
			continue
		}
		step := longestStep
		for step > result.TTL/stepsPerTTL || step*perSecond > maxCrowd*time.Second {
			step /= 2
		}
		dueAt := receivedAt.Add(result.ExpiresIn - result.TTL*2/3)
		result.ExpiresIn -= dueAt.Sub(dueAt.Truncate(step))
	}
}
