package clientcmd_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/cmd/lockd/cli"
)

func TestJobsCheckFollowsTheRuns(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	c := patientClient(node)
	run := func(name, overdueAfter string, status int) {
		t.Helper()
		var options client.Options
		if overdueAfter != "" {
			options.Metadata = map[string]string{"overdue_after": overdueAfter}
		}
		l, err := c.LockWith(t.Context(), options, client.Exclusive(name))
		if err != nil {
			t.Fatal(err)
		}
		if err := l.UnlockWithStatus(status, ""); err != nil {
			t.Fatal(err)
		}
	}
	run("jobs/unmonitored", "", 1)
	wantOutput(t, node.Addr(), "jobs --check", cli.ExitFailed, `^lockd jobs: no monitored jobs, among those that`)

	run("jobs/good", "26h", 0)
	wantOutput(t, node.Addr(), "jobs --check", cli.ExitOK, `^$`)
	wantOutput(t, node.Addr(), "jobs --check --output json", cli.ExitOK, `^{\s*"jobs": \[\]\s*}\n$`)
	wantOutput(t, node.Addr(), "jobs --check jobs/typo", cli.ExitFailed, `no monitored jobs .* begin with "typo"`)

	run("jobs/bad", "26h", 3)
	run("other/late", "1ns", 0)
	wantOutput(t, node.Addr(), "jobs --check", cli.ExitFailed,
		`^JOB .*\njobs/bad +failed .*\nother/late +overdue .*\nlockd jobs: .* 2 of 3; .*\n$`)
	wantOutput(t, node.Addr(), "jobs --check --output json", cli.ExitFailed, `"lock": "bad"`)
	wantOutput(t, node.Addr(), "jobs --check jobs/good", cli.ExitOK, `^$`)

	run("jobs/bad", "26h", 0)
	wantOutput(t, node.Addr(), "jobs --check jobs", cli.ExitOK, `^$`)
}

func TestJobsCheckIsSilentOnlyAfterTheWholeList(t *testing.T) {
	t.Parallel()
	const pages, perPage = 5, 1000
	// Each case changes the last page of a list in which all is well, and returns its HTTP status.
	for name, tt := range map[string]struct {
		change func(*api.JobPage) int
		status int
		output string
	}{
		"all is well": {func(*api.JobPage) int { return http.StatusOK }, cli.ExitOK, `^$`},
		"a failure": {func(p *api.JobPage) int {
			p.Jobs[perPage-1].State = api.JobFailed
			return http.StatusOK
		}, cli.ExitFailed, `^JOB .*\njobs/4999 +failed .*\n.* 1 of 5000`},
		"a dead holder": {func(p *api.JobPage) int {
			p.Jobs[0].Holders = []api.Holder{{Mode: api.Exclusive, TTLMillis: 1, HeardMillis: new(int64(2))}}
			return http.StatusOK
		}, cli.ExitFailed, `jobs/4000 .* probably dead`},
		"forgotten jobs": {func(p *api.JobPage) int {
			p.LastEvictedAt.Time = time.Now().Add(-time.Hour)
			return http.StatusOK
		}, cli.ExitFailed, `^lockd jobs: the history forgot monitored jobs`},
		"an error": {func(*api.JobPage) int { return http.StatusForbidden }, cli.ExitFailed, `^lockd jobs: cannot tell`},
	} {
		t.Run(name, func(t *testing.T) {
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				number := len(r.FormValue("after")) // the cursor grows by a letter with each page
				page := api.JobPage{Next: r.FormValue("after") + "x"}
				for i := range perPage {
					name := api.LockName{Namespace: "jobs", Lock: strconv.Itoa(number*perPage + i)}
					page.Jobs = append(page.Jobs, api.Job{LockName: name, State: api.JobSucceeded, Monitored: true})
				}
				if number == pages-1 {
					page.Next = ""
					if status := tt.change(&page); status != http.StatusOK {
						http.Error(w, fmt.Sprintf(`{"status":%d,"code":"forbidden"}`, status), status)
						return
					}
				}
				if err := json.NewEncoder(w).Encode(page); err != nil {
					t.Error(err)
				}
			}))
			defer node.Close()
			wantOutput(t, node.URL, "jobs --check", tt.status, tt.output)
		})
	}
}

func TestJobsCheckReportsNodes(t *testing.T) {
	t.Parallel()
	began := time.Now()
	ago := func(d time.Duration) api.Time { return api.Time{Time: began.Add(-d)} }
	up := api.Node{Name: "n3", State: api.NodeActive, Up: true}
	dead := api.Node{Name: "n3", State: api.NodeActive, SilentSince: ago(time.Hour)}
	restarting := api.Node{Name: "n3", State: api.NodeActive, SilentSince: ago(time.Second)}
	drained := api.Node{Name: "n4", State: api.NodeDraining, SilentSince: ago(time.Hour)}
	joining := api.Node{Name: "n4", State: api.NodeJoining}
	undrainedVoter := api.Node{Name: "n3", State: api.NodeDraining, SilentSince: ago(time.Hour)}
	for name, tt := range map[string]struct {
		args    string
		reads   []api.Node // the node in each response
		refusal int
		status  int
		output  string
	}{
		"healthy":          {reads: []api.Node{up}, output: `^$`},
		"dead":             {reads: []api.Node{dead}, status: cli.ExitFailed, output: `^lockd jobs: node n3 is down`},
		"back in time":     {reads: []api.Node{restarting, up}, output: `^$`},
		"not back":         {reads: []api.Node{restarting, dead}, status: cli.ExitFailed, output: `n3 is down`},
		"drained":          {reads: []api.Node{drained}, output: `^$`},
		"joining":          {reads: []api.Node{joining}, output: `^$`},
		"still with votes": {reads: []api.Node{undrainedVoter}, status: cli.ExitFailed, output: `n3 is down`},
		"one namespace":    {args: " jobs", reads: []api.Node{dead}, output: `^$`},
		"forbidden":        {refusal: http.StatusForbidden, output: `^$`},
		"an error":         {refusal: http.StatusNotFound, status: cli.ExitFailed, output: `cannot tell whether all nodes`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var reads atomic.Int32
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				var body any = api.JobPage{Jobs: []api.Job{{State: api.JobSucceeded, Monitored: true}}}
				if r.URL.Path == "/v1/cluster" {
					if tt.refusal != 0 {
						http.Error(w, fmt.Sprintf(`{"status":%d,"code":"refused"}`, tt.refusal), tt.refusal)
						return
					}
					node := tt.reads[reads.Add(1)-1]
					if !node.SilentSince.IsZero() { // a parallel test can wait minutes for its turn
						node.SilentSince.Time = node.SilentSince.Add(time.Since(began))
					}
					body = api.Cluster{Nodes: []api.Node{node}, Groups: []api.Group{{Replicas: []string{"n3"}}}}
				}
				if err := json.NewEncoder(w).Encode(body); err != nil {
					t.Error(err)
				}
			}))
			defer node.Close()
			wantOutput(t, node.URL, "jobs --check"+tt.args, tt.status, tt.output)
		})
	}
}
