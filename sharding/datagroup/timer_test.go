package datagroup

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/internal/testing/soak"
	"lockd/lease"
)

// nextExpiry returns the time of the next check of all timers; ok is false if there is none.
func (t *leaderTimers) nextExpiry() (at time.Duration, ok bool) {
	for _, first := range []time.Duration{t.leaseTimers.firstCheckAt(), t.waitTimers.firstCheckAt(), t.lockDelayTimers.firstCheckAt()} {
		at = consensus.EarlierTime(at, first)
	}
	return at, at != 0
}

func leaseID(n int) lease.ID {
	return lease.NewID("jobs", [12]byte{byte(n >> 16), byte(n >> 8), byte(n)})
}

func leaseTimer(n int, ttl time.Duration) lease.TimerChange {
	return lease.TimerChange{ID: lease.TimerID{Kind: lease.TimerLease, Lease: leaseID(n)}, Duration: ttl}
}

func waitTimer(n uint64, wait time.Duration) lease.TimerChange {
	return lease.TimerChange{ID: lease.TimerID{Kind: lease.TimerWait, Boot: 1, Number: n, Lease: leaseID(int(n)), Namespace: "jobs", Lock: "l"}, Duration: wait}
}

// Each step happens at a second. The expected timers are those that have expired by then (R6).
func TestTimers(t *testing.T) {
	const s = time.Second
	type step struct {
		at     time.Duration
		do     func(now time.Duration, t *leaderTimers)
		expire []int // leases that fire at this time
	}
	start := func(n int, ttl time.Duration) func(time.Duration, *leaderTimers) {
		return func(now time.Duration, t *leaderTimers) { t.applyChange(now, leaseTimer(n, ttl)) }
	}
	stop := func(n int) func(time.Duration, *leaderTimers) {
		return func(now time.Duration, t *leaderTimers) {
			t.applyChange(now, lease.TimerChange{ID: lease.TimerID{Kind: lease.TimerLease, Lease: leaseID(n)}, Stop: true})
		}
	}
	renew := func(n int, received time.Duration) func(time.Duration, *leaderTimers) {
		return func(_ time.Duration, t *leaderTimers) { t.leaseTimers.renewTimer(received, leaseID(n)) }
	}
	expect := func(n int) func(time.Duration, *leaderTimers) {
		return func(now time.Duration, t *leaderTimers) { t.leaseTimers.expectRenewal(now, leaseID(n)) }
	}
	resume := func(now time.Duration, t *leaderTimers) { t.setResumedAt(now) }
	for _, tc := range []struct {
		name  string
		steps []step
	}{
		{"a timer runs in full", []step{{0, start(1, 10*s), nil}, {9 * s, nil, nil}, {10 * s, nil, []int{1}}}},
		{"R5: a keepalive counts from when it was received, not from when it was confirmed", []step{
			{0, start(1, 10*s), nil}, {7 * s, renew(1, 4*s), nil}, {13 * s, nil, nil}, {14 * s, nil, []int{1}}}},
		{"a keepalive that was confirmed late never shortens the TTL", []step{
			{0, start(1, 10*s), nil}, {6 * s, renew(1, 6*s), nil}, {7 * s, renew(1, 2*s), nil}, {15 * s, nil, nil}, {16 * s, nil, []int{1}}}},
		{"R6: a firing lease is not renewed", []step{
			{0, start(1, 10*s), nil}, {10 * s, nil, []int{1}}, {11 * s, renew(1, 11*s), nil}, {40 * s, nil, nil}}},
		{"a stopped timer never fires", []step{{0, start(1, 10*s), nil}, {5 * s, stop(1), nil}, {20 * s, nil, nil}}},
		{"started again it runs in full", []step{{0, start(1, 10*s), nil}, {5 * s, start(1, 10*s), nil}, {14 * s, nil, nil}, {15 * s, nil, []int{1}}}},
		{"R-time: after a standstill, expired timers wait for the requests that have arrived", []step{
			{0, start(1, 10*s), nil}, {0, start(2, 30*s), nil}, {30 * s, resume, nil}, {30*s + standstillGrace - 1, nil, nil}, {30*s + standstillGrace, nil, []int{1, 2}}}},
		{"R-time: a standstill does not delay timers that expire later", []step{
			{0, start(1, 10*s), nil}, {8 * s, resume, nil}, {10*s - 1, nil, nil}, {10 * s, nil, []int{1}}}},
		{"R-time: repeated standstills do not delay an expiry for ever", []step{
			{0, start(1, 10*s), nil}, {10 * s, resume, nil}, {109 * s / 10, resume, nil}, {11 * s, nil, nil}, {118 * s / 10, resume, nil}, {119 * s / 10, nil, nil},
			{127 * s / 10, resume, nil}, {128 * s / 10, nil, nil}, {10*s + maxPostponement - 1, resume, nil}, {10*s + maxPostponement, nil, []int{1}}}},
		{"R-time: the time of a standstill is not counted", []step{
			{0, start(1, 10*s), nil}, {10 * s, resume, nil}, {60 * s, resume, nil}, {61*s - 1, nil, nil}, {61 * s, nil, []int{1}}}},
		{"R-time: a lease waits for its keepalive's confirmation", []step{
			{0, start(1, 10*s), nil}, {0, start(2, 10*s), nil}, {9 * s, expect(1), nil}, {10 * s, nil, []int{2}}, {12 * s, renew(1, 9*s), nil}, {19*s - 1, nil, nil}, {19 * s, nil, []int{1}}}},
		{"R-time: a short lease runs out on time after a late confirmation", []step{
			{0, start(1, 1*s), nil}, {0, expect(1), nil}, {1 * s, expect(1), nil}, {2*s - 1, renew(1, 1*s), nil}, {2 * s, nil, []int{1}}}},
		{"R-time: a lease expires if its keepalive is never confirmed", []step{
			{0, start(1, 10*s), nil}, {9 * s, expect(1), nil}, {10 * s, nil, nil}, {12 * s, expect(1), nil}, {10*s + maxPostponement - 1, nil, nil}, {10*s + maxPostponement, nil, []int{1}}}},
		{"a confirmed keepalive delays no expiry", []step{
			{0, start(1, 10*s), nil}, {4 * s, expect(1), nil}, {5 * s, renew(1, 4*s), nil}, {14 * s, nil, []int{1}}}},
		{"R6: a keepalive that comes while its lease fires is not waited for", []step{
			{0, start(1, 10*s), nil}, {10 * s, nil, []int{1}}, {11 * s, expect(1), nil}, {12 * s, func(now time.Duration, t *leaderTimers) {
				t.leaseTimers.rearmTimer(t.leaseTimers.timersByID[leaseID(1)], now)
			}, []int{1}}}},
		{"they fire in the order in which they ran out", []step{
			{0, start(1, 10*s), nil}, {0, start(2, 5*s), nil}, {0, start(3, 7*s), nil}, {20 * s, nil, []int{2, 3, 1}}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			all := &leaderTimers{}
			for _, st := range tc.steps {
				if st.do != nil {
					st.do(st.at, all)
				}
				var fired []int
				for _, tm := range all.leaseTimers.fireExpired(st.at, 100) {
					fired = append(fired, int(tm.id[10]))
				}
				if !slices.Equal(fired, st.expire) {
					t.Fatalf("at %v leases %v ran out, want %v", st.at, fired, st.expire)
				}
			}
		})
	}
}

