package httpapi

import (
	"time"

	"lockd/lease/leasepb"
)

// A machine that loses power closes no connection. Each of its waiters would be granted the lock in turn, and keep it
// for a TTL. So a request must not stay queued for much longer than a TTL after its client's last sign of life (R47).
const (
	// deadWaitMargin is the time beyond a TTL for which a dead client's request may stay queued. It leaves a second of
	// the promised five to late timers and to the expiry of the last grant.
	deadWaitMargin = 4 * time.Second
	// keyedWaitGrace is how long the leader keeps a keyed wait whose connection has closed, by default (R13).
	keyedWaitGrace = time.Second
	// maxProbedTTL stands for all longer TTLs. Those are often a minimum hold or a long lease, which a dead waiter had
	// better not get at all.
	maxProbedTTL = time.Minute
)

// maxClientSilence returns after how much silence the client of an acquire counts as dead. needsProbes is false if the
// request ends in time anyway, as those of lockd's clients do.
func maxClientSilence(op *leasepb.Acquire, hasKey bool) (silence time.Duration, needsProbes bool) {
	// The node does not know the TTL of an existing lease. That needs no haste: a dead client's lease expires, and
	// its waits end with it.
	ttl := maxProbedTTL
	if op.OneShot != nil {
		ttl = min(time.Duration(op.OneShot.TtlMs)*time.Millisecond, maxProbedTTL)
	}
	silence = ttl + deadWaitMargin
	needsProbes = time.Duration(op.WaitMs)*time.Millisecond > silence
	if hasKey {
		silence -= keyedWaitGrace
	}
	return silence, needsProbes
}
