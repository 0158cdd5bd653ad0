package datagroup

import (
	"cmp"
	"container/heap"
	"math"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease"
)

// keyTimerQueue holds the timers of most idempotency keys, in a fifth of the memory that a timerHeap needs. Nearly all
// keys are kept for lease.KeyRetention and get ascending indexes, so their timers are in order of both index and expiry,
// and need neither a heap nor a map. A timer moves to leaderTimers.keyTimers when it expires or needs a checkpoint.
type keyTimerQueue struct {
	timers       []queuedKeyTimer
	stoppedCount int
}

type queuedKeyTimer struct {
	id        idempotencyKey
	expiresAt time.Duration // 0 if the timer is stopped; the first and the last one never are
}

// push starts a timer, and returns false if it does not belong at the end of the queue.
func (q *keyTimerQueue) push(now time.Duration, id idempotencyKey, c lease.TimerChange) bool {
	if !hasPlainRetention(c) || len(q.timers) > 0 && q.timers[len(q.timers)-1].id.index >= id.index {
		return false
	}
	q.timers = append(q.timers, queuedKeyTimer{id: id, expiresAt: now + lease.KeyRetention})
	return true
}

func hasPlainRetention(c lease.TimerChange) bool {
	return c.Duration == lease.KeyRetention && c.Remaining == 0
}

// stop removes a timer if the queue has it.
func (q *keyTimerQueue) stop(id idempotencyKey) {
	i, found := slices.BinarySearchFunc(q.timers, id.index, func(tm queuedKeyTimer, index uint64) int {
		return cmp.Compare(tm.id.index, index)
	})
	if !found || q.timers[i].id != id || q.timers[i].isStopped() {
		return
	}
	q.timers[i].expiresAt = 0
	q.stoppedCount++
	q.dropStopped()
}

func (tm queuedKeyTimer) isStopped() bool { return tm.expiresAt == 0 }

// dropStopped removes stopped timers from both ends, and from the middle once they are the majority.
func (q *keyTimerQueue) dropStopped() {
	for len(q.timers) > 0 && q.timers[0].isStopped() {
		q.timers = q.timers[1:]
		q.stoppedCount--
	}
	for len(q.timers) > 0 && q.timers[len(q.timers)-1].isStopped() {
		q.timers = q.timers[:len(q.timers)-1]
		q.stoppedCount--
	}
	if q.stoppedCount > len(q.timers)/2 {
		q.timers, q.stoppedCount = slices.DeleteFunc(q.timers, queuedKeyTimer.isStopped), 0
	}
	if len(q.timers) == 0 {
		q.timers = nil // frees the array of a past burst
	}
}

// applyKeyChange starts, restarts or stops the timer of a key.
func (t *leaderTimers) applyKeyChange(now time.Duration, c lease.TimerChange) {
	id := timerKey(c.ID)
	t.keyQueue.stop(id)
	t.keyTimers.stopTimer(id)
	if !c.Stop && !t.keyQueue.push(now, id, c) {
		t.keyTimers.applyChange(now, id, c)
	}
}

func timerKey(id lease.TimerID) idempotencyKey { return idempotencyKey{id.HomeHash, id.Key, id.Number} }

// startKeys starts the timers of a new leader's keys that have the plain retention. The queue must be empty.
func (t *leaderTimers) startKeys(now time.Duration, ids []idempotencyKey) {
	slices.SortFunc(ids, func(a, b idempotencyKey) int { return cmp.Compare(a.index, b.index) })
	t.keyQueue.timers = make([]queuedKeyTimer, 0, len(ids))
	for _, id := range ids {
		if c := plainKeyTimer(); !t.keyQueue.push(now, id, c) { // keys from different groups can have the same index
			t.keyTimers.applyChange(now, id, c)
		}
	}
}

func plainKeyTimer() lease.TimerChange {
	return lease.TimerChange{ID: lease.TimerID{Kind: lease.TimerIdempotencyKey}, Duration: lease.KeyRetention}
}

// promoteKeys moves up to limit timers that expire by a time from the queue to the heap.
func (t *leaderTimers) promoteKeys(expiresBy time.Duration, limit int) {
	q := &t.keyQueue
	for ; limit > 0 && len(q.timers) > 0 && q.timers[0].expiresAt <= expiresBy; limit-- {
		first := q.timers[0]
		tm := t.keyTimers.appendTimer(first.expiresAt-lease.KeyRetention, first.id, plainKeyTimer())
		heap.Fix(&t.keyTimers, tm.heapIndex)
		q.timers = q.timers[1:]
		q.dropStopped()
	}
}

// firstKeyCheckAt is firstCheckAt for the timers of all keys.
func (t *leaderTimers) firstKeyCheckAt() time.Duration {
	at := t.keyTimers.firstCheckAt()
	if len(t.keyQueue.timers) > 0 {
		at = consensus.EarlierTime(at, t.keyQueue.timers[0].expiresAt)
	}
	return at
}

// allKeyTimers returns a copy of the timers of all keys, for checks.
func (t *leaderTimers) allKeyTimers() *timerHeap[idempotencyKey] {
	all := &leaderTimers{keyQueue: keyTimerQueue{slices.Clone(t.keyQueue.timers), t.keyQueue.stoppedCount}}
	all.keyTimers.timersByID = make(map[idempotencyKey]*leaderTimer[idempotencyKey])
	for id, tm := range t.keyTimers.timersByID {
		all.keyTimers.timersByID[id] = new(*tm)
	}
	for _, tm := range t.keyTimers.heap {
		all.keyTimers.heap = append(all.keyTimers.heap, all.keyTimers.timersByID[tm.id])
	}
	all.promoteKeys(math.MaxInt64, len(t.keyQueue.timers))
	return &all.keyTimers
}
