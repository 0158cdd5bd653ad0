package metrics

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"lockd/lease/lockhistory"
)

func addJob(table *lockhistory.Table, namespace, lock, overdueAfter string) {
	hold := &lockhistory.Hold{AcquiredAtMs: 1000, EndedAtMs: 3000, HasStatus: true}
	name := lockhistory.Name{Namespace: namespace, Lock: lock}
	budget := lockhistory.Budget{Share: lockhistory.ClusterBudget}
	table.Add(name, hold, lockhistory.OverdueAfter(overdueAfter), 1, budget)
}

func tableOfJobs(countByNamespace map[string]int) *lockhistory.Table {
	table := lockhistory.New()
	for namespace, count := range countByNamespace {
		for i := range count {
			addJob(table, namespace, fmt.Sprintf("%064d", i), "26h")
		}
	}
	return table
}

func jobsPage(locks []LockSample, jobs ...JobsSample) http.Handler {
	reg := prometheus.NewRegistry()
	New(reg).AddLocksAndJobs(func() []LockSample { return locks }, func() []JobsSample { return jobs })
	return promhttp.HandlerFor(reg, promhttp.HandlerOpts{})
}

// requireInScrape checks how often a scrape has each text at the start of a line.
func requireInScrape(t *testing.T, page http.Handler, want map[string]int) {
	t.Helper()
	response := httptest.NewRecorder()
	page.ServeHTTP(response, httptest.NewRequest("GET", "/metrics", nil))
	if response.Code != http.StatusOK {
		t.Fatal(response.Body)
	}
	for text, count := range want {
		if got := strings.Count(response.Body.String(), "\n"+text); got != count {
			t.Errorf("%d lines begin with %q, want %d", got, text, count)
		}
	}
}

func TestJobHasEachSeriesOnce(t *testing.T) {
	table := lockhistory.New()
	addJob(table, "jobs", "a", "8d")
	addJob(table, "jobs", "bad\xff", "soon")
	addJob(table, "jobs", "retired", "1h")
	addJob(table, "jobs", "retired", "never")
	named := []LockSample{{Namespace: "jobs", Lock: "a", Runs: &lockhistory.Runs{}}}
	jobs := table.MonitoredJobs()
	page := jobsPage(named, JobsSample{Group: 1, Jobs: jobs}, JobsSample{Group: 2, Jobs: jobs})
	requireInScrape(t, page, map[string]int{
		`lockd_lock_overdue_after_seconds{lock="a",namespace="jobs"} 691200`:        1,
		`lockd_lock_last_success_timestamp_seconds{lock="a",namespace="jobs"} 3`:    1,
		`lockd_lock_last_run_succeeded{lock="a",namespace="jobs"} 1`:                1,
		`lockd_lock_last_run_duration_seconds{lock="a",namespace="jobs"} 2`:         1,
		"lockd_lock_overdue_after_seconds{lock=\"bad\uFFFD\",namespace=\"jobs\"} 0": 1,

		`lockd_lock_last_`:        6,
		`lockd_lock_grants_total`: 1,
	})
}

func TestJobsWithoutSeriesAreCounted(t *testing.T) {
	table := tableOfJobs(map[string]int{"a": 2002, "b": 1})
	table.EvictedJobs = 7
	requireInScrape(t, jobsPage(nil, JobsSample{Group: 1, Jobs: table.MonitoredJobs()}), map[string]int{
		`lockd_lock_overdue_after_seconds`:      2000,
		`lockd_jobs_left_out{group="1"} 3`:      1,
		`lockd_jobs_evicted_total{group="1"} 7`: 1,
	})
}

type firstRunList []lockhistory.FirstRun

func (l firstRunList) All(yield func(lockhistory.FirstRun) bool) { slices.Values(l)(yield) }

func firstRun(lock string, age time.Duration, overdueAfter string) lockhistory.FirstRun {
	name := lockhistory.Name{Namespace: "new", Lock: lock}
	return lockhistory.FirstRun{Name: name, AcquiredAtMs: time.Now().Add(-age).UnixMilli(), OverdueAfter: overdueAfter}
}

func TestFirstRunHasOneSeries(t *testing.T) {
	sample := JobsSample{Group: 1, Jobs: lockhistory.New().MonitoredJobs(), FirstRuns: firstRunList{
		firstRun("bad", 0, "soon"), firstRun("hangs", 27*time.Hour, "26h"), firstRun("works", time.Hour, "26h"),
	}}
	moved := sample
	moved.Group = 2
	named := []LockSample{{Namespace: "new", Lock: "works", Runs: &lockhistory.Runs{}}}
	requireInScrape(t, jobsPage(named, sample, moved), map[string]int{
		`lockd_lock_first_run_overdue{lock="bad",namespace="new"} 1`:   1,
		`lockd_lock_first_run_overdue{lock="hangs",namespace="new"} 1`: 1,
		`lockd_lock_first_run_overdue{lock="works",namespace="new"} 0`: 1,

		`lockd_lock_last_`:                 1, // of the named lock
		`lockd_lock_overdue_after_seconds`: 0,
	})
}

func TestFirstRunsGetTheRoomThatIsLeft(t *testing.T) {
	runs := firstRunList{firstRun("a", 0, "1h"), firstRun("b", 0, "1h"), firstRun("c", 0, "1h")}
	for monitored, exported := range map[int]int{1999: 1, 2000: 0} {
		jobs := tableOfJobs(map[string]int{"a": monitored}).MonitoredJobs()
		requireInScrape(t, jobsPage(nil, JobsSample{Group: 1, Jobs: jobs, FirstRuns: runs}), map[string]int{
			`lockd_lock_overdue_after_seconds`: monitored,
			`lockd_lock_first_run_overdue`:     exported,

			fmt.Sprint(`lockd_jobs_left_out{group="1"} `, len(runs)-exported): 1,
		})
	}
}

func TestOnlyTheLargestNamespacesLoseJobs(t *testing.T) {
	type counts = map[string]int
	for _, tt := range []struct{ jobs, want counts }{
		{nil, nil},
		{counts{"a": 9, "b": 1}, counts{"a": 9, "b": 1}},
		{counts{"a": 50, "b": 3}, counts{"a": 7, "b": 3}},
		{counts{"a": 50, "b": 2, "c": 20}, counts{"a": 4, "b": 2, "c": 4}},
	} {
		got := counts{}
		chosen, _ := chooseJobs(tableOfJobs(tt.jobs).MonitoredJobs().All(), namespaceOfJob, 10)
		for _, job := range chosen {
			got[job.Namespace]++
		}
		if !maps.Equal(got, tt.want) {
			t.Errorf("of %v, got %v, want %v", tt.jobs, got, tt.want)
		}
	}
}

// BenchmarkScrapeOfJobs includes encoding and compression. With -cpu 1, it includes garbage collection too.
func BenchmarkScrapeOfJobs(b *testing.B) {
	for _, count := range []int{0, 1000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			page := jobsPage(nil, JobsSample{Group: 1, Jobs: tableOfJobs(map[string]int{"a": count}).MonitoredJobs()})
			request := httptest.NewRequest("GET", "/metrics", nil)
			request.Header.Set("Accept-Encoding", "gzip")
			b.ReportAllocs()
			for b.Loop() {
				response := httptest.NewRecorder()
				page.ServeHTTP(response, request)
				if response.Code != http.StatusOK {
					b.Fatal(response.Body)
				}
			}
		})
	}
}
