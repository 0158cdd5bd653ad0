//go:build browser

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/httpapi/webui"
)

// sampleJob is a job with days of history, which a test cannot wait for.
type sampleJob struct {
	api.Job
	holds []api.Hold
}

func timeAgo(d time.Duration) api.Time { return api.Time{Time: time.Now().Add(-d)} }

// newSampleJob has a letter in periods for each period, the oldest first: s for a success, f for a failure, e for an
// expiry, z for a freeze, and a space for nothing. The last period has ended age ago.
func newSampleJob(name, owner, limit string, period, age time.Duration, periods string) *sampleJob {
	j := &sampleJob{Job: api.Job{State: api.JobSucceeded, Monitored: true, OverdueAfter: limit}}
	j.Namespace, j.Lock, _ = strings.Cut(name, "/")
	for i, letter := range periods {
		end := age + time.Duration(len(periods)-1-i)*period
		h := api.Hold{Owner: owner, AcquiredAt: timeAgo(end + period/90), EndedAt: timeAgo(end), End: api.HoldReleased}
		switch letter {
		case ' ':
			continue
		case 's':
			h.ExitStatus, j.LastSuccessAt = new(0), h.EndedAt
		case 'f':
			h.ExitStatus, h.Reason = new(3), "the command failed"
		case 'e':
			h.End = api.HoldExpired
		case 'z':
			h.End, h.NoRun, h.AcquiredAt = api.HoldExpired, true, timeAgo(end+period*3/2)
		}
		if !h.NoRun {
			j.LastRun = &h
		}
		j.holds = slices.Insert(j.holds, 0, h)
	}
	if d, err := api.ParseOverdueAfter(limit); err != nil || time.Since(j.LastSuccessAt.Time) > d {
		j.State = api.JobOverdue
	}
	if j.LastRun != nil && !j.LastRun.Succeeded() {
		j.State = api.JobFailed
	}
	return j
}

func (j *sampleJob) heldBy(owner string, since, ttl, silence time.Duration) *sampleJob {
	j.HoldersCount, j.Holders = 1, []api.Holder{{
		LeaseID: "a1", Owner: owner, Mode: api.Exclusive, AcquiredAt: timeAgo(since), TTLMillis: ttl.Milliseconds(),
		HeardMillis: new(silence.Milliseconds()), ExpiresInMillis: max(ttl-silence, time.Minute).Milliseconds(),
	}}
	return j
}

// sampleJobs returns 60 jobs, with owners as the clients write them.
func sampleJobs() []*sampleJob {
	const hour, day = time.Hour, 24 * time.Hour
	owners := []string{
		"app@web-2: invoices.sh, process 48113", "postgres@db-1: pg_dump, process 9120", "run-job 771 on web-1",
		"worker.py on ip-10-20-133-7.eu-central-1.compute.internal", "node on reports-29174520-x7k2p",
	}
	jobs := []*sampleJob{
		newSampleJob("billing/invoices", owners[0], "26h", day, 3*hour, "ssssssssff"),
		newSampleJob("db/vacuum", owners[1], "26h", day, 9*hour, "ssssssss  "),
		newSampleJob("backup/postgres", owners[1], "26h", day, 23*hour, "ssssss sss").heldBy(owners[1], hour/6, hour, 0),
		newSampleJob("certs/renew", owners[2], "8d", 7*day, 4*day, "sssssssss"),
		newSampleJob("etl/first-import", "", "2h", hour, 0, "").heldBy(owners[3], 5*hour, hour, 0),
		newSampleJob("etl/orders", owners[3], "26h", day, 30*hour, "sssssss").heldBy("ann: migration", day, 14*day, day),
		newSampleJob("mail/digest", owners[4], "26h", day, 20*hour, "sssss zss"),
		newSampleJob("mail/bounces", owners[2], "2h", hour, hour, "ssssssss").heldBy(owners[2], hour/4, hour/60, hour/5),
		newSampleJob("search/reindex-all-products-and-categories", owners[4], "26h", day, 7*hour, "sssfssse"),
		newSampleJob("search/warm-up", owners[3], "6h", hour/12, 0, strings.Repeat("s", 32)),
	}
	for i := len(jobs); i < 60; i++ {
		name := fmt.Sprintf("%s-%d", []string{"reports/daily-sales", "backup/files", "sync/crm"}[i%3], i)
		periods := []string{"ssssssssss", "ssssssssss", "sssssfssss", "sss"}[i%4]
		jobs = append(jobs, newSampleJob(name, owners[i%len(owners)], "26h", day, time.Duration(i%23)*hour, periods))
	}
	return jobs
}

// serveSampleJobs returns the address of the web pages, in front of an API that has only these jobs.
func serveSampleJobs(t *testing.T, jobs []*sampleJob) string {
	mux := http.NewServeMux()
	serve := func(path string, response any) {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) {
			if err := json.NewEncoder(w).Encode(response); err != nil {
				t.Error(err)
			}
		})
	}
	var page api.JobPage
	for _, j := range jobs {
		page.Jobs = append(page.Jobs, j.Job)
		serve(j.Path()+"/history", api.LockHistory{Holds: j.holds})
	}
	serve("/v1/jobs", page)
	mux.Handle("/ui/", webui.New(mux, func() bool { return false }))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}
