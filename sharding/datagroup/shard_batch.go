package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// A client can send many acquires and releases in one batch, whose result has an outcome for each (R31). The replicated
// state has no clock, so it cannot say how long the lease of a grant has left. The leader adds that from its timers. A
// replica that does not lead marks it as unknown.

// completeOutcomes adds the remaining time of its lease to each grant of a batch. A replayed grant may be old, so
// the client cannot compute that time from the TTL (R31).
func (l *shardLeader) completeOutcomes(now time.Duration, outcomes []*leasepb.BatchOutcome) {
	timers := &l.timers.leaseTimers
	for _, o := range outcomes {
		if len(o.Lease) == 0 {
			continue
		}
		// Without a timer, a later operation of the batch has ended the lease, and no time remains.
		if tm := timers.find(lease.IDFromBytes(o.Lease)); tm != nil {
			o.ExpiresInMs = l.validityMillis(now, tm)
		}
	}
}

// markExpiriesUnknown completes a result at a replica that has no timers.
func markExpiriesUnknown(r *leasepb.Result) {
	r.ExpiresInMs = unknownExpiry
	for _, o := range r.Outcomes {
		if len(o.Lease) > 0 {
			o.ExpiresInMs = unknownExpiry
		}
	}
}
