package datagroup

import (
	"slices"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// A lease can be alive although one of its locks was released or taken away, so a renewal alone does not show that the
// client may continue its work. A keepalive can therefore name locks, and fails unless the lease holds them (R24). This
// file checks those of one group. If a lock is only reserved for the lease, by a multi-lock that another group decides,
// the check has to query that group (R4).

// checkHeldLocks responds to the check of a keepalive, after its lease was renewed (R24).
func (s *Shard) checkHeldLocks(now time.Duration, q *shardpb.HeldLocksQuery) queryReply {
	id := lease.IDFromBytes(q.Lease)
	return s.leader.participant.readResolved(now, func(time.Duration) (queryReply, []lease.Intent) {
		holdings, met := s.findHoldings(id, q.Locks, shardpb.Holding_HOLDING_UNKNOWN)
		if len(met) == 0 || slices.Contains(holdings, shardpb.Holding_HOLDING_NOT_HELD) {
			// A certain loss decides the keepalive, so it does not wait for the outcomes of transactions.
			return queryReply{message: &shardpb.HeldLocks{Holdings: holdings}}, nil
		}
		// readResolved returns this result only if the transactions are still pending (R4).
		holdings, met = s.findHoldings(id, q.Locks, shardpb.Holding_HOLDING_NOT_HELD)
		return queryReply{message: &shardpb.HeldLocks{Holdings: holdings}}, met
	})
}

// findHoldings returns whether a lease holds each of the locks. A lock on which the lease has an intent gets the value
// reserved, and met has these intents.
func (s *Shard) findHoldings(
	id lease.ID, locks []*leasepb.ReleaseRef, reserved shardpb.Holding,
) (holdings []shardpb.Holding, met []lease.Intent) {
	holdings = make([]shardpb.Holding, len(locks))
	for i, l := range locks {
		if !s.ownsNamespace(l.Namespace) {
			continue
		}
		isHeld, intents := s.State.HoldsGrant(id, l.Namespace, l.Lock, l.Token)
		met = append(met, intents...)
		switch {
		case isHeld:
			holdings[i] = shardpb.Holding_HOLDING_HELD
		case len(intents) > 0:
			holdings[i] = reserved
		default:
			holdings[i] = shardpb.Holding_HOLDING_NOT_HELD
		}
	}
	return holdings, met
}
