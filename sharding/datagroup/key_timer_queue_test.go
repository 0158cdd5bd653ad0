package datagroup

import (
	"maps"
	"math/rand/v2"
	"testing"
	"time"

	"lockd/lease"
)

// The queue and the heap together fire each timer when a plain map of deadlines does.
func TestKeyTimersAgreeWithAMap(t *testing.T) {
	const seed = 1
	random, now := rand.New(rand.NewPCG(seed, 0)), time.Second
	timers, deadlines := newTimers(now, func(func(lease.TimerChange) bool) {}), map[idempotencyKey]time.Duration{}
	for step := range uint64(5000) {
		now += time.Duration(random.IntN(1000)) * time.Millisecond
		c := plainKeyTimer()
		c.ID.Number, c.ID.HomeHash = step, random.Uint64N(2)
		switch random.IntN(6) {
		case 0:
			c.Duration += time.Minute
		case 1:
			c.ID.Number -= min(step, random.Uint64N(20))
		case 2, 3:
			c.ID.Number, c.Stop = step-min(step, random.Uint64N(20)), true
		}
		timers.applyChange(now, c)
		if deadlines[timerKey(c.ID)] = now + c.Duration; c.Stop {
			delete(deadlines, timerKey(c.ID))
		}

		timers.promoteKeys(now, forgetBatch)
		for _, tm := range timers.keyTimers.fireExpired(now, forgetBatch) {
			if deadline, runs := deadlines[tm.id]; !runs || deadline > now {
				t.Fatalf("seed %d, step %d: %+v fires at %v, and is due at %v", seed, step, tm.id, now, deadline)
			}
			timers.keyTimers.stopTimer(tm.id)
			delete(deadlines, tm.id)
		}
		for deadline := range maps.Values(deadlines) {
			if first := timers.firstKeyCheckAt(); deadline <= now || first == 0 || first > deadline {
				t.Fatalf("seed %d, step %d: a timer is due at %v, and the next check at %v", seed, step, deadline, first)
			}
		}
	}
	if got := len(timers.allKeyTimers().timersByID); got != len(deadlines) {
		t.Errorf("%d timers, want %d", got, len(deadlines))
	}
}
