package webui

import (
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

// writeJobs examines 70 jobs for each page, so pages can be short or empty.
func (f *fakeREST) writeJobs(w http.ResponseWriter, query url.Values) {
	first, _ := strconv.Atoi(query.Get("after")) // 0 on the first page
	if f.jobsError != nil && first == len(f.jobs) {
		w.WriteHeader(f.jobsError.Status)
		f.write(w, f.jobsError)
		return
	}
	var found api.JobPage
	end := min(first+70, len(f.jobs))
	for _, j := range f.jobs[first:end] {
		isExcluded := query.Has("monitored") && !j.Monitored || query.Has("lock") && query.Get("lock") != j.Lock
		if !isExcluded && strings.Contains(j.Namespace+"/"+j.Lock, query.Get("contains")) {
			found.Jobs = append(found.Jobs, j)
		}
	}
	if end < len(f.jobs) || f.jobsError != nil {
		found.Next = strconv.Itoa(end)
	}
	f.write(w, found)
}

func (f *fakeREST) addJob(lock string, state api.JobState, overdueAfter string) *api.Job {
	f.jobs = append(f.jobs, api.Job{
		LockName: api.LockName{Namespace: "cron", Lock: lock},
		State:    state, Monitored: overdueAfter != "", OverdueAfter: overdueAfter,
	})
	return &f.jobs[len(f.jobs)-1]
}

func linkedJobs(page string) (locks []string) {
	for _, match := range regexp.MustCompile(`href="./locks/cron/([^"]+)"`).FindAllStringSubmatch(page, -1) {
		locks = append(locks, match[1])
	}
	return locks
}

func mustLack(t *testing.T, page string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(page, text) {
			t.Errorf("the page contains %q:\n%s", text, page)
		}
	}
}

func TestPagesNameTheSickJobsAmongMany(t *testing.T) {
	f := newFakeREST(t)
	for i := range 500 {
		f.addJob(fmt.Sprint("a-task-", i), api.JobFailed, "")
	}
	names := map[api.JobState][]string{}
	for i := range 600 {
		name, state := fmt.Sprintf("job-%03d", i), api.JobSucceeded
		if i%20 < 2 {
			state = []api.JobState{api.JobOverdue, api.JobFailed}[i%20]
		}
		f.addJob(name, state, "26h")
		names[state] = append(names[state], name)
	}
	sick := slices.Concat(names[api.JobFailed], names[api.JobOverdue])
	page := pageAt(t, f, "/ui/")
	mustContain(t, page, `"health bad"><strong>Jobs in trouble`, "60 of 600 monitored jobs in trouble")
	if got := linkedJobs(page); !slices.Equal(got, sick[:50]) {
		t.Errorf("the start page names %v, want %v", got, sick[:50])
	}
	mustContain(t, page, `href="./jobs?show=trouble">and 10 more jobs`)
	if got := linkedJobs(pageAt(t, f, "/ui/jobs?show=trouble")); !slices.Equal(got, sick) {
		t.Errorf("the jobs in trouble are %v, want %v", got, sick)
	}

	var listed []string
	further := regexp.MustCompile(`href="./([^"]+)">See further jobs`)
	for link := []string{"", "jobs"}; link != nil; link = further.FindStringSubmatch(page) {
		page = pageAt(t, f, "/ui/"+html.UnescapeString(link[1]))
		listed = append(listed, linkedJobs(page)...)
	}
	distinct := slices.Compact(slices.Sorted(slices.Values(listed)))
	if len(listed) != len(f.jobs) || len(distinct) != len(f.jobs) || !slices.Equal(listed[:len(sick)], sick) {
		t.Errorf("the pages of jobs list %v", listed)
	}
}

func TestUnknownJobsAreNeverFine(t *testing.T) {
	f := newFakeREST(t)
	f.addJob("well", api.JobSucceeded, "1h")
	f.addJob("once", api.JobFailed, "")
	mustContain(t, pageAt(t, f, "/ui/"), "health good", "1 monitored job, none in trouble")

	f.jobsError = &api.Problem{Status: http.StatusServiceUnavailable, Detail: "group 2 has no leader"}
	for _, path := range []string{"/ui/", "/ui/jobs", "/ui/locks?search=other"} {
		page := pageAt(t, f, path)
		mustContain(t, page, "The list of jobs is not complete: group 2 has no leader.")
		mustLack(t, page, "health good", "none in trouble", "No monitored job")
	}
	f.addJob("sick", api.JobOverdue, "1h")
	f.cluster.Groups[1].Leader = ""
	mustContain(t, pageAt(t, f, "/ui/"), "Cluster unhealthy", "At least 1 monitored job in trouble", "cron/sick")

	for _, status := range []int{http.StatusServiceUnavailable, http.StatusUnauthorized} {
		f.jobs, f.jobsError.Status = nil, status
		if response, _ := visit(t, f, httptest.NewRequest("GET", "/ui/jobs", nil)); response.Code != status {
			t.Errorf("status %d, want %d", response.Code, status)
		}
	}
}

func TestStartPageBoundsItsWorkOnJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeREST(t)
		_, page := visit(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/jobs" {
				<-r.Context().Done()
				return
			}
			f.ServeHTTP(w, r)
		}), httptest.NewRequest("GET", "/ui/", nil))
		mustContain(t, page, "State of jobs unknown", "not all groups have responded in time", "alice")

		for range maxMonitoredJobs + 100 {
			f.addJob("well", api.JobSucceeded, "1h")
		}
		mustContain(t, pageAt(t, f, "/ui/"), "State of jobs unknown", "only the first 20,020 were read")
	})
}

func TestJobsInTroubleArePaged(t *testing.T) {
	f := newFakeREST(t)
	for i := range 130 {
		f.addJob(fmt.Sprintf("job-%03d", i), api.JobOverdue, "1h")
	}
	f.addJob("well", api.JobSucceeded, "1h")
	mustContain(t, pageAt(t, f, "/ui/jobs?show=trouble"), `href="./jobs?search=&amp;show=trouble&amp;skip=100"`)
	page := pageAt(t, f, "/ui/jobs?show=trouble&skip=100")
	mustContain(t, page, "101 to 130 of 130", "job-100", "job-129")
	mustLack(t, page, "job-099", "cron/well", "See further jobs")
	mustContain(t, pageAt(t, f, "/ui/jobs?show=trouble&skip=200"), "1 to 100 of 130")
	for _, query := range []string{"skip=-1", "skip=x", "show=all"} {
		if response, _ := visit(t, f, httptest.NewRequest("GET", "/ui/jobs?"+query, nil)); response.Code != 400 {
			t.Errorf("%s: status %d", query, response.Code)
		}
	}
}

func TestJobRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the ages are exact to the second
		f := newFakeREST(t)
		j, now := f.addJob("billing", api.JobFailed, "26h"), time.Now()
		run := runEndedAt(now.Add(-3*time.Hour), 3)
		run.Owner, run.Reason = "ann@web-2: report, process 7", "no disk"
		j.LastRun, j.LastSuccessAt = &run, api.Time{Time: now.Add(-25 * time.Hour)}
		j.Holders, j.HoldersCount = f.lock.Holders, 2
		j.Holders[0].Owner = "run-job 12 on web-3"
		for _, path := range []string{"/ui/", "/ui/jobs", "/ui/locks?search=bill"} {
			_, row, _ := strings.Cut(pageAt(t, f, path), `<tr class="trouble">`)
			mustBeInOrder(t, row, "Newest first: failed 3h ago", ">26h<", ">25h ago<", ">3h ago<",
				"held for 26m<bdi> on web-3<", "(1 of 2)", "failed with status 3 on web-2, after 4m; no disk")
			mustLack(t, row, "process 7")
		}
	})
}

func TestFirstRunIsInTroubleOnlyOnceItIsOverdue(t *testing.T) {
	f := newFakeREST(t)
	j := f.addJob("nightly", api.JobRunning, "26h")
	j.Monitored, j.Holders, j.Detail = false, f.lock.Holders, "its first run with overdue_after has not ended"
	page := pageAt(t, f, "/ui/jobs")
	mustBeInOrder(t, page, "cron/nightly", ">running<", "No finished run", "held now", ">26h<", "held for 26m", j.Detail)
	mustLack(t, page, `class="trouble"`)
	mustLack(t, pageAt(t, f, "/ui/"), "Jobs in trouble", "cron/nightly")
	mustLack(t, pageAt(t, f, "/ui/jobs?show=trouble"), "cron/nightly")
	mustLack(t, pageAt(t, f, lockPage), `class="result"`)

	j.State, j.Monitored = api.JobOverdue, true
	mustBeInOrder(t, pageAt(t, f, "/ui/"), "Jobs in trouble", `class="trouble"`, ">overdue<", "held for 26m", j.Detail)
	mustBeInOrder(t, pageAt(t, f, lockPage), "Last run", "Not recorded", ">overdue<", j.Detail)
}

