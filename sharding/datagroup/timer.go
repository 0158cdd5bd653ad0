package datagroup

import (
	"cmp"
	"container/heap"
	"iter"
	"time"

	"lockd/lease"
)

// Leases, waits and lock-delays must end when their time is over, and a lease never sooner (S3). Only the leader
// measures that time (R-time). When a timer runs out, a keepalive that arrived in time may still be unread after a
// pause of the process, or be waiting for the leader to confirm that it leads (R5). The leader then postpones the
// expiry, within a bound. Once it has proposed the entry that ends a lease, the timer is firing, and no keepalive
// extends it (R6).

// Limits for the delay of timers. Keepalives that arrived in time may still wait in this
// process (R-time).
const (
	// standstillGrace is the time without expiries after the process was paused. The
	// requests that clients sent during the pause are still in its sockets.
	standstillGrace = time.Second
	// maxPostponement is the maximum total delay of a timer, caused by pauses of the
	// process and by keepalives without a confirmation. The pauses themselves do not count:
	// no timer can fire in them.
	maxPostponement = 3 * time.Second
)

// maxTimerChecks bounds the timers that one turn looks at. The next turn goes on.
const maxTimerChecks = 10_000

// leaderTimers are all timers of one term of a group's leader (R-time). They do not read a
// clock: the time is an argument. They return the expired timers to the caller, which
// proposes the entry that ends them. One goroutine owns them.
//
// Each kind has its own heap. So the end of a request's wait does not queue behind a
// hundred thousand leases that expire at the same time.
type leaderTimers struct {
	leaseTimers     timerHeap[lease.ID]
	waitTimers      timerHeap[lease.AttemptID]
	lockDelayTimers timerHeap[lockDelayID]
	// promiseTimers fire when the promise of a lease is due for a checkpoint (timer_promises.go).
	promiseTimers timerHeap[lease.ID]
	// lastMovedAt is when a move last started the timer of a lease here. Only reads use it.
	lastMovedAt time.Duration
}

type lockName struct{ namespace, lock string }

// lockDelayID identifies a lock-delay, as an EndLockDelay command does.
type lockDelayID struct {
	lockName
	index uint64
}

// newTimers starts the given timers: from their checkpoints (R25), or else in full. No
// leader knows how much of their time passed under an earlier leader (S3).
func newTimers(now time.Duration, all iter.Seq[lease.TimerChange]) *leaderTimers {
	t := &leaderTimers{}
	t.leaseTimers.usesCheckpoints, t.lockDelayTimers.usesCheckpoints = true, true
	for c := range all {
		if c.ID.Kind == lease.TimerIdempotencyKey || c.ID.Kind == lease.TimerLane {
			break // they come last, and expire by the recordClock
		}
		switch id := c.ID; id.Kind {
		case lease.TimerLease:
			t.leaseTimers.appendTimer(now, id.Lease, c)
			t.trackPromise(now, c)
		case lease.TimerWait:
			t.waitTimers.appendTimer(now, timerAttemptID(id), c)
		case lease.TimerLockDelay:
			t.lockDelayTimers.appendTimer(now, timerLockDelayID(id), c)
		}
	}
	heap.Init(&t.leaseTimers)
	heap.Init(&t.waitTimers)
	heap.Init(&t.lockDelayTimers)
	return t
}

// applyChange starts or stops the timer that an applied entry names.
func (t *leaderTimers) applyChange(now time.Duration, c lease.TimerChange) {
	switch id := c.ID; id.Kind {
	case lease.TimerLease:
		t.trackPromise(now, c)
		switch tm := t.leaseTimers.timersByID[id.Lease]; {
		case tm == nil || c.Stop:
		case tm.heapIndex == firingIndex:
			tm.fullDuration, tm.isTTLChanging = c.Duration, false // the lease got another TTL, but the proposed Expire ends it (R6)
			return
		case tm.isDistrusted:
			thawedEnd := tm.expiresAt
			tm.setDuration(now, c) // further entries from before the cancelled move can follow
			if tm.isLong() && tm.isCheckpointOpen {
				tm.expiresAt = min(tm.expiresAt, thawedEnd) // the log keeps no more until the next renewal
			}
			t.leaseTimers.checkEarlier(tm, t.leaseTimers.nextCheck(tm))
			return
		}
		if tm := t.leaseTimers.applyChange(now, id.Lease, c); tm != nil {
			tm.lastKeepaliveAt = now // a request of the client has started it
		}
	case lease.TimerWait:
		t.waitTimers.applyChange(now, timerAttemptID(id), c)
	case lease.TimerLockDelay:
		t.lockDelayTimers.applyChange(now, timerLockDelayID(id), c)
	}
}

