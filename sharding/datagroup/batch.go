package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// laneUse identifies the last use of a lane's record, as a ForgetLanes command does.
type laneUse struct {
	lane  [16]byte
	index uint64
}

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
			o.ExpiresInMs = timers.remainingTime(now, tm).Milliseconds()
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

// forgetLanes deletes the records of lanes after their retention time (R31).
func (l *shardLeader) forgetLanes() {
	proposeExpired(l, &l.timers.laneTimers, &l.openEntries.laneForgets, maxForgets, forgetBatch, forgetLanesCommand)
}

func forgetLanesCommand(fired []*leaderTimer[laneUse]) *leasepb.Command {
	forget := &leasepb.ForgetLanes{}
	for _, tm := range fired {
		forget.Lanes = append(forget.Lanes, &leasepb.LaneRef{Lane: tm.id.lane[:], Index: tm.id.index})
	}
	return &leasepb.Command{Format: lease.BatchFormat, Op: &leasepb.Command_ForgetLanes{ForgetLanes: forget}}
}
