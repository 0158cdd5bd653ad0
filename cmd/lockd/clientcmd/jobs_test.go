package clientcmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
)

func TestJobsTable(t *testing.T) {
	now := time.Now()
	ago := func(d time.Duration) api.Time { return api.Time{Time: now.Add(-d)} }
	run := func(status int) *api.Hold {
		return &api.Hold{
			Owner: "ann@web-2: report, process 7", AcquiredAt: ago(5 * time.Minute), EndedAt: ago(time.Minute),
			End: api.HoldReleased, ExitStatus: &status, Reason: "a long story",
		}
	}
	jobs := []api.Job{
		{State: api.JobSucceeded, LastRun: run(0), LastSuccessAt: ago(-time.Minute)},
		{State: api.JobOverdue, Detail: "no\nstatus"},
		{
			State: api.JobOverdue, LastSuccessAt: ago(220 * time.Hour), HoldersCount: 2,
			Holders: []api.Holder{{Owner: "ann@web-1", AcquiredAt: ago(3 * time.Hour)}},
		},
		{State: api.JobFailed, LastRun: run(3), LastSuccessAt: ago(25 * time.Hour)},
		{State: api.JobSucceeded, LastSuccessAt: ago(9 * time.Hour), Holders: []api.Holder{
			{Mode: api.Exclusive, AcquiredAt: ago(time.Hour), TTLMillis: 1, HeardMillis: new(int64(2))},
		}},
	}
	for i := range jobs {
		j := &jobs[i]
		j.Namespace, j.Lock, j.Monitored, j.OverdueAfter = "j", fmt.Sprint(i), true, "26h"
	}
	slices.SortFunc(jobs, compareJobs)
	var out strings.Builder
	writeJobs(&out, jobs, now)
	const want = `JOB  STATE      LAST-SUCCESS   OVERDUE-AFTER  LAST-RUN
j/3  failed     25h ago        26h            1m ago: failed with status 3 on web-2, after 4m; a long story
j/1  overdue    none recorded  26h            no status
j/2  overdue    9d4h ago       26h            now held on web-1 for 3h, and by 1 more
j/4  succeeded  9h ago         26h            now held for 1h, but probably dead
j/0  succeeded  0s ago         26h            1m ago: succeeded on web-2, after 4m
`
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}

func TestJobInItsFirstRunIsListedAsRunning(t *testing.T) {
	now := time.Now()
	job := api.Job{
		LockName: api.LockName{Namespace: "j", Lock: "new"}, State: api.JobRunning, OverdueAfter: "26h",
		Holders: []api.Holder{{Owner: "ann@web-1", AcquiredAt: api.Time{Time: now.Add(-3 * time.Hour)}}},
	}
	var out strings.Builder
	writeUnmonitoredJobs(&out, []api.Job{job}, now)
	const want = "j/new  running  none recorded  26h            now held on web-1 for 3h\n"
	if !strings.HasSuffix(out.String(), want) {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}

func TestUnmonitoredJobsAreCutAfterTheFailedAndRecent(t *testing.T) {
	var jobs []api.Job
	for i := range int64(3000) {
		jobs = append(jobs, api.Job{
			LockName: api.LockName{Namespace: "tasks", Lock: fmt.Sprint(i)}, State: api.JobSucceeded,
			LastRun: &api.Hold{EndedAt: api.Time{Time: time.Unix(i, 0)}},
		})
	}
	jobs[7].State = api.JobFailed
	jobs[8].LastRun, jobs[8].Holders = nil, []api.Holder{{AcquiredAt: api.Time{Time: time.Now()}}}
	slices.SortFunc(jobs, compareJobs)
	var out strings.Builder
	writeUnmonitoredJobs(&out, jobs, time.Now())
	lines := strings.Split(out.String(), "\n")
	for i, want := range map[int]string{3: "tasks/7 ", 4: "tasks/8 ", 5: "tasks/2999 ", 23: "and 2980 more"} {
		if !strings.HasPrefix(lines[i], want) {
			t.Errorf("line %d is %q, want %q", i, lines[i], want)
		}
	}
}

func TestOverdueWarnings(t *testing.T) {
	for _, tt := range []struct{ meta, names, want string }{
		{"a=b", "a b", ""},
		{"overdue_after=8d", "a", ""},
		{"overdue_after= Never", "a", ""},
		{"overdue_after=26", "a", `"26" is not a positive time`},
		{"overdue-after=", "a", `"" is not a positive time`},
		{"overdue_after=0s", "a", "will count as overdue"},
		{"overdue_after=" + strings.Repeat("1h", 20), "a", "will count as overdue"},
		{"overdue_after=1h,overdue-after=2h", "a", "overdue-after has no effect"},
		{"overdue_after=never", "a b", "all locks (a, b)"},
	} {
		var o lockOptions
		if err := o.metadata.Set(tt.meta); err != nil {
			t.Fatal(err)
		}
		got := strings.Join(o.overdueWarnings(strings.Fields(tt.names)), "\n")
		if !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("--meta %s %s: got %q, want %q", tt.meta, tt.names, got, tt.want)
		}
	}
}

func TestFreezeWithOverdueAfterIsWarnedOfAtATerminal(t *testing.T) {
	for _, tt := range []struct {
		ttl                time.Duration
		value              string
		isAtTerminal, want bool
	}{
		{7 * api.MaxOrdinaryTTL, "2s", true, true},
		{api.MaxOrdinaryTTL, "2s", true, true},
		{api.MaxOrdinaryTTL, "2s", false, false},
		{api.MaxOrdinaryTTL, "never", true, false},
		{time.Hour, "2s", true, false},
	} {
		o := lockOptions{allowsLongLease: true, ttl: tt.ttl, isAtTerminal: tt.isAtTerminal}
		if err := o.metadata.Set("overdue_after=" + tt.value); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(o.overdueWarnings([]string{"a"}), "\n"); strings.Contains(got, "freeze") != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}