func timerLockDelayID(id lease.TimerID) lockDelayID {
	return lockDelayID{lockName{id.Namespace, id.Lock}, id.Number}
}

func timerAttemptID(id lease.TimerID) lease.AttemptID {
	return lease.AttemptID{Boot: id.Boot, Number: id.Number}
}

func (t *leaderTimers) setResumedAt(at time.Duration) {
	t.leaseTimers.resumedAt, t.waitTimers.resumedAt, t.lockDelayTimers.resumedAt = at, at, at
}

// leaderTimer is the timer of a lease, a wait or a lock-delay.
type leaderTimer[K comparable] struct {
	id           K
	fullDuration time.Duration
	renewsFor    time.Duration // see lease.TimerChange
	// expiresAt is the end of the timer that clients may rely on. The heap is ordered by
	// nextCheckAt. A keepalive usually changes only expiresAt; fireExpired corrects the heap when
	// nextCheckAt has come. nextCheckAt is later than expiresAt while the timer is postponed.
	expiresAt, nextCheckAt time.Duration
	postponedFor           time.Duration // total delay since expiresAt was set
	// lastKeepaliveAt is the arrival of the newest keepalive. It is 0 if this leader has not
	// heard from the client of a lease yet.
	lastKeepaliveAt time.Duration
	heapIndex       int // in the heap, or firingIndex
	// promisedUntil is set for a lease with a shorter TTL than before: the end of what earlier
	// answers have promised. isTTLChanging: an entry with another TTL is proposed. The timer
	// is made anew when the entry is applied.
	promisedUntil time.Duration
	isTTLChanging bool
	// checkpointedAt is when the timer started, or when its last checkpoint was proposed.
	checkpointedAt time.Duration
	// hasCheckpoint is set while the log may have a checkpoint of the timer. It is always set
	// for a lock-delay, which no keepalive renews.
	hasCheckpoint bool
	// isCheckpointOpen is set while a checkpoint or a renewal is proposed and not applied.
	isCheckpointOpen bool
	// isDistrusted is set while an entry from before a cancelled move may still end the lease, or
	// leave it less time than the timer.
	isDistrusted bool
	// isFenced is set for a lease from a backup whose keepalives are refused (R26).
	isFenced bool
}

// hasPendingRenewal tells whether a keepalive without a confirmation would extend the timer.
func (tm *leaderTimer[K]) hasPendingRenewal() bool {
	return tm.lastKeepaliveAt > 0 && tm.lastKeepaliveAt+tm.renewalDuration() > tm.expiresAt
}

// renewalDuration returns the time that a keepalive gives a lease: its TTL, or the floor of its promise (R52).
func (tm *leaderTimer[K]) renewalDuration() time.Duration { return max(tm.fullDuration, tm.renewsFor) }

// renewalMark returns the renewal mark for a view: see lease.RenewalUnknown.
func (tm *leaderTimer[K]) renewalMark() int64 {
	return cmp.Or(int64(tm.lastKeepaliveAt), lease.RenewalNotHeard)
}

// firingIndex is the heapIndex of a timer while its end is proposed and not yet applied (R6).
const firingIndex = -1

