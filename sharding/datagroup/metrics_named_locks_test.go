package datagroup

import (
	"bytes"
	"fmt"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
	"lockd/metrics"
)

// nameLocks gives locks of the namespace "jobs" their own metrics.
func (r *rig) nameLocks(locks ...string) {
	var names []api.LockName
	for _, lock := range locks {
		names = append(names, api.LockName{Namespace: "jobs", Lock: lock})
	}
	named := NewNamedLocks(names)
	r.s.config.NamedLocks = named
	r.s.lockSummaries = make([]atomic.Pointer[lease.LockSummary], len(named.all()))
	r.s.publishNamedLocks()
}

func (r *rig) requireSample(grants, expiries uint64, state *metrics.LockState) {
	r.t.Helper()
	samples := r.s.config.NamedLocks.Samples([]*Shard{r.s}, rigToday)
	if len(samples) != 1 {
		r.t.Fatalf("%d samples", len(samples))
	}
	got := samples[0]
	if got.State != nil && len(got.State.Owners) == 0 {
		got.State.Owners = nil
	}
	if got.Grants != grants || got.Expiries != expiries || !reflect.DeepEqual(got.State, state) {
		r.t.Fatalf("%d grants, %d expiries, %+v; want %d, %d, %+v",
			got.Grants, got.Expiries, got.State, grants, expiries, state)
	}
}

// acquireAgo returns an acquire of jobs/a that was sent some time before rigToday.
func (r *rig) acquireAgo(n int, ago time.Duration, metadata ...*leasepb.MetadataPair) *leasepb.Command {
	cmd := r.acquire(n, "a", time.Minute, 10*time.Minute)
	cmd.AtUnixMs = rigToday.Add(-ago).UnixMilli()
	cmd.GetAcquire().OneShot.Owner, cmd.GetAcquire().Metadata = fmt.Sprint("o", n), metadata
	return cmd
}

func TestNamedLockFollowsItsHoldersAndWaiters(t *testing.T) {
	r := newRig(t)
	r.nameLocks("a", "a")
	r.grant(9, "other", time.Minute)
	r.requireSample(0, 0, &metrics.LockState{})
	r.do(r.acquireAgo(1, time.Hour))
	r.do(r.acquireAgo(2, time.Minute))
	held := &metrics.LockState{
		Holders: 1, Waiters: 1, Owners: []string{"o1"}, OldestHold: time.Hour, OldestWait: time.Minute,
	}
	r.requireSample(1, 0, held)
	r.depose()
	r.requireSample(1, 0, nil)
	r.elect()
	r.requireSample(1, 0, held)
	r.release(1, "a")
	r.pass(2 * time.Minute)
	r.requireSample(2, 1, &metrics.LockState{})
}

func TestNamedLockIsReportedOnceANewGroupOwnsIt(t *testing.T) {
	r := newRig(t)
	r.depose()
	r.s.State = lease.New()
	r.nameLocks("a")
	r.elect()
	r.requireSample(0, 0, nil)
	r.pass(0)
	r.requireSample(0, 0, &metrics.LockState{})
}

func (r *rig) requireRuns(want *lockhistory.Runs) {
	r.t.Helper()
	if got := r.s.config.NamedLocks.Samples([]*Shard{r.s}, rigToday)[0].Runs; !reflect.DeepEqual(got, want) {
		r.t.Fatalf("the runs are %+v, want %+v", got, want)
	}
}

func TestNamedLockFollowsItsRuns(t *testing.T) {
	r := newRig(t)
	r.nameLocks("a")
	r.requireRuns(&lockhistory.Runs{})
	r.do(r.acquireAgo(1, time.Minute))
	id := leaseID(1)
	r.do(&leasepb.Command{
		AtUnixMs: rigToday.UnixMilli(), Ending: &leasepb.Ending{ExitStatus: new(uint32(0))},
		Op: &leasepb.Command_Release{Release: &leasepb.Release{
			Lease: id[:], Locks: []*leasepb.ReleaseRef{{Namespace: "jobs", Lock: "a"}},
		}},
	})
	want := &lockhistory.Runs{
		LastSuccessMs: rigToday.UnixMilli(), LastDurationMs: 60_000, IsJob: true, HasRun: true, LastSucceeded: true,
	}
	r.requireRuns(want)
	r.grant(2, "a", time.Minute)
	r.requireRuns(want)
	r.pass(2 * time.Minute)
	want.LastSucceeded = false
	r.requireRuns(want)
	r.depose()
	r.requireRuns(nil)
	r.elect()
	r.requireRuns(want)
}

// A job may succeed every night in a cluster that records no history yet.
func TestNamedLockHasRunsOnceItsGroupHasAHistory(t *testing.T) {
	forEachOldFormat(t, func(t *testing.T, h *homeRig) {
		h.nameLocks("a")
		h.elect()
		h.requireSample(0, 0, &metrics.LockState{})
		const historyFormat = 9
		if h.s.State.Format() < historyFormat {
			h.requireRuns(nil)
		} else {
			h.requireRuns(&lockhistory.Runs{})
		}
		other := h.acquire(1, "other", time.Minute, 0)
		other.Format = historyFormat
		h.do(other)
		h.requireRuns(&lockhistory.Runs{})
	})
}

