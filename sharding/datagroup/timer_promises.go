package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// When a TTL is shortened, the holder may still rely on a response that it received under the longer TTL. The log
// records how much longer that is, the promise, so that neither a new leader nor a forced release ends it early (R6,
// R14). The leader counts the promise down in the log, also while the lease is being renewed. Otherwise each new
// leader, and each lock-delay, would wait for all of it again.
//
// Unlike the checkpoint of a TTL (R25), that of a promise delays no keepalive: keepalives extend a lease by its
// current TTL and never extend the promise, so an entry that arrives late errs on the long side. The exception is a
// timer that a cancelled move has restarted meanwhile; see followLoweredPromise.
//
// A minimum hold begins as a promise too. Its keepalives may give more than the TTL, but never more than the floor
// below which the log does not lower that promise (R52).

// trackPromise schedules the checkpoints of a lease's promise when the timer of the lease starts, and cancels them when
// it stops.
func (t *leaderTimers) trackPromise(now time.Duration, c lease.TimerChange) {
	t.promiseTimers.applyChange(now, c.ID.Lease, lease.TimerChange{
		Duration: min(c.Duration/2, checkpointInterval),
		Stop:     c.Stop || c.Promised <= c.RenewsFor,
	})
}

func (l *shardLeader) mayCheckpointPromises() bool {
	return l.openEntries.promises == 0
}

// checkpointPromises proposes the remaining time of the promises that are due.
func (l *shardLeader) checkpointPromises() {
	if !l.mayCheckpointPromises() {
		return
	}
	due := l.timers.promiseTimers.fireExpired(l.now, checkpointBatch)
	cmd := &leasepb.CheckpointTimers{}
	for _, promise := range due {
		tm := l.timers.leaseTimers.timersByID[promise.id]
		if tm.isTTLChanging || tm.isDistrusted {
			continue // an entry with a newer promise may precede this one in the log
		}
		remaining := max(0, tm.promisedUntil-l.now+time.Millisecond-1) // rounded up
		cmd.Promises = append(cmd.Promises, &leasepb.PromiseCheckpoint{Lease: tm.id[:], RemainingMs: remaining.Milliseconds()})
	}
	if len(cmd.Promises) == 0 {
		l.reschedulePromises(due)
		return
	}
	l.openEntries.promises++
	l.proposeCommand(&leasepb.Command{Op: &leasepb.Command_CheckpointTimers{CheckpointTimers: cmd}}, func(error) {
		l.openEntries.promises--
		for _, promise := range due {
			l.followLoweredPromise(promise.id)
		}
		l.reschedulePromises(due) // after a failure, the next checkpoint makes up for this one
	})
}

// reschedulePromises schedules the next checkpoint of each promise that the log still has.
func (l *shardLeader) reschedulePromises(fired []*leaderTimer[lease.ID]) {
	for _, promise := range fired {
		if l.shard.State.HasPromise(promise.id) {
			dueAt := l.now + promise.fullDuration
			if tm := l.timers.leaseTimers.find(promise.id); tm != nil && tm.isLong() {
				dueAt = nextSharedCheckpoint(l.now)
			}
			l.timers.promiseTimers.rearmTimer(promise, dueAt)
		} else {
			l.timers.promiseTimers.stopTimer(promise.id)
		}
	}
}

// followLoweredPromise shortens a timer that a Thaw has restarted from the old promise while a checkpoint was on its
// way. Otherwise this leader would promise more than the log now keeps. The timer has been distrusted since the Thaw,
// so no client relies on it.
func (l *shardLeader) followLoweredPromise(id lease.ID) {
	tm := l.timers.leaseTimers.timersByID[id]
	if tm == nil || !tm.isDistrusted {
		return
	}
	if v, found := l.shard.State.Lease(id); found {
		tm.expiresAt = min(tm.expiresAt, l.now+time.Duration(max(v.TtlMs, v.PromisedMs))*time.Millisecond)
		tm.promisedUntil = min(tm.promisedUntil, tm.expiresAt)
		l.timers.leaseTimers.checkEarlier(tm, l.timers.leaseTimers.nextCheck(tm))
	}
}