// timerHeap is a heap of timers with an index by id. Its zero value is ready to use.
type timerHeap[K comparable] struct {
	timersByID map[K]*leaderTimer[K] // only those that are built; requests use find
	heap       []*leaderTimer[K]
	// buildMissing is set while a new leader has not built all timers (timer_inherited.go).
	buildMissing func(K)
	// resumedAt is the time at which the process last continued after a pause; 0: it was never paused.
	resumedAt time.Duration
	// usesCheckpoints: the log gets the remaining times (R25). dueCheckpoints are the timers
	// whose turn it is.
	usesCheckpoints bool
	dueCheckpoints  []*leaderTimer[K]
	// handOverUntil is the end of the time in which leases that are not silent get checkpoints too.
	handOverUntil time.Duration
	// dueForHandOver are such leases. They follow dueCheckpoints, in case the time does not suffice for all: others
	// are probably waiting for the locks of silent leases.
	dueForHandOver []*leaderTimer[K]
}

// find returns a timer, or nil if the state has none with the id.
func (t *timerHeap[K]) find(id K) *leaderTimer[K] {
	if t.buildMissing != nil && t.timersByID[id] == nil {
		t.buildMissing(id)
	}
	return t.timersByID[id]
}

// appendTimer adds a timer at the end of the heap. The caller restores the order.
func (t *timerHeap[K]) appendTimer(now time.Duration, id K, c lease.TimerChange) *leaderTimer[K] {
	if t.timersByID == nil {
		t.timersByID = make(map[K]*leaderTimer[K])
	}
	tm := &leaderTimer[K]{id: id, renewsFor: c.RenewsFor, isFenced: c.IsFenced}
	tm.setDuration(now, c)
	tm.checkpointedAt, tm.hasCheckpoint = now, c.Remaining > 0 || c.ID.Kind == lease.TimerLockDelay
	tm.nextCheckAt = t.nextCheck(tm)
	t.timersByID[id] = tm
	t.Push(tm)
	return tm
}

// setDuration makes a timer end at the time that a change names.
func (tm *leaderTimer[K]) setDuration(now time.Duration, c lease.TimerChange) {
	left := max(c.Duration, c.Promised)
	if c.Remaining > 0 {
		// Each of the two bounds what clients were told, and the promise may be the newer one. With
		// the greater one, this leader would promise more than the log keeps after the next renewal.
		left = min(left, c.Remaining)
	}
	tm.fullDuration, tm.expiresAt, tm.promisedUntil = c.Duration, now+left, 0
	if c.Promised > 0 {
		tm.promisedUntil = tm.expiresAt
	}
}

// applyChange restarts a timer and returns it, or stops it and returns nil.
func (t *timerHeap[K]) applyChange(now time.Duration, id K, c lease.TimerChange) *leaderTimer[K] {
	t.stopTimer(id)
	if c.Stop {
		return nil
	}
	tm := t.appendTimer(now, id, c)
	heap.Fix(t, tm.heapIndex)
	return tm
}

// stopTimer deletes a timer, even if it is firing.
func (t *timerHeap[K]) stopTimer(id K) {
	tm := t.timersByID[id]
	if tm == nil {
		return
	}
	delete(t.timersByID, id)
	if tm.heapIndex != firingIndex {
		heap.Remove(t, tm.heapIndex)
	}
}

// expectRenewal records the arrival of a keepalive. The timer does not fire before the
// keepalive is confirmed or maxPostponement is over. A firing timer ignores it (R6), and so does a fenced
// one, whose keepalive will be refused.
func (t *timerHeap[K]) expectRenewal(received time.Duration, id K) {
	if tm := t.find(id); tm != nil && tm.heapIndex != firingIndex && !tm.isFenced {
		tm.lastKeepaliveAt = max(tm.lastKeepaliveAt, received)
	}
}

// renewTimer extends a timer to its renewalDuration after from, and never shortens it. It
// returns nil if there is no such timer. A firing timer is returned without a change (R6).
func (t *timerHeap[K]) renewTimer(from time.Duration, id K) *leaderTimer[K] {
	tm := t.find(id)
	if tm == nil || tm.heapIndex == firingIndex {
		return tm
	}
	tm.lastKeepaliveAt = max(tm.lastKeepaliveAt, from)
	end := from + tm.renewalDuration()
	if end <= tm.expiresAt {
		return tm
	}
	tm.expiresAt, tm.postponedFor = end, 0
	if tm.nextCheckAt > tm.expiresAt { // it had expired and was postponed
		tm.nextCheckAt = tm.expiresAt
		heap.Fix(t, tm.heapIndex)
	}
	return tm
}

