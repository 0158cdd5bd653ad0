package lockhistory

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
)

// rig adds holds to a table, each under the next index, which is also its token and its time.
type rig struct {
	*Table
	budget int64
	index  uint64
}

func newRig(budget int64) *rig { return &rig{Table: New(), budget: budget} }

var (
	released  = Hold{}
	expired   = Hold{End: Expired}
	succeeded = Hold{HasStatus: true}
	failed    = Hold{HasStatus: true, ExitStatus: 1}
)

func nameOf(name string) Name {
	namespace, lock, _ := strings.Cut(name, "/")
	return Name{Hash: uint64(len(namespace)), Namespace: namespace, Lock: lock}
}

func (r *rig) add(name string, holds ...Hold) { r.addWith(name, Monitoring{}, holds...) }

func (r *rig) addWith(name string, m Monitoring, holds ...Hold) {
	for _, h := range holds {
		r.index++
		h.Token, h.EndedAtMs = r.index, int64(r.index)
		r.Add(nameOf(name), &h, m, r.index, Budget{Share: r.budget})
	}
}

func (r *rig) tokens(name string) (tokens []uint64) {
	if l := r.Find(nameOf(name)); l != nil {
		for _, h := range l.Holds {
			tokens = append(tokens, h.Token)
		}
	}
	return tokens
}

func (t *Table) all() []*Lock { return slices.Collect(t.Between(0, math.MaxUint64)) }

func TestLockKeepsItsLastHoldsAndItsLastSuccess(t *testing.T) {
	r := newRig(ClusterBudget)
	r.add("jobs/nightly", succeeded, succeeded)
	r.add("jobs/nightly", slices.Repeat([]Hold{failed, expired, released}, 20)...)
	if tokens := r.tokens("jobs/nightly"); len(tokens) != MaxHolds || tokens[0] != 31 || tokens[MaxHolds-1] != 62 {
		t.Errorf("the holds are %v", tokens)
	}
	if at := r.Find(nameOf("jobs/nightly")).LastSuccessMs; at != 2 {
		t.Errorf("the last success is at %d", at)
	}
}

func TestRunsOutlastTheirHolds(t *testing.T) {
	late := Hold{HasStatus: true, AcquiredAtMs: 100} // by a clock that is ahead
	for name, c := range map[string]struct {
		holds []Hold // each lasts from 0 to its position
		want  Runs
	}{
		"no run":  {[]Hold{released}, Runs{}},
		"expiry":  {[]Hold{expired}, Runs{HasRun: true}},
		"failure": {[]Hold{succeeded, failed}, Runs{LastSuccessMs: 1, LastDurationMs: 2, IsJob: true, HasRun: true}},
		"success": {
			[]Hold{failed, succeeded},
			Runs{LastSuccessMs: 2, LastDurationMs: 2, IsJob: true, HasRun: true, LastSucceeded: true},
		},
		"ends without a status": {
			[]Hold{succeeded, expired, {End: Forced}}, Runs{LastSuccessMs: 1, LastDurationMs: 1, IsJob: true, HasRun: true},
		},
		"end before the start": {[]Hold{late}, Runs{LastSuccessMs: 1, IsJob: true, HasRun: true, LastSucceeded: true}},
	} {
		r := newRig(ClusterBudget)
		require := func(when string) {
			if got := r.Find(nameOf("jobs/a")).Runs; got != c.want {
				t.Errorf("%s, %s: %+v, want %+v", name, when, got, c.want)
			}
		}
		r.add("jobs/a", c.holds...)
		require("at first")
		r.add("jobs/a", slices.Repeat([]Hold{released}, MaxHolds)...)
		require("after plain releases")
		r.budget = r.Bytes() - (MaxHolds-2)*holdBytes
		if r.add("jobs/a", released); len(r.tokens("jobs/a")) != 2 {
			t.Fatalf("%s: the holds are %v", name, r.tokens("jobs/a"))
		}
		require("after evictions")
	}
}

func TestJobOutlivesFloods(t *testing.T) {
	const size = 100_000
	for name, flood := range map[string]func(r *rig, i int){
		"one lock":                 func(r *rig, _ int) { r.add("jobs/busy", released) },
		"expiries beside the job":  func(r *rig, i int) { r.add(fmt.Sprint("jobs/", i), expired) },
		"a namespace for each":     func(r *rig, i int) { r.add(fmt.Sprint(i, "/lock"), released) },
		"statuses of one neighbor": func(r *rig, i int) { r.add(fmt.Sprint("ci/", i), failed) },
		"both kinds": func(r *rig, i int) {
			r.add(fmt.Sprint([]string{"ci/", "jobs/"}[i%2], i%5000), []Hold{succeeded, expired}[i%2])
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(ClusterBudget / 40)
			var want []uint64
			for i := range size {
				if i%(size/MaxHolds) == 0 {
					r.add("jobs/nightly", []Hold{succeeded, expired, failed}[len(want)%3])
					want = append(want, r.index)
				}
				if flood(r, i); r.Bytes() > r.budget {
					t.Fatalf("%d bytes exceed the budget", r.Bytes())
				}
			}
			if got := r.tokens("jobs/nightly"); !slices.Equal(got, want) {
				t.Errorf("the job has the holds %v, want %v", got, want)
			}
		})
	}
}

func TestJobsLeaveRoomForOtherLocks(t *testing.T) {
	r := newRig(100_000)
	for i := range 2000 {
		if i == 1000 {
			r.add("ci/leader", expired, expired)
		}
		r.add(fmt.Sprint("ci/", i), succeeded)
	}
	if got := r.tokens("ci/leader"); len(got) != 2 {
		t.Errorf("the leader's lock has the holds %v", got)
	}
}

