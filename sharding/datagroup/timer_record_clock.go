package datagroup

import (
	"math"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// A group remembers recent requests for a while, so that a retry does not take effect twice: single ones by their
// idempotency keys, and batches by their lanes. If each new leader restarted that time, the records would pile up until
// acquires are refused. So they expire by one clock in the replicated state, which the leader advances with AgeRecords
// entries and the next leader continues (R37). This file decides when such an entry is due.

const (
	// agingInterval is the pause between AgeRecords entries in a busy group. The start and the end of a retention can
	// each be that late.
	agingInterval = time.Second
	// A group with records but without traffic also logs its clock, or a failover would repeat all of the silence. The
	// pause is this fraction of the time to the next deadline, or of lease.KeyRetention if that is longer.
	idleAgingDivisor = 12

	never = math.MaxInt64
)

// recordClock is the leader's side of the clock by which keys and lanes expire (R37).
type recordClock struct {
	// offset is the leader's own time minus that of the clock.
	offset time.Duration
	// loggedAt and loggedSerial are the own time and the serial number of the last applied entry.
	loggedAt     time.Duration
	loggedSerial int64
	// startAt is when the retention of newer records is due to start; 0 if there are none.
	startAt time.Duration
	// postponedAt is when a pause of the process first delayed the next entry, or 0.
	postponedAt time.Duration
	retryAt     time.Duration
	isOpen      bool
	isAwaited   bool // a hand-over waits for the entry
}

// newRecordClock continues the clock from the log.
func newRecordClock(now time.Duration, state *lease.State) recordClock {
	logged := state.NextAgeRecords()
	return recordClock{offset: now - time.Duration(logged.ClockNs), loggedAt: now, loggedSerial: logged.LastSerial}
}

// ageRecords proposes an AgeRecords entry if one is due. It returns when to call it again, or 0.
func (l *shardLeader) ageRecords(resumed time.Duration) (wake time.Duration) {
	c, state := &l.recordClock, l.shard.State
	if c.isOpen {
		return 0
	}
	dueAt := max(c.dueAt(l.now, state), c.retryAt)
	if dueAt == never {
		c.isAwaited = false
		return 0
	}
	if dueAt > l.now {
		return dueAt
	}
	// Retries that arrived in time may still be in the sockets of a process that was paused (R-time).
	if resumed > 0 && !c.isAwaited {
		if c.postponedAt == 0 {
			c.postponedAt = l.now
		}
		if until := min(resumed+standstillGrace, c.postponedAt+maxPostponement); until > l.now {
			return until
		}
	}
	l.proposeAging()
	return 0
}

func (c *recordClock) dueAt(now time.Duration, state *lease.State) time.Duration {
	firstSerial, firstDeadline := state.AgingWork()
	dueAt := time.Duration(never)
	if firstSerial == never {
		c.startAt = 0
	} else {
		if c.startAt == 0 {
			c.startAt = now + agingInterval
		}
		dueAt = c.startAt
	}
	if firstDeadline != never {
		left := firstDeadline + c.offset - c.loggedAt
		if left <= 0 {
			return now // more than the last entry could delete
		}
		idlePause := max(left, lease.KeyRetention) / idleAgingDivisor
		dueAt = min(dueAt, c.loggedAt+min(max(left, agingInterval), idlePause))
	}
	if firstSerial <= c.loggedSerial || c.isAwaited && dueAt != never {
		return now
	}
	return dueAt
}

func (l *shardLeader) proposeAging() {
	c, proposedAt := &l.recordClock, l.now
	age := l.shard.State.NextAgeRecords()
	age.ClockNs = int64(proposedAt - c.offset)
	c.isOpen = true
	op := &leasepb.Command_AgeRecords{AgeRecords: age}
	l.proposeCommand(&leasepb.Command{Op: op}, func(err error) {
		c.isOpen, c.isAwaited = false, false
		if err != nil {
			c.retryAt = l.now + proposalRetryPause
			return
		}
		c.loggedAt, c.loggedSerial, c.startAt, c.postponedAt = proposedAt, age.LastSerial, 0, 0
	})
}

// logForHandOver makes an entry due, if the group has records.
func (c *recordClock) logForHandOver(now time.Duration, state *lease.State) {
	c.isAwaited = c.dueAt(now, state) != never
}
