package datagroup

import (
	"slices"
	"testing"
	"time"

	"lockd/lease/leasepb"
)

func TestHoldsAreReportedWithTheirTimeAndEnd(t *testing.T) {
	r := newRig(t)
	type end struct {
		how  leasepb.EventType
		held time.Duration
	}
	var ends []end
	r.s.config.HoldEnded = func(namespace string, how leasepb.EventType, held time.Duration) {
		if namespace != "jobs" {
			t.Errorf("namespace %q", namespace)
		}
		ends = append(ends, end{how, held})
	}
	granted := r.acquire(1, "a", time.Minute, 0)
	granted.AtUnixMs = rigToday.Add(-time.Hour).UnixMilli()
	r.do(granted)
	force := &leasepb.Command{AtUnixMs: rigToday.UnixMilli(), Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{
		Lock: &leasepb.LockRef{Namespace: "jobs", Lock: "a"}, Reason: "test",
	}}}
	r.do(force)
	later := r.acquire(2, "b", time.Minute, 0)
	later.AtUnixMs = rigToday.Add(time.Hour).UnixMilli() // by a node whose clock is wrong
	r.do(later)
	r.pass(2 * time.Minute)
	if want := []end{{leasepb.EventType_EVENT_FORCED, time.Hour}, {leasepb.EventType_EVENT_EXPIRED, 0}}; !slices.Equal(ends, want) {
		t.Errorf("%v, want %v", ends, want)
	}
}

func TestOldestWaitIsThatOfTheFirstRequestInAQueue(t *testing.T) {
	r := newRig(t)
	oldestWait := func() time.Duration {
		r.turn(0)
		return r.s.Metrics.SampleState(r.now, rigToday).OldestWait
	}
	r.grant(1, "a", time.Minute)
	if got := oldestWait(); got != 0 {
		t.Errorf("%v, and nobody waits", got)
	}
	for i, queued := range []time.Duration{5 * time.Minute, 2 * time.Minute} {
		wait := r.acquire(2+i, "a", time.Minute, 10*time.Minute)
		wait.AtUnixMs = rigToday.Add(-queued).UnixMilli()
		r.do(wait)
	}
	if got := oldestWait(); got != 5*time.Minute {
		t.Errorf("%v, want 5m", got)
	}
	r.release(1, "a")
	if got := oldestWait(); got != 2*time.Minute {
		t.Errorf("%v after the first one is granted, want 2m", got)
	}
}
