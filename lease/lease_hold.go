package lease

import "lockd/lease/leasepb"

// A job's lease has a minimum hold, which each of its grants starts (lock_hold.go, R52). The length belongs to the
// lease, so its remote leases know it too. A job should also outlast an outage of the cluster, although its TTL is
// short so that its death is noticed. So the lease promises more than its TTL (R6): the hold at its first grant, and
// a floor with each keepalive.

// HoldFormat is the first format with minimum holds. An older replica would ignore them, and diverge.
const HoldFormat = uint64(oldNoHolds) + 1

const (
	// maxHoldMillis is the longest pause after a recovery, which must cover the holds that were lost (R26).
	maxHoldMillis = maxOrdinaryTTLMillis
	// maxPromiseFloorMillis bounds the outage that a job survives after its hold.
	maxPromiseFloorMillis = 5 * 60 * 1000
)

func isValidHold(millis int64) bool { return millis >= 0 && millis <= maxHoldMillis }

// refuseMalformedHold returns a refusal if one of the minimum holds that a command names is out of range, else nil.
func (s *State) refuseMalformedHold(millis ...int64) *leasepb.Result {
	for _, hold := range millis {
		if !isValidHold(s.holdInFormat(hold)) {
			return refuseWith(leasepb.Code_INVALID, "the minimum hold is out of range")
		}
	}
	return nil
}

// holdInFormat returns the minimum hold that a command names, or 0 if the group's format has none.
func (s *State) holdInFormat(millis int64) int64 {
	if s.followsOldRule(oldNoHolds) {
		return 0
	}
	return millis
}

// holdOfAcquire returns the minimum hold of the lease that an acquire or Prepare uses or creates.
func (s *State) holdOfAcquire(a *acquireContext) int64 {
	switch {
	case a.lease != nil:
		return a.lease.holdMillis
	case a.cmd.OneShot != nil:
		return s.holdInFormat(a.cmd.OneShot.HoldMs)
	}
	return a.leaseHoldMillis
}

// promiseFloorMillis returns the least time that each keepalive promises.
func (l *lease) promiseFloorMillis() int64 { return min(l.holdMillis/2, maxPromiseFloorMillis) }

// setPromise never lets a promise fall below what keepalives promise without an entry. So whatever waits for a promise
// covers them too: a new leader, a forced release, a reset and an old lease key (R6).
func (l *lease) setPromise(millis int64) {
	l.promisedMillis = millis
	if floor := l.promiseFloorMillis(); floor > max(millis, l.ttlMillis) {
		l.promisedMillis = floor
	}
}

func (c *stateChecker) checkHoldOfLease(l *lease) {
	if l.holdMillis == 0 {
		return
	}
	ok := c.subject("lease", l.id)
	ok(isValidHold(l.holdMillis) && !c.state.followsOldRule(oldNoHolds), "has a malformed minimum hold")
	ok(!l.hasTimer() || max(l.ttlMillis, l.promisedMillis) >= l.promiseFloorMillis(),
		"stores less than its keepalives promise")
}
