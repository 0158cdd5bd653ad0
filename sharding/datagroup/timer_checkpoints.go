package datagroup

import (
	"container/heap"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// A checkpoint is the remaining time of a lease or a lock-delay in the log. The next leader
// starts the timer from there (R25). Keepalives write no entries, so only a silent lease may
// have a checkpoint: one without a keepalive for half of its TTL. From the proposal of its
// checkpoint on, the leader answers a keepalive of that lease only when a renewal was applied.
// Before a planned change of leader, all timers get a checkpoint (timer_handover.go).
//
// A long lease counts as silent after checkpointInterval, because a crash would otherwise add weeks to it.

const (
	checkpointBatch      = 1024 // leases per entry; of lock-delays lockDelayBatch
	maxCheckpointEntries = 4
	// checkpointPause is the pause between entries that are not full.
	checkpointPause = 100 * time.Millisecond
	// checkpointInterval is the longest time between two checkpoints of one timer, if half of its
	// full duration is longer.
	checkpointInterval = time.Minute
)

// checkpointDueAt returns when the next checkpoint is due, unless a keepalive arrives before.
func (tm *leaderTimer[K]) checkpointDueAt() time.Duration {
	if tm.isDistrusted {
		return 0 // its renewal was not proposed
	}
	if tm.isLong() {
		return tm.longCheckpointDueAt()
	}
	half := tm.fullDuration / 2
	if !tm.hasCheckpoint {
		return max(tm.checkpointedAt, tm.lastKeepaliveAt) + half
	}
	if half < checkpointInterval {
		return tm.checkpointedAt + half
	}
	return nextSharedCheckpoint(tm.checkpointedAt)
}

// longCheckpointDueAt is checkpointDueAt for a long lease. Even its first checkpoint shares an entry with the others.
func (tm *leaderTimer[K]) longCheckpointDueAt() time.Duration {
	if tm.lastKeepaliveAt == 0 {
		return nextSharedCheckpoint(tm.checkpointedAt)
	}
	return nextSharedCheckpoint(max(tm.checkpointedAt, tm.lastKeepaliveAt+checkpointInterval))
}

// nextSharedCheckpoint returns the next multiple of the interval, at which timers share entries and wake-ups. Rounding
// down keeps the bound: no checkpoint is due later than one interval after the last.
func nextSharedCheckpoint(after time.Duration) time.Duration {
	return after.Truncate(checkpointInterval) + checkpointInterval
}

// isSilent tells whether the client has sent no keepalive for so long that its lease needs checkpoints, or none to this
// leader.
func (tm *leaderTimer[K]) isSilent(now time.Duration) bool {
	silentAfter := tm.fullDuration / 2
	if tm.isLong() {
		silentAfter = checkpointInterval
	}
	return tm.lastKeepaliveAt == 0 || now >= tm.lastKeepaliveAt+silentAfter
}

// nextCheck returns when a running timer expires, or is due for a checkpoint.
func (t *timerHeap[K]) nextCheck(tm *leaderTimer[K]) time.Duration {
	if !t.usesCheckpoints {
		return tm.expiresAt
	}
	return min(tm.expiresAt, max(tm.checkpointDueAt(), t.resumedAt+standstillGrace))
}

// checkRunning queues a checkpoint that is due, and returns when to look at the timer again.
func (t *timerHeap[K]) checkRunning(now time.Duration, tm *leaderTimer[K]) time.Duration {
	if tm.expiresAt <= now {
		return tm.expiresAt
	}
	next := t.nextCheck(tm)
	if next <= now {
		t.dueCheckpoints = append(t.dueCheckpoints, tm)
		next = tm.expiresAt
	}
	return next
}

// checkEarlier makes sure that a timer is looked at when at has come.
func (t *timerHeap[K]) checkEarlier(tm *leaderTimer[K], at time.Duration) {
	if tm.heapIndex != firingIndex && at < tm.nextCheckAt {
		tm.nextCheckAt = at
		heap.Fix(t, tm.heapIndex)
	}
}

func (t *timerHeap[K]) queuedCheckpoints() int { return len(t.dueCheckpoints) + len(t.dueForHandOver) }

// takeDueCheckpoints removes up to limit timers from the queue and returns those that still
// need a checkpoint. The caller proposes them.
func (t *timerHeap[K]) takeDueCheckpoints(now time.Duration, limit int) (due []*leaderTimer[K]) {
	for checks := 0; checks < maxTimerChecks && len(due) < limit && t.queuedCheckpoints() > 0; checks++ {
		queue := &t.dueCheckpoints
		if len(*queue) == 0 {
			queue = &t.dueForHandOver
		}
		tm := (*queue)[0]
		*queue = (*queue)[1:]
		switch {
		case t.timersByID[tm.id] != tm, tm.heapIndex == firingIndex, tm.isCheckpointOpen, tm.isTTLChanging, tm.expiresAt <= now:
		case !tm.isSilent(now) && !t.isDueForHandOver(now, tm):
			t.checkEarlier(tm, t.nextCheck(tm))
		default:
			tm.isCheckpointOpen = true
			due = append(due, tm)
		}
	}
	return due
}

// closeCheckpoints is called with the outcome of an entry that gave timers a checkpoint, or
// renewed them. If the outcome is unknown, the leadership has ended.
func (t *timerHeap[K]) closeCheckpoints(now, proposedAt time.Duration, timers []*leaderTimer[K], isRenewal bool, err error) {
	if err != nil && !routing.CertainlyNotDone(err) {
		return
	}
	for _, tm := range timers {
		if t.timersByID[tm.id] != tm {
			continue
		}
		tm.isCheckpointOpen = false
		if err != nil {
			t.checkEarlier(tm, now+proposalRetryPause)
			continue
		}
		tm.hasCheckpoint, tm.isDistrusted, tm.checkpointedAt = !isRenewal, false, proposedAt
		t.checkEarlier(tm, t.nextCheck(tm))
	}
}

// remainingMillis returns the remaining time for a checkpoint. It is never less than what
// clients were told.
func (tm *leaderTimer[K]) remainingMillis(now time.Duration) int64 {
	return (tm.expiresAt - now + time.Millisecond - 1).Milliseconds()
}

// leaderCheckpoints are the checkpoints of a shardLeader.
type leaderCheckpoints struct {
	leader *shardLeader
	// renewedLeases have a checkpoint, and a keepalive has arrived.
	renewedLeases []*leaderTimer[lease.ID]
	// checkpointAt is when an entry that is not full may follow.
	checkpointAt time.Duration
	// handOverScan finds the timers that need a checkpoint before a hand-over.
	handOverScan timerScan
	// awaitedCheckpoints are the answers to CheckpointQuery.
	awaitedCheckpoints []*routing.Promise
}

// renewCheckpoint proposes a renewal if the log has a checkpoint of the lease. It returns true
// if a keepalive must not be answered yet, because the log has or may get a checkpoint (R25).
func (c *leaderCheckpoints) renewCheckpoint(tm *leaderTimer[lease.ID]) (isRefused bool) {
	if tm.hasCheckpoint && !tm.isCheckpointOpen && tm.heapIndex != firingIndex {
		tm.isCheckpointOpen = true
		c.renewedLeases = append(c.renewedLeases, tm)
	}
	return tm.hasCheckpoint || tm.isCheckpointOpen
}

// proposeCheckpoints proposes the renewals and the checkpoints that are due.
func (c *leaderCheckpoints) proposeCheckpoints() {
	c.scanForHandOver()
	for len(c.renewedLeases) > 0 && c.leader.openEntries.checkpoints < maxCheckpointEntries {
		batch := c.renewedLeases[:min(len(c.renewedLeases), checkpointBatch)]
		c.renewedLeases = c.renewedLeases[len(batch):]
		c.proposeCheckpoint(batch, nil, true)
	}
	leases, delays := &c.leader.timers.leaseTimers, &c.leader.timers.lockDelayTimers
	for c.leader.openEntries.checkpoints < maxCheckpointEntries && (c.leader.now >= c.checkpointAt || len(c.awaitedCheckpoints) > 0) {
		silent, closed := leases.takeDueCheckpoints(c.leader.now, checkpointBatch), delays.takeDueCheckpoints(c.leader.now, lockDelayBatch)
		if len(silent)+len(closed) == 0 {
			break
		}
		if len(silent) < checkpointBatch && len(closed) < lockDelayBatch {
			c.checkpointAt = c.leader.now + checkpointPause
		}
		c.proposeCheckpoint(silent, closed, false)
	}
	c.continueHandOver()
}

// nextWakeup returns when proposeCheckpoints has more to do, or 0.
func (c *leaderCheckpoints) nextWakeup() time.Duration {
	l := c.leader
	queued := l.timers.leaseTimers.queuedCheckpoints() + l.timers.lockDelayTimers.queuedCheckpoints()
	if queued == 0 || l.openEntries.checkpoints >= maxCheckpointEntries {
		return c.handOverScan.dueAt
	}
	return consensus.EarlierTime(c.handOverScan.dueAt, max(c.checkpointAt, l.now+timerPagePause))
}

func (c *leaderCheckpoints) proposeCheckpoint(leases []*leaderTimer[lease.ID], delays []*leaderTimer[lockDelayID], isRenewal bool) {
	cmd, proposedAt := &leasepb.CheckpointTimers{}, c.leader.now
	for _, tm := range leases {
		m := &leasepb.LeaseCheckpoint{Lease: tm.id[:]}
		if !isRenewal {
			m.RemainingMs = tm.remainingMillis(c.leader.now)
		}
		cmd.Leases = append(cmd.Leases, m)
	}
	for _, tm := range delays {
		cmd.LockDelays = append(cmd.LockDelays, &leasepb.LockDelayCheckpoint{LockDelay: lockDelayRef(tm), RemainingMs: tm.remainingMillis(c.leader.now)})
	}
	c.leader.openEntries.checkpoints++
	c.leader.proposeCommand(&leasepb.Command{Op: &leasepb.Command_CheckpointTimers{CheckpointTimers: cmd}}, func(err error) {
		c.leader.openEntries.checkpoints--
		c.leader.timers.leaseTimers.closeCheckpoints(c.leader.now, proposedAt, leases, isRenewal, err)
		c.leader.timers.lockDelayTimers.closeCheckpoints(c.leader.now, proposedAt, delays, false, err)
	})
}

func lockDelayRef(tm *leaderTimer[lockDelayID]) *leasepb.LockDelayRef {
	return &leasepb.LockDelayRef{Lock: &leasepb.LockRef{Namespace: tm.id.namespace, Lock: tm.id.lock}, Index: tm.id.index}
}

// distrustMovedTimers is called for the timers that a Thaw or an Activate has started. An
// entry that was proposed before the range was frozen can be applied behind it, and give a
// lease an old checkpoint, a lower promise or another TTL, or end it. A renewal is applied behind
// all of these. Until then, a lock that a thawed lease gets is promised for no time.
func (c *leaderCheckpoints) distrustMovedTimers(changes []lease.TimerChange, isThaw bool) {
	open := &c.leader.openEntries
	hasOlderEntries := open.checkpoints+open.promises+open.expires+open.ttlChanges > 0
	for i := range changes {
		if tm := c.leader.timers.leaseTimers.timersByID[changes[i].ID.Lease]; changes[i].ID.Kind == lease.TimerLease && tm != nil {
			tm.lastKeepaliveAt = 0
			c.leader.timers.lastMovedAt = c.leader.now
			tm.hasCheckpoint = tm.hasCheckpoint || hasOlderEntries
			if isThaw && hasOlderEntries {
				tm.isDistrusted = true
				c.overwriteOlderEntries(tm)
			}
		}
	}
}

// overwriteOlderEntries queues the entry after which a thawed timer is trusted again. For a long lease that is a
// checkpoint: after a renewal, the next leader or the next move would restart its whole TTL.
func (c *leaderCheckpoints) overwriteOlderEntries(tm *leaderTimer[lease.ID]) {
	if !tm.isLong() {
		c.renewCheckpoint(tm)
		return
	}
	timers := &c.leader.timers.leaseTimers
	timers.dueCheckpoints = append(timers.dueCheckpoints, tm)
}
