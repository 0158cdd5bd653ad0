package lease

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
)

func TestPageOfJobsIsBounded(t *testing.T) {
	const jobCount, holderCount = 120, maxJobHolders + 1
	s := newScript(t)
	for holder := range holderCount {
		s.resultOf(fmt.Sprint("create h", holder))
	}
	for job := range jobCount {
		s.runJob(fmt.Sprint("jobs/", job), 1)
		for holder := range holderCount {
			s.resultOf(fmt.Sprintf("acquire jobs/%d:shared h%d meta=%s", job, holder, strings.Repeat("x", 4000)))
		}
	}
	jobs, more, _ := s.state.CopyForScan().Jobs(JobListOptions{Limit: jobCount})
	if !more || len(jobs) == jobCount {
		t.Errorf("the page has %d jobs, and more: %v", len(jobs), more)
	}
	if l := jobs[0].Lock; len(l.Holders) != maxJobHolders || l.HoldersCount != holderCount {
		t.Errorf("a job lists %d of %d holders", len(l.Holders), l.HoldersCount)
	}
}

func TestJobsAreFoundByAPartOfTheirName(t *testing.T) {
	s := newScript(t)
	s.runJob("jobs/Backup", 1)
	s.runJob("jobs/report", 1)
	for text, want := range map[string][]string{
		"":       {"Backup", "report"},
		"S/bACK": {"Backup"},
		"port":   {"report"},
		"other":  nil,
	} {
		jobs, _, _ := s.state.CopyForScan().Jobs(JobListOptions{Contains: text, Limit: 10})
		var got []string
		for _, job := range jobs {
			got = append(got, job.Lock.Lock)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%q finds %q, want %q", text, got, want)
		}
	}
}

func TestRestoredJobIsStillMonitored(t *testing.T) {
	s := newScript(t)
	s.commands("acquire jobs/x a oneshot meta=26h metakey=overdue_after\nrelease jobs/x a status=3\nsnapshot")
	combined, err := CombineBackups([]*State{s.state}, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, restored := range []*State{combined.WithoutLeases(), combined} {
		part, err := restored.SplitOff(ownAll().GetClaimInitialRanges().Ranges)
		if err != nil {
			t.Fatal(err)
		}
		first := &State{replicatedState: part.replicatedState, derived: newDerivedState()}
		jobs, _, _ := first.Jobs(JobListOptions{MonitoredOnly: true, Limit: 10})
		if len(jobs) != 1 || jobs[0].OverdueAfter != "26h" || jobs[0].LastRun.GetExitStatus() != 3 {
			t.Errorf("the jobs are %v", jobs)
		}
	}
}

func TestMonitoredOnlyOmitsOtherJobs(t *testing.T) {
	s := newScript(t)
	s.commands("acquire jobs/watched a oneshot meta=26h metakey=overdue_after\nrelease jobs/watched a status=0")
	s.runJob("jobs/other", 1)
	for monitoredOnly, want := range map[bool][]string{true: {"watched"}, false: {"other", "watched"}} {
		jobs, _, _ := s.state.CopyForScan().Jobs(JobListOptions{MonitoredOnly: monitoredOnly, Limit: 10})
		var got []string
		for _, job := range jobs {
			got = append(got, job.Lock.Lock)
		}
		if !slices.Equal(got, want) {
			t.Errorf("MonitoredOnly %v lists %q, want %q", monitoredOnly, got, want)
		}
	}
}

func TestJobShowsALockDelayOnlyDuringIt(t *testing.T) {
	s := newScript(t)
	s.runJob("jobs/x", 1)
	for _, step := range []struct {
		command string
		want    bool
	}{
		{"acquire jobs/x a oneshot", false},
		{"force jobs/x delay=0s", false},
		{"acquire jobs/x b oneshot", false},
		{"force jobs/x delay=1m", true},
	} {
		if result := s.resultOf(step.command); result.Code != leasepb.Code_OK {
			t.Fatalf("%s: %v", step.command, result)
		}
		jobs, _, _ := s.state.CopyForScan().Jobs(JobListOptions{Limit: 10})
		if len(jobs) != 1 || jobs[0].Lock.InLockDelay != step.want {
			t.Errorf("after %q, the jobs are %v", step.command, jobs)
		}
	}
}

// Closed locks are outside the history's budget, so there can be very many, and a list of them has many pages.
func TestPageReadsOnlyItsOwnJobs(t *testing.T) {
	const jobCount, limit = 300, 7
	s := newScript(t)
	var want []string
	for job := range jobCount {
		want = append(want, fmt.Sprintf("team%d/%03d", job%5, job))
		s.runJob(want[job], 1)
	}
	slices.Sort(want)
	state := s.state.CopyForScan()
	var got []string
	for o, more := (JobListOptions{Limit: limit}), true; more; o.After = got[len(got)-1] {
		if read := len(state.findJobs(o)); read > limit+1 {
			t.Fatalf("the page after %q reads %d jobs", o.After, read)
		}
		var jobs []*leasepb.JobView
		jobs, more, _ = state.Jobs(o)
		for _, job := range jobs {
			got = append(got, job.Lock.Namespace+"/"+job.Lock.Lock)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the pages have %q, want %q", got, want)
	}
}

func TestListOfJobsEndsAfterItsLastPattern(t *testing.T) {
	var names []lockhistory.Name
	for _, namespace := range []string{"a", "b", "b1", "c"} {
		for _, lock := range []string{"w", "x", "x1", "y"} {
			names = append(names, lockhistory.Name{Namespace: namespace, Lock: lock})
		}
	}
	for _, c := range []struct {
		patterns []LockPattern
		want     string // the last name that is read
	}{
		{[]LockPattern{{"b", ""}}, "b/y"},
		{[]LockPattern{{"b", "x"}}, "b/x"},
		{[]LockPattern{{"b", "x*"}, {"a", "y"}}, "b/x1"},
		{[]LockPattern{{"b*", "w"}}, "b1/y"},
		{[]LockPattern{{"a", ""}, {"", "w"}}, "c/y"},
	} {
		o := JobListOptions{Patterns: c.patterns}
		var got string
		for _, name := range names {
			if o.endsBefore(name) {
				break
			}
			got = name.Namespace + "/" + name.Lock
		}
		if got != c.want {
			t.Errorf("%v: the list ends after %s, want %s", c.patterns, got, c.want)
		}
	}
}
