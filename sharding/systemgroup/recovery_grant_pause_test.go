package systemgroup

import (
	"errors"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// R26: a restored cluster grants no lock before its pause is over. Each leader measures the
// pause on its own clock. A change of the leader adds what the last one had not noted yet, and
// never shortens the pause.
func TestR26GrantPauseOutlivesLeaders(t *testing.T) {
	a := routing.NewTopologyCache()
	s := testSystem(a)
	s.bootstrapTemplate.GrantPauseMs = (2*time.Minute + 30*time.Second).Milliseconds()
	s.StartLeading(0, 3)
	bootstrap, _ := s.CollectProposals(0, 0)
	applyAll(s, bootstrap[0].Data)
	lead := func(now time.Duration) (next time.Duration) {
		t.Helper()
		proposals, next := s.collectExpired(now)
		for _, p := range proposals {
			if p.RequiredTerm != s.term {
				t.Errorf("proposed for term %d", p.RequiredTerm)
			}
			applyAll(s, p.Data, p.Data) // an entry may be applied twice
			p.Done(nil, nil)
		}
		return next
	}
	const start = time.Minute
	if next := lead(start); next != 2*time.Minute {
		t.Errorf("the first step ends at %v", next)
	}
	lead(2 * time.Minute) // 1m30s are left
	lead(2 * time.Minute) // the next step begins, and does not end
	s.StopLeading()
	s.StartLeading(time.Hour, 4)
	left := []time.Duration{90 * time.Second, 30 * time.Second, 0}
	for now := time.Hour; len(left) > 0; left = left[1:] {
		next := lead(now)
		err := a.Current().CheckGrantPauses(0, &leasepb.Acquire{Locks: []*leasepb.LockRequest{{Namespace: "any", Lock: "x"}}})
		if refused := (*api.UnavailableError)(nil); left[0] > 0 && (!errors.As(err, &refused) || refused.RetryAfter != left[0]) || left[0] == 0 && err != nil {
			t.Errorf("with %v left, an acquire gets %v", left[0], err)
		}
		if wait := next - now; left[0] > 0 && wait != min(left[0], time.Minute) {
			t.Errorf("with %v left, the next step takes %v", left[0], wait)
		}
		if early := lead(next - 1); early != next {
			t.Errorf("a step ends early, and the next one at %v", early)
		}
		now = next
		lead(now)
	}
	if pauses := a.Current().GrantPauses.Open; len(pauses) > 0 {
		t.Errorf("still paused: %v", pauses)
	}
}

func TestPauseLeft(t *testing.T) {
	for _, tt := range []struct {
		logged, since, want time.Duration
		waits               bool
	}{
		{logged: time.Hour, since: 10 * time.Second, want: time.Hour - 10*time.Second},
		{logged: time.Hour, since: 2 * time.Hour, want: 59 * time.Minute}, // without a leader
		{logged: time.Second, since: time.Minute, want: 0},
		{logged: time.Hour, since: time.Minute, want: time.Hour, waits: true},
	} {
		p := &shardpb.GrantPause{LeftMs: tt.logged.Milliseconds(), Waits: tt.waits}
		if got := PauseLeft(p, tt.since); got != tt.want {
			t.Errorf("%v after %v: %v, want %v", p, tt.since, got, tt.want)
		}
	}
}
