package lockhistory

import (
	"fmt"
	"strings"
	"testing"
)

func (r *rig) addMonitored(name, overdueAfter string, holds ...Hold) {
	r.addWith(name, OverdueAfter(overdueAfter), holds...)
}

func TestJobIsMonitoredUntilItIsRetired(t *testing.T) {
	r := newRig(ClusterBudget)
	for i, step := range []struct {
		says        Monitoring
		isMonitored bool
		text        string
	}{
		{Monitoring{}, false, ""},
		{OverdueAfter(" 26h\r\n"), true, "26h"},
		{Monitoring{}, true, "26h"},
		{OverdueAfter(""), true, ""},
		{OverdueAfter(strings.Repeat("é", 20)), true, strings.Repeat("é", 14) + "…"},
		{OverdueAfter("Never"), false, ""},
	} {
		before := r.MonitoredJobs()
		count := before.Len()
		r.addWith("jobs/a", step.says, released)
		want := Runs{IsMonitored: step.isMonitored, OverdueAfter: step.text}
		if got := r.Find(nameOf("jobs/a")).Runs; got != want {
			t.Errorf("step %d: %+v, want %+v", i, got, want)
		}
		if (r.MonitoredJobs().Len() == 1) != step.isMonitored || before.Len() != count {
			t.Errorf("step %d: %d jobs, and %d in the earlier view", i, r.MonitoredJobs().Len(), before.Len())
		}
	}
}

func TestPlainHoldsDoNotPushOutTheLastRun(t *testing.T) {
	r := newRig(ClusterBudget)
	r.add("jobs/a", failed)
	for range 2 * MaxHolds {
		r.add("jobs/a", released)
	}
	if l := r.Find(nameOf("jobs/a")); l.LastRun() == nil || len(l.Holds) != MaxHolds {
		t.Errorf("the holds are %v", r.tokens("jobs/a"))
	}
}

func TestNamesThatAreUsedOnceGiveWay(t *testing.T) {
	for _, pattern := range []string{"jobs/export-%d", "export-%d/all"} {
		for _, says := range []Monitoring{{}, OverdueAfter("26h")} {
			r := newRig(100_000)
			r.add("jobs/recurs", succeeded, failed)
			r.addMonitored("jobs/monitored", "26h", succeeded, failed)
			for i := range 1000 {
				r.addWith(fmt.Sprintf(pattern, i), says, succeeded)
			}
			r.add("jobs/new", failed)
			for _, name := range []string{"jobs/recurs", "jobs/monitored", "jobs/new"} {
				if r.Find(nameOf(name)) == nil {
					t.Errorf("%s with %+v has erased %s", pattern, says, name)
				}
			}
			if at := r.Snapshot().LastEvictedMs; (at > 1000) != says.Monitors() {
				t.Errorf("with %+v, the last monitored job was evicted at %d", says, at)
			}
			if jobs := r.MonitoredJobs(); says.Monitors() && jobs.Len()+int(jobs.Evicted) != 1001 {
				t.Errorf("%d monitored jobs are left, and %d count as evicted", jobs.Len(), jobs.Evicted)
			}
		}
	}
}

func TestThousandMonitoredJobsFitIntoOneNamespace(t *testing.T) {
	r := newRig(ClusterBudget / 5) // the smallest of four groups has less than a quarter
	text := strings.Repeat("x", 64)
	forced := Hold{End: Forced, Owner: text, Reason: text, ForcedBy: text}
	for i := range 1000 {
		r.addMonitored(fmt.Sprintf("%s/%064d", text, i), text, succeeded, forced, Hold{Owner: text, Reason: text})
	}
	for i := range 5000 {
		r.add(fmt.Sprint("once/", i), succeeded)
		r.add(fmt.Sprint("twice/", i), succeeded, succeeded)
		r.add(fmt.Sprint("other/", i), expired)
		r.addMonitored(fmt.Sprint("busy/", i%200), "1h", succeeded)
	}
	if jobs := r.MonitoredJobs(); jobs.Len() != 1200 || jobs.Evicted > 0 || r.Bytes() > r.budget {
		t.Fatalf("%d jobs are left in %d bytes, and %d were evicted", jobs.Len(), r.Bytes(), jobs.Evicted)
	}
	for l := range r.MonitoredJobs().All() {
		if l.LastRun() == nil || l.LastSuccessMs == 0 {
			t.Fatalf("%s has lost its last run or success", l.Lock)
		}
	}
}
