package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/sharding/shardpb"
)

// Before a leader responds to a keepalive, it confirms with a round of heartbeats that it still leads (R5). That round
// is most of the cost of a renewal, unless it is the next regular one. This file decides how long a keepalive may wait
// for that, which is its patience. It has none if a caller may be waiting for the response, or if the holder may be
// short of time.

const (
	// timeLeftPerPatience leaves a holder nearly all its time for an outage that begins during the wait.
	timeLeftPerPatience = 40
	// maxPatience is far below the second after which the libraries send a renewal to another node too.
	maxPatience = 250 * time.Millisecond
)

// patience implements overload.Policy.Patience. Only a punctual renewal in the background has any (R5).
func (s *Shard) patience(now time.Duration, query any) time.Duration {
	k, isKeepalive := query.(*shardpb.KeepaliveQuery)
	if !isKeepalive || !k.InBackground || len(k.Locks) > 0 || len(k.Leases) != len(lease.ID{}) || s.leader == nil {
		return 0
	}
	timers := &s.leader.timers.leaseTimers
	timer := timers.find(lease.ID(k.Leases))
	if timer == nil {
		return 0
	}
	// A new leader has restarted the timer, so the holder may have far less time left than that shows.
	mayBeLate := timer.isSilent(now) || timer.hasCheckpoint
	// A renewal that follows another closely is a retry, or its caller waits for it.
	isEarly := now-timer.lastKeepaliveAt < timer.fullDuration/4
	if mayBeLate || isEarly || timer.hasPendingRenewal() {
		return 0
	}
	return min(timers.remainingTime(now, timer)/timeLeftPerPatience, maxPatience)
}