func TestOlderHoldsGoBeforeLastRuns(t *testing.T) {
	for _, spread := range []string{"jobs/%d", "%d/job"} {
		r := newRig(ClusterBudget)
		name := func(i int) string { return fmt.Sprintf(spread, 10+i) }
		for i := range 20 {
			r.add(name(i), succeeded, failed, released, released)
		}
		r.budget = r.Bytes() - 20*2*holdBytes // room for two holds of each lock
		r.add(name(19), released, released)
		for i := range 19 {
			want := []uint64{uint64(4*i + 2), uint64(4*i + 4)}
			if got := r.tokens(name(i)); !slices.Equal(got, want) || r.Find(nameOf(name(i))).LastSuccessMs == 0 {
				t.Fatalf("%s has the holds %v, want its last run and last hold, %v", name(i), got, want)
			}
		}
		r.add(name(20), failed)
		if r.tokens(name(0)) != nil || r.tokens(name(1)) == nil || r.tokens(name(20)) == nil {
			t.Errorf("%s: the lock that was used longest ago did not make room", spread)
		}
	}
}

func TestClosedLockGoesLast(t *testing.T) {
	r, night := newRig(100_000), nameOf("jobs/nightly-2027-01-01")
	flood := func(prefix string) {
		for i := range 2000 {
			r.add(fmt.Sprint(prefix, i), succeeded)
		}
	}
	r.AddClosed(night, new(succeeded), Monitoring{}, 0, Budget{Share: r.budget})
	if flood("jobs/a"); r.Find(night) == nil {
		t.Error("the success of a closed lock is forgotten")
	}
	r.Open(night)
	if flood("jobs/b"); r.Find(night) != nil {
		t.Error("the lock is still preferred after it has opened")
	}
	for i := range 2000 {
		r.AddClosed(nameOf(fmt.Sprint("jobs/c", i)), new(succeeded), Monitoring{}, r.index, Budget{Share: r.budget})
	}
	if r.Bytes() > r.budget {
		t.Errorf("closed locks take %d bytes", r.Bytes())
	}
}

func TestKeptLocksStayUntilTheyOpen(t *testing.T) {
	for kind, monitoring := range map[string]Monitoring{"plain": {}, "monitored": OverdueAfter("26h")} {
		const jobs = 2000
		r := newRig(100_000)
		job := func(i int) Name { return nameOf(fmt.Sprint("jobs/customer-", i)) }
		for i := range 3 * jobs {
			r.AddKept(job(i%jobs), new(succeeded), monitoring, uint64(i), Budget{Share: r.budget})
		}
		for i := range jobs {
			if l := r.Find(job(i)); l == nil || !l.LastRun().HasSucceeded() {
				t.Fatalf("%s: the success of closed lock %d is forgotten", kind, i)
			}
		}
		oneRun := (&Lock{Name: job(jobs), Holds: []*Hold{&succeeded}, Runs: Runs{OverdueAfter: "26h"}}).size()
		if r.Bytes() < r.budget || r.Bytes() > r.budget+jobs*oneRun || r.EvictedJobs > 0 {
			t.Errorf("%s: the table has %d bytes, and has evicted %d jobs", kind, r.Bytes(), r.EvictedJobs)
		}
		for i := range jobs {
			r.Open(job(i))
			r.add("other/x", released)
		}
		if r.Bytes() > r.budget {
			t.Errorf("%s: %d bytes remain after the locks have opened", kind, r.Bytes())
		}
	}
}

func TestHoldLargerThanTheBudget(t *testing.T) {
	r := newRig(0)
	if r.add("jobs/a", released, failed); r.Bytes() != 0 || len(r.all()) != 0 {
		t.Errorf("%d bytes remain", r.Bytes())
	}
}

// A replica that is restored from a snapshot must forget the same holds, and the snapshot must not change meanwhile.
func TestCopyEvictsAlike(t *testing.T) {
	const seed = 1
	rng, original, restored := rand.New(rand.NewPCG(seed, 0)), newRig(20_000), newRig(20_000)
	for round := range 50 {
		snapshot, before := original.Snapshot(), original.all()
		restored.Table = New()
		for _, l := range slices.Backward(before) {
			restored.Put(*l)
		}
		for range 200 {
			name := fmt.Sprint(rng.IntN(1+round%8), "/", rng.IntN(1+round))
			h := []Hold{released, expired, succeeded, failed, released, released}[rng.IntN(6)]
			h.Reason = strings.Repeat("x", rng.IntN(300))
			original.add(name, h)
			restored.add(name, h)
		}
		if !reflect.DeepEqual(original.all(), restored.all()) || original.Bytes() != restored.Bytes() {
			t.Fatalf("seed %d: the tables differ in round %d", seed, round)
		}
		if !slices.Equal(snapshot.all(), before) {
			t.Fatalf("seed %d: the snapshot has changed in round %d", seed, round)
		}
	}
}

// BenchmarkAdd adds to a full table, and reports its real memory as a multiple of the budget.
func BenchmarkAdd(b *testing.B) {
	heap := func() float64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return float64(stats.HeapAlloc)
	}
	for name, lockOf := range map[string]func(i int) string{
		"long histories": func(i int) string { return fmt.Sprint("jobs/", i%3000) },
		"new locks":      func(i int) string { return fmt.Sprint("jobs/", i) },
		"new namespaces": func(i int) string { return fmt.Sprint(i, "/lock") },
	} {
		b.Run(name, func(b *testing.B) {
			empty, r, i := heap(), newRig(ClusterBudget), 0
			for ; i < 100_000; i++ {
				r.add(lockOf(i), released)
			}
			for ; b.Loop(); i++ {
				r.add(lockOf(i), released)
			}
			b.ReportMetric((heap()-empty)/ClusterBudget, "heap/budget")
			runtime.KeepAlive(r)
		})
	}
}