func TestHeldTimerRunsOutAgainAndMayBeRenewed(t *testing.T) {
	all := &leaderTimers{}
	all.applyChange(0, leaseTimer(1, time.Second))
	all.applyChange(0, leaseTimer(2, time.Second))
	fired := all.leaseTimers.fireExpired(time.Second, 10)
	for _, tm := range fired {
		all.leaseTimers.rearmTimer(tm, 2*time.Second)
	}
	all.leaseTimers.renewTimer(1500*time.Millisecond, leaseID(2))
	if got := all.leaseTimers.fireExpired(2*time.Second, 10); len(got) != 1 || got[0].id != leaseID(1) {
		t.Fatalf("%d fire at 2 s, want lease 1 alone", len(got))
	}
	if got := all.leaseTimers.fireExpired(2500*time.Millisecond, 10); len(got) != 1 || got[0].id != leaseID(2) {
		t.Fatalf("%d fire at 2.5 s, want lease 2", len(got))
	}
	// A keepalive that was refused while the timer fired has not renewed it (R6).
	all.leaseTimers.renewTimer(10*time.Second, leaseID(1))
	all.leaseTimers.rearmTimer(all.leaseTimers.timersByID[leaseID(1)], 2700*time.Millisecond)
	if got := all.leaseTimers.fireExpired(2700*time.Millisecond, 10); len(got) != 1 {
		t.Fatal("a keepalive of a firing lease has put off its end")
	}
	// Another TTL does not take back the proposed end (R6).
	all.applyChange(2800*time.Millisecond, leaseTimer(1, time.Hour))
	if tm := all.leaseTimers.timersByID[leaseID(1)]; tm.heapIndex != firingIndex {
		t.Fatal("a firing timer runs again")
	}
	// A timer that was stopped and started again is not changed by an old proposal.
	all.applyChange(3*time.Second, lease.TimerChange{ID: leaseTimer(1, 0).ID, Stop: true})
	all.applyChange(3*time.Second, leaseTimer(1, time.Second))
	all.leaseTimers.rearmTimer(fired[0], 0)
	if got := all.leaseTimers.fireExpired(3500*time.Millisecond, 10); len(got) != 0 {
		t.Fatal("an old proposal's end changed a new timer")
	}
}