// remainingTime returns the time that clients may rely on. It is 0 for an expired, firing or
// distrusted timer.
func (t *timerHeap[K]) remainingTime(now time.Duration, tm *leaderTimer[K]) time.Duration {
	if tm.heapIndex == firingIndex || tm.isDistrusted {
		return 0
	}
	return max(0, tm.expiresAt-now)
}

// firstCheckAt returns the first nextCheckAt of the heap, or 0 if the heap is empty.
func (t *timerHeap[K]) firstCheckAt() time.Duration {
	if len(t.heap) == 0 {
		return 0
	}
	return max(t.heap[0].nextCheckAt, 1)
}

// fireExpired returns up to limit expired timers, in the order of their ends. They are
// firing until stopTimer or rearmTimer is called.
func (t *timerHeap[K]) fireExpired(now time.Duration, limit int) []*leaderTimer[K] {
	var fired []*leaderTimer[K]
	for checks := 0; checks < maxTimerChecks && len(fired) < limit && len(t.heap) > 0; checks++ {
		tm := t.heap[0]
		if tm.nextCheckAt > now {
			break
		}
		if next := t.checkRunning(now, tm); next > tm.nextCheckAt {
			tm.nextCheckAt = next
			heap.Fix(t, 0)
			continue
		}
		if grace := t.gracePeriod(now, tm); grace > 0 {
			tm.postponedFor += grace
			tm.nextCheckAt = now + grace
			heap.Fix(t, 0)
			continue
		}
		heap.Pop(t)
		tm.heapIndex = firingIndex
		fired = append(fired, tm)
	}
	return fired
}

// gracePeriod returns for how long an expired timer is postponed now.
func (t *timerHeap[K]) gracePeriod(now time.Duration, tm *leaderTimer[K]) time.Duration {
	left := maxPostponement - tm.postponedFor
	switch {
	case tm.hasPendingRenewal():
		return left // ends early if the keepalive is confirmed
	case t.resumedAt > 0:
		return min(t.resumedAt+standstillGrace-now, left)
	}
	return 0
}

// rearmTimer puts a firing timer back into the heap, if its proposal had no effect. It
// fires again at until, unless it is renewed before.
func (t *timerHeap[K]) rearmTimer(tm *leaderTimer[K], until time.Duration) {
	if tm.heapIndex != firingIndex || t.timersByID[tm.id] != tm {
		return
	}
	tm.nextCheckAt = until
	heap.Push(t, tm)
}

// Len implements heap.Interface.
func (t *timerHeap[K]) Len() int { return len(t.heap) }

// Less implements heap.Interface. Timers that were postponed to the same moment keep the order of
// their ends.
func (t *timerHeap[K]) Less(i, j int) bool {
	a, b := t.heap[i], t.heap[j]
	return a.nextCheckAt < b.nextCheckAt || a.nextCheckAt == b.nextCheckAt && a.expiresAt < b.expiresAt
}

// Swap implements heap.Interface.
func (t *timerHeap[K]) Swap(i, j int) {
	t.heap[i], t.heap[j] = t.heap[j], t.heap[i]
	t.heap[i].heapIndex, t.heap[j].heapIndex = i, j
}

// Push implements heap.Interface.
func (t *timerHeap[K]) Push(timer any) {
	tm := timer.(*leaderTimer[K])
	tm.heapIndex = len(t.heap)
	t.heap = append(t.heap, tm)
}

// Pop implements heap.Interface.
func (t *timerHeap[K]) Pop() any {
	last := len(t.heap) - 1
	tm := t.heap[last]
	t.heap[last] = nil
	t.heap = t.heap[:last]
	return tm
}