func TestNamedLockInALockDelayHasNoHolder(t *testing.T) {
	r := newRig(t)
	r.nameLocks("a")
	r.create(1, time.Second, time.Minute)
	r.grant(1, "a", 0)
	r.pass(10 * time.Second)
	if !r.view("a").InLockDelay {
		t.Fatal("no lock-delay runs")
	}
	r.requireSample(1, 1, &metrics.LockState{})
}

func TestGrantCountsOnTheLeaderOfItsTerm(t *testing.T) {
	r := newRig(t)
	r.nameLocks("a")
	r.propose(r.acquire(1, "a", time.Minute, 0))
	r.s.StopLeading()
	r.commit() // the successor has committed the entry
	r.requireSample(1, 0, nil)

	r.term++
	r.release(1, "a")
	r.grant(2, "a", time.Minute) // the successor counts this one
	r.requireSample(1, 0, nil)
}

func TestCrowdedSemaphoreHasFewOwners(t *testing.T) {
	r := newRig(t)
	r.nameLocks("a")
	want := &metrics.LockState{
		Holders: 100, Waiters: 100, PermitsUsed: 200, PermitsLimit: 201, OldestHold: time.Hour, OldestWait: time.Hour,
	}
	for n := 1; n <= 200; n++ {
		cmd := r.acquireAgo(n, time.Hour)
		lock := cmd.GetAcquire().Locks[0]
		lock.Mode, lock.Permits, lock.Limit = leasepb.Mode_MODE_PERMIT, 2, 201
		r.do(cmd)
		if n <= 10 {
			want.Owners = append(want.Owners, fmt.Sprint("o", n))
		}
	}
	r.requireSample(100, 0, want)
}

func TestOldestJobWaitLeavesStandbysOut(t *testing.T) {
	r := newRig(t)
	requireWaits := func(all, jobs time.Duration) {
		t.Helper()
		r.turn(0)
		if s := r.s.Metrics.SampleState(r.now, rigToday); s.OldestWait != all || s.OldestJobWait != jobs {
			t.Fatalf("the oldest waits are %v and %v, want %v and %v", s.OldestWait, s.OldestJobWait, all, jobs)
		}
	}
	standby := &leasepb.MetadataPair{Key: api.MetadataElection, Value: "true"}
	job := &leasepb.MetadataPair{Key: api.MetadataElection, Value: "false"}
	r.grant(1, "a", time.Minute)
	r.do(r.acquireAgo(2, time.Hour, standby))
	requireWaits(time.Hour, 0)
	r.create(3, time.Minute, 0)
	join := func(metadata *leasepb.MetadataPair) {
		cmd := r.acquireAgo(3, time.Minute, metadata)
		cmd.GetAcquire().OneShot, cmd.Format = nil, lease.Format
		r.do(cmd)
	}
	join(job)
	requireWaits(time.Hour, time.Minute)
	join(standby)
	requireWaits(time.Hour, 0)
	join(job)
	requireWaits(time.Hour, time.Minute)

	var snapshot bytes.Buffer
	if err := r.s.Snapshot().Encode(&snapshot); err != nil {
		t.Fatal(err)
	}
	restored, err := lease.DecodeSnapshot(&snapshot)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := restored.Stats().FirstJobQueuedAtUnixMs, rigToday.Add(-time.Minute).UnixMilli(); got != want {
		t.Errorf("%d after a snapshot, want %d", got, want)
	}
	r.release(1, "a")
	r.release(2, "a")
	requireWaits(0, 0)
}

// BenchmarkNamedLocks measures a leader's acquire and release of a shared lock, beside a crowd of other holders, and of
// standbys for another lock.
func BenchmarkNamedLocks(b *testing.B) {
	others := make([]string, 99)
	for i := range others {
		others[i] = fmt.Sprint("other", i)
	}
	for _, crowd := range []int{0, 10_000} {
		for _, list := range []struct {
			name  string
			locks []string
		}{{"none", nil}, {"others", others}, {"this", append(others, "shared")}} {
			b.Run(fmt.Sprintf("crowd=%d/named=%s", crowd, list.name), func(b *testing.B) {
				r := newRig(b)
				r.nameLocks(list.locks...)
				share := func(n int) {
					cmd := r.acquire(n, "shared", time.Minute, 0)
					cmd.GetAcquire().Locks[0].Mode = leasepb.Mode_MODE_SHARED
					if code := r.do(cmd).code(); code != leasepb.Code_OK {
						b.Fatal(code)
					}
				}
				for n := range crowd {
					share(1 + n)
					r.do(r.acquireAgo(1+crowd+n, 0, &leasepb.MetadataPair{Key: api.MetadataElection, Value: "true"}))
				}
				for n := 1 + 2*crowd; b.Loop(); n++ {
					share(n)
					r.release(n, "shared")
					r.pass(0)
				}
			})
		}
	}
}
