package datagroup

import (
	"fmt"
	"time"

	"lockd/api"
	"lockd/lease"
)

// If a group has lost most of its replicas for good, the recovered data may lack grants whose holders are still
// working. So the recovery includes a pause without grants, in which those holders must stop. It cannot last for the
// TTL of a long lease, which may be 90 days. So a long lease keeps others out for its whole TTL, but one grant or
// renewal permits its holder to work for an hour at most (R26).

// errTTLChangesKind is the leader's own guard. The serving node refuses such a change first, and explains it.
var errTTLChangesKind = fmt.Errorf("%w: a lease is long from its creation, or never", lease.ErrRefused)

func (tm *leaderTimer[K]) isLong() bool { return api.IsLongTTL(tm.fullDuration) }

// validityMillis returns for how long a grant or a renewal permits work. Every such response gets its time here,
// whereas views show the whole remaining time (R26).
func (l *shardLeader) validityMillis(now time.Duration, tm *leaderTimer[lease.ID]) int64 {
	remaining := l.timers.leaseTimers.remainingTime(now, tm)
	if !tm.isLong() {
		return remaining.Milliseconds()
	}
	if tm.isFenced {
		return 0 // a replayed grant would act as a renewal, and outlast the pause of the restore
	}
	return min(remaining, api.LongLeaseValidity).Milliseconds()
}