func TestNextIsTheFirstOfAllKinds(t *testing.T) {
	all := &leaderTimers{}
	if _, ok := all.nextExpiry(); ok {
		t.Fatal("an empty table has a next timer")
	}
	all.applyChange(0, leaseTimer(1, 10*time.Second))
	all.applyChange(0, waitTimer(7, 3*time.Second))
	if at, ok := all.nextExpiry(); !ok || at != 3*time.Second {
		t.Fatalf("next is %v %v, want 3s", at, ok)
	}
}

// S3: a client must not rely on the time for which the end of its lease is postponed. The
// next leader does not know about the delay.
func TestRemainingTimeExcludesTheGracePeriod(t *testing.T) {
	all := &leaderTimers{}
	all.applyChange(0, leaseTimer(1, 3*time.Second))
	tm := all.leaseTimers.renewTimer(time.Second, leaseID(1))
	if got := all.leaseTimers.remainingTime(2*time.Second, tm); got != 2*time.Second {
		t.Errorf("%s are left, want 2s", got)
	}
	all.setResumedAt(4 * time.Second)
	if fired := all.leaseTimers.fireExpired(4*time.Second, 1); len(fired) != 0 || all.leaseTimers.remainingTime(4*time.Second, tm) != 0 {
		t.Error("a lease must live on after a standstill, with nothing left")
	}
	if tm = all.leaseTimers.renewTimer(4*time.Second, leaseID(1)); all.leaseTimers.remainingTime(4*time.Second, tm) != 3*time.Second {
		t.Error("a renewal after a standstill must give the whole TTL")
	}
}

// The heap must agree with a plain list after any sequence of operations.
func TestTimersAgreeWithAList(t *testing.T) {
	seed := soak.Seed(1)
	r := rand.New(rand.NewPCG(seed, 1))
	all, list := &leaderTimers{}, map[int]time.Duration{}
	now := time.Duration(0)
	for range 20_000 {
		now += time.Duration(r.IntN(20)) * time.Millisecond
		n := r.IntN(300)
		switch r.IntN(9) {
		case 0, 1, 2:
			ttl := time.Duration(1+r.IntN(2000)) * time.Millisecond
			all.applyChange(now, leaseTimer(n, ttl))
			list[n] = now + ttl
		case 3, 4:
			c := leaseTimer(n, 0)
			c.Stop = true
			all.applyChange(now, c)
			delete(list, n)
		case 5, 6, 7:
			if tm := all.leaseTimers.renewTimer(now, leaseID(n)); tm != nil {
				list[n] = max(list[n], now+tm.fullDuration)
			}
		}
		want := map[lease.ID]bool{}
		for k, at := range list {
			if at <= now {
				want[leaseID(k)] = true
				delete(list, k)
			}
		}
		for _, tm := range all.leaseTimers.fireExpired(now, 1000) {
			if !want[tm.id] {
				t.Fatalf("seed %d: a lease fired that had not run out", seed)
			}
			delete(want, tm.id)
			all.leaseTimers.stopTimer(tm.id)
		}
		if len(want) > 0 {
			t.Fatalf("seed %d: %d leases ran out and did not fire", seed, len(want))
		}
	}
}

func BenchmarkTimersOfANewLeader(b *testing.B) {
	for _, n := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			changes := make([]lease.TimerChange, n)
			for i := range changes {
				changes[i] = leaseTimer(i, time.Duration(n-i)*time.Second)
			}
			b.ReportAllocs()
			for b.Loop() {
				newTimers(0, slices.Values(changes))
			}
		})
	}
}

func BenchmarkTimersRenew(b *testing.B) {
	all := &leaderTimers{}
	for i := range 100_000 {
		all.applyChange(0, leaseTimer(i, time.Minute))
	}
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		i = (i + 7919) % 100_000
		all.leaseTimers.renewTimer(time.Duration(i), leaseID(i))
	}
}

// BenchmarkHealthyLeases measures the timers of 100,000 leases for one TTL, in which each
// client renews its lease three times.
func BenchmarkHealthyLeases(b *testing.B) {
	const (
		leases = 100_000
		ttl    = 30 * time.Second
		step   = 10 * time.Millisecond
	)
	changes := make([]lease.TimerChange, leases)
	for i := range changes {
		changes[i] = leaseTimer(i, ttl)
	}
	all := newTimers(0, slices.Values(changes))
	next, now := 0, time.Duration(0)
	b.ReportAllocs()
	for b.Loop() {
		for range ttl / step {
			now += step
			for range 3 * leases / int(ttl/step) {
				all.leaseTimers.renewTimer(now, leaseID(next))
				next = (next + 1) % leases
			}
			if fired := all.leaseTimers.fireExpired(now, leases); len(fired) > 0 {
				b.Fatal("a healthy lease has expired")
			}
		}
	}
}
