package datagroup

import (
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Before a planned change of leader, before a node stops, and before a move, the leader logs the remaining time of its
// timers, so that the next leader continues them (R25). Waits need no checkpoint: the serving node sends each one again
// with the rest of its time.

const (
	// maxCheckpointAge is the age up to which a checkpoint is not repeated for a hand-over.
	maxCheckpointAge = 100 * time.Millisecond
	// maxRepeatedTime is the time that a hand-over may add to a lease that is being renewed. A checkpoint of a lease
	// costs a second entry at its next keepalive.
	maxRepeatedTime = time.Second
)

// checkpointAll responds to a CheckpointQuery when the checkpoints are applied, or after routing.MaxCheckpointDelay.
func (c *leaderCheckpoints) checkpointAll(now time.Duration) queryReply {
	l := c.leader
	l.now = now
	limit := l.shard.requests.ScaleTimeout(routing.MaxCheckpointDelay)
	l.timers.leaseTimers.handOverUntil = now + limit
	c.handOverScan = newTimerScan()
	c.scanForHandOver()
	l.coordinator.checkpointAllRounds()
	l.recordClock.logForHandOver(now, l.shard.State)
	return c.awaitCheckpoints(limit)
}

// checkpointRanges is checkpointAll for the ranges of a move, without which the target group would restart a minimum
// hold. It visits all their timers in one turn, as the Freeze does next. A lease that is being renewed gets no
// checkpoint, because that would delay its keepalives just before the move does.
func (c *leaderCheckpoints) checkpointRanges(now time.Duration, ranges []*leasepb.HashRange) queryReply {
	l := c.leader
	l.now = now
	l.shard.State.VisitTimersIn(ranges, c.queueForHandOver)
	return c.awaitCheckpoints(l.shard.requests.ScaleTimeout(routing.MaxCheckpointDelay))
}

func (c *leaderCheckpoints) awaitCheckpoints(limit time.Duration) queryReply {
	l := c.leader
	if c.areCheckpointsApplied() {
		return queryReply{message: &shardpb.SystemApplied{}}
	}
	d := l.newPromise(routing.ErrLeaderChanged)
	c.awaitedCheckpoints = append(c.awaitedCheckpoints, d)
	l.scheduleTask(limit, func() { d.Settle(&shardpb.SystemApplied{}, nil) })
	return queryReply{pending: d}
}

// continueHandOver responds to the CheckpointQueries if nothing is left to log.
func (c *leaderCheckpoints) continueHandOver() {
	if len(c.awaitedCheckpoints) == 0 || !c.areCheckpointsApplied() {
		return
	}
	for _, d := range c.awaitedCheckpoints {
		d.Settle(&shardpb.SystemApplied{}, nil)
	}
	c.awaitedCheckpoints = nil
}

func (c *leaderCheckpoints) areCheckpointsApplied() bool {
	l := c.leader
	if l.recordClock.isAwaited {
		return false
	}
	nextPromiseAt := l.timers.promiseTimers.firstCheckAt()
	isPromiseDue := l.mayCheckpointPromises() && nextPromiseAt != 0 && nextPromiseAt <= l.now
	queued := l.timers.leaseTimers.queuedCheckpoints() + l.timers.lockDelayTimers.queuedCheckpoints()
	return c.handOverScan.isFinished() && !isPromiseDue && queued+l.openEntries.checkpoints+l.openEntries.promises == 0
}

// scanForHandOver queues the checkpoints of the next page of timers, until the hand-over stops waiting for them.
func (c *leaderCheckpoints) scanForHandOver() {
	l := c.leader
	if l.now >= l.timers.leaseTimers.handOverUntil {
		c.handOverScan = timerScan{}
		return
	}
	c.handOverScan.visitPage(l, c.queueForHandOver)
}

func (c *leaderCheckpoints) queueForHandOver(timer lease.TimerChange) {
	l := c.leader
	if timer.ID.Kind == lease.TimerLockDelay {
		l.timers.lockDelayTimers.queueForHandOver(l.now, timerLockDelayID(timer.ID))
		return
	}
	l.timers.leaseTimers.queueForHandOver(l.now, timer.ID.Lease)
	l.timers.promiseTimers.expireNow(l.now, timer.ID.Lease)
}

// queueForHandOver queues a checkpoint of a running timer if the next leader would start it with too much time.
func (t *timerHeap[K]) queueForHandOver(now time.Duration, id K) {
	switch tm := t.find(id); {
	case now-tm.checkpointedAt <= maxCheckpointAge:
	case tm.isSilent(now):
		t.dueCheckpoints = append(t.dueCheckpoints, tm)
	case t.isDueForHandOver(now, tm):
		t.dueForHandOver = append(t.dueForHandOver, tm)
	}
}

// isDueForHandOver reports whether a lease needs a checkpoint although it is not silent.
func (t *timerHeap[K]) isDueForHandOver(now time.Duration, tm *leaderTimer[K]) bool {
	return now < t.handOverUntil && now-tm.lastKeepaliveAt >= maxRepeatedTime
}

// expireNow makes a timer due, if there is one.
func (t *timerHeap[K]) expireNow(now time.Duration, id K) {
	if tm := t.find(id); tm != nil && tm.nextCheckAt > now {
		tm.expiresAt = now
		t.checkEarlier(tm, now)
	}
}