func TestJobsShowUsersTextAsText(t *testing.T) {
	const text = "\"><script>x</script>\u202e"
	f := newFakeREST(t)
	f.addJob(text, api.JobFailed, "1h")
	j := f.addJob("nightly", api.JobOverdue, text)
	j.Detail, j.LastRun = text, &api.Hold{Owner: text, Reason: text}
	for _, path := range []string{"/ui/", "/ui/jobs", "/ui/locks?search=cron", lockPage} {
		page := pageAt(t, f, path)
		mustContain(t, page, "&lt;script&gt;x")
		mustLack(t, page, "<script>", "\u202e")
	}
}

func TestFreeLockLeadsWithItsLastResult(t *testing.T) {
	f := newFakeREST(t)
	f.lock = api.LockState{LockName: f.lock.LockName}
	mustLack(t, pageAt(t, f, lockPage), `class="result"`)

	hoursAgo := func(n time.Duration) api.Time { return api.Time{Time: time.Now().Add(-n * time.Hour)} }
	f.history.Holds = []api.Hold{{End: api.HoldReleased, EndedAt: hoursAgo(3)}}
	mustBeInOrder(t, pageAt(t, f, lockPage), "Last hold", "released", "3 hours</time> ago", ">Free<")
	f.jobsError = &api.Problem{Status: http.StatusServiceUnavailable, Detail: "no leader"}
	mustContain(t, pageAt(t, f, lockPage), "It is unknown whether this is a job in trouble: no leader.")

	f.jobsError = nil
	j := f.addJob("nightly", api.JobOverdue, "26h")
	j.Detail = "it has never reported a status"
	mustBeInOrder(t, pageAt(t, f, lockPage), "Last run", "Not recorded", ">overdue<", j.Detail, "26h", ">Free<")
	j.State, j.LastRun = api.JobFailed, &api.Hold{ExitStatus: new(3), EndedAt: hoursAgo(6)}
	mustBeInOrder(t, pageAt(t, f, lockPage), "Last run", "failed with status 3", "6 hours</time> ago", ">Free<")
}

func TestSearchFindsJobsByAPartOfTheirName(t *testing.T) {
	f := newFakeREST(t)
	for i := range 30 {
		f.addJob(fmt.Sprint("export-", i), api.JobFailed, "")
	}
	f.addJob("backup", api.JobFailed, "1h")
	f.addJob("report", api.JobSucceeded, "1h")
	page := pageAt(t, f, "/ui/locks?search=port")
	if got := linkedJobs(page); len(got) != jobsAboveLocks || got[0] != "report" {
		t.Errorf("the search finds %v", got)
	}
	mustContain(t, page, `href="./jobs?search=port"`)
	if got := linkedJobs(pageAt(t, f, "/ui/jobs?search=port")); len(got) != 31 {
		t.Errorf("the page of jobs finds %v", got)
	}
}

func TestPagesWarnOfEvictedJobsForADay(t *testing.T) {
	f := newFakeREST(t)
	pageAfter := func(age time.Duration, path string) string {
		_, page := visit(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/v1/jobs" {
				f.write(w, api.JobPage{LastEvictedAt: api.Time{Time: time.Now().Add(-age)}})
				return
			}
			f.ServeHTTP(w, r)
		}), httptest.NewRequest("GET", path, nil))
		return page
	}
	const notice = "forgot monitored jobs"
	mustContain(t, pageAfter(23*time.Hour, "/ui/"), "health warning", notice)
	mustContain(t, pageAfter(23*time.Hour, "/ui/jobs"), notice)
	mustContain(t, pageAfter(25*time.Hour, "/ui/"), "health good")
	mustLack(t, pageAfter(25*time.Hour, "/ui/jobs"), notice)
}

func TestJobWithASilentExclusiveHolderIsInTrouble(t *testing.T) {
	f := newFakeREST(t)
	for name, mode := range map[string]api.Mode{"a": api.Shared, "b": api.Exclusive} {
		f.addJob(name, api.JobSucceeded, "1h").Holders = []api.Holder{
			{Mode: mode, TTLMillis: 1, HeardMillis: new(int64(2))},
		}
	}
	mustContain(t, pageAt(t, f, "/ui/"), "health bad", "1 of 2 monitored jobs in trouble", "probably dead")
	if got := linkedJobs(pageAt(t, f, "/ui/jobs")); !slices.Equal(got, []string{"b", "a"}) {
		t.Errorf("the order is %v", got)
	}
}
