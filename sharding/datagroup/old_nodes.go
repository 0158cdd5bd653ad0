package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// What a leader does for nodes of an earlier release, during a rolling upgrade.

// clearEndedPromise removes a promise that is over from the log of a group that cannot count it down yet, because its
// cluster still has nodes of an earlier release. It follows a keepalive. It must not follow a change of the TTL: its
// entry would have the new TTL without the new promise, and could commit alone.
func (l *shardLeader) clearEndedPromise(now time.Duration, id lease.ID) {
	if l.shard.State.Format() >= lease.PromiseFormat {
		return
	}
	if tm := l.timers.leaseTimers.timersByID[id]; tm != nil && tm.promisedUntil > 0 && now >= tm.promisedUntil && !tm.isTTLChanging {
		l.proposeTTL(tm, tm.fullDuration, 0, func(error) {}) // a later keepalive tries again
	}
}

// isOldDirect reports whether an older node has sent an acquire directly to the group of its locks. No group has a
// record of such an acquire, so its Cancel goes to the holders, which know their recipients.
func isOldDirect(op *leasepb.Acquire) bool { return op.LockGroupDecision != 0 }
