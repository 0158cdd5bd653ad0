//go:build slow && promtool

package e2e

import (
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/api"
	lockclient "lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/testca"
)

// The list, the start page and the shipped alerts name exactly the jobs in trouble, with no setting on any node.
func TestSickJobsAmongHundreds(t *testing.T) {
	t.Parallel()
	f := &jobFleet{securedCluster: startSecuredCluster(t, proc.Options{}), jobs: make(map[api.LockName]jobHealth)}
	f.prometheus = f.startPrometheus(manual.Read(t, "deploy/lockd.rules.yml"))
	for i := range 600 {
		f.addJob(i)
	}
	before := f.checkViews()

	f.restartWithCertificates("n1", "n2", "n3", "n4", "n5", "n6")
	f.replaceAllNodes()
	if after := f.checkViews(); !maps.EqualFunc(before, after, time.Time.Equal) {
		t.Errorf("alerts have cleared while nodes were away: active since %v, and now since %v", before, after)
	}

	repaired, retired := fleetJob(0), fleetJob(1)
	f.run(repaired, "26h", "?exit_status=0")
	f.jobs[repaired] = jobHealth{}
	f.run(retired, api.OverdueNever, "")
	delete(f.jobs, retired)
	f.checkViews()
}

// jobFleet is a cluster with many jobs.
type jobFleet struct {
	*securedCluster
	prometheus *prometheusServer
	jobs       map[api.LockName]jobHealth // the monitored ones
}

type jobHealth struct{ hasFailed, isOverdue bool }

func (h jobHealth) state() api.JobState {
	switch {
	case h.hasFailed:
		return api.JobFailed
	case h.isOverdue:
		return api.JobOverdue
	}
	return api.JobSucceeded
}

type jobAlert struct{ Alertname, Namespace, Lock string }

func fleetJob(i int) api.LockName {
	return api.LockName{Namespace: fmt.Sprint("team-", i%7), Lock: fmt.Sprint("job-", i)}
}

// addJob plays the past of a job. Seven in 150 are in trouble, and four more only look so.
func (f *jobFleet) addJob(i int) {
	const success, failure, noStatus = "?exit_status=0", "?exit_status=3", ""
	name := fleetJob(i)
	var health jobHealth
	switch i % 150 {
	case 0: // has begun to fail
		f.run(name, "26h", success)
		f.run(name, "26h", failure)
		health.hasFailed = true
	case 1: // is no longer scheduled
		f.run(name, "1s", success)
		health.isOverdue = true
	case 2: // has never worked
		f.run(name, "8d", failure)
		health = jobHealth{hasFailed: true, isOverdue: true}
	case 3: // has lost its host
		f.run(name, "26h", success)
		f.post(name.Path()+"/acquire", m{"ttl": "1s", "metadata": m{"overdue_after": "26h"}})
		health.hasFailed = true
	case 4:
		f.run(name, "26h", noStatus)
		health.isOverdue = true
	case 5:
		f.run(name, "daily", success)
		health.isOverdue = true
	case 6: // has recovered
		f.run(name, "26h", failure)
		f.run(name, "26h", success)
	case 7: // is running
		f.run(name, "26h", success)
		f.post(name.Path()+"/acquire", m{"ttl": "1h"})
	case 8: // is retired
		f.run(name, "1s", failure)
		f.run(name, api.OverdueNever, noStatus)
		return
	case 9: // was frozen
		f.run(name, "26h", success)
		f.post(name.Path()+"/acquire", m{"ttl": "24h"})
		f.post(name.Path()+"/force-release", m{"reason": "the freeze is over", "lock_delay": "0s"})
	case 10: // was run by hand, which crashed
		f.run(name, "26h", success)
		f.post(name.Path()+"/acquire", m{"ttl": "1s"})
		health.hasFailed = true
	default:
		f.run(name, "26h", success)
	}
	f.jobs[name] = health
}

func (f *jobFleet) run(name api.LockName, overdueAfter, report string) {
	f.t.Helper()
	grant := f.post(name.Path()+"/acquire", m{"ttl": "1h", "metadata": m{"overdue_after": overdueAfter}})
	f.post(name.Path()+"/release"+report, m{"lease": grant.StringField("lease")})
}

func (f *jobFleet) post(path string, body m) proc.Response {
	f.t.Helper()
	request := lockclient.Request{Method: "POST", Path: path, Body: body, IdempotencyKey: rand.Text()}
	return f.askAsAdmin(f.firstRunningNode(), request).RequireStatus(f.t, 200)
}

// restartWithCertificates kills all nodes, and starts them with a new CA that has certified these names.
func (f *jobFleet) restartWithCertificates(names ...string) {
	f.t.Helper()
	for _, n := range f.Nodes {
		n.Kill()
	}
	f.prometheus.await("sum(up) == 0")
	f.prometheus.awaitEvaluation()
	ca := testca.New(f.t)
	f.nodeCerts.write(names, ca, time.Hour, ca)
	for _, n := range f.Nodes {
		n.Start()
	}
	for _, n := range f.Nodes {
		n.AwaitReady(proc.Patience)
	}
}

// replaceAllNodes replaces one node after the other by a new one, with another address and an empty disk.
func (f *jobFleet) replaceAllNodes() {
	f.t.Helper()
	for i, old := range slices.Clone(f.Nodes) {
		joined := f.JoinNewNode()
		writeTargets(f.t, f.prometheus.dir, f.Nodes[i+1:]...)
		token := filepath.Join(f.t.TempDir(), "token")
		writeText(f.t, token, f.adminToken)
		lockd(f.t, "cluster", "remove", "--addr", joined.URL, "--token-file", token, old.Name)
		old.AwaitExit(proc.Patience)
	}
}

// checkViews compares all views with the jobs' health. It returns since when each alert has been active.
func (f *jobFleet) checkViews() map[jobAlert]time.Time {
	f.t.Helper()
	alerts := f.awaitAlerts() // first, because it outlasts the short TTLs and limits
	f.checkList()
	f.checkStartPage()
	return alerts
}

func (f *jobFleet) awaitAlerts() (firing map[jobAlert]time.Time) {
	f.t.Helper()
	// The rules remember vanished series, so the alerts alone would not show that the current nodes export them.
	for _, n := range f.Nodes {
		if n.HasExited() {
			f.prometheus.await(fmt.Sprintf("absent(lockd_node_info{instance=%q})", instanceOf(n)))
		}
	}
	f.prometheus.await(fmt.Sprint("count(lockd_lock_overdue_after_seconds) == ", len(f.jobs)))
	f.prometheus.awaitEvaluation()

	var want []jobAlert
	for name, health := range f.jobs {
		if health.hasFailed {
			want = append(want, jobAlert{"LockdJobRunFailed", name.Namespace, name.Lock})
		}
		if health.isOverdue {
			want = append(want, jobAlert{"LockdJobOverdue", name.Namespace, name.Lock})
		}
	}
	defer func() {
		if f.t.Failed() {
			f.t.Logf("firing: %v\nwant: %v", firing, want)
		}
	}()
	f.prometheus.poll(time.Minute+proc.Patience, "exactly the jobs in trouble have alerts", func() bool {
		var pending int
		firing, pending = f.readAlerts()
		isMissing := func(a jobAlert) bool { return firing[a].IsZero() }
		return pending == 0 && len(firing) == len(want) && !slices.ContainsFunc(want, isMissing)
	})
	return firing
}

func (f *jobFleet) readAlerts() (firing map[jobAlert]time.Time, pending int) {
	var data struct {
		Alerts []struct {
			Labels   jobAlert
			State    string
			ActiveAt time.Time
		}
	}
	f.prometheus.get("alerts", &data)
	firing = make(map[jobAlert]time.Time)
	for _, a := range data.Alerts {
		if !strings.HasPrefix(a.Labels.Alertname, "LockdJob") {
			continue
		}
		if a.State == "firing" {
			firing[a.Labels] = a.ActiveAt
		} else {
			pending++
		}
	}
	return firing, pending
}

func (f *jobFleet) checkList() {
	f.t.Helper()
	unlisted := maps.Clone(f.jobs)
	for query := (url.Values{"monitored": {"true"}}); ; {
		var page api.JobPage
		f.readAsAdmin("/v1/jobs?"+query.Encode(), &page)
		for _, job := range page.Jobs {
			if health, isExpected := unlisted[job.LockName]; !isExpected || job.State != health.state() {
				f.t.Errorf("the list has %+v; expected: %t, with %+v", job, isExpected, health)
			}
			delete(unlisted, job.LockName)
		}
		if page.Next == "" {
			break
		}
		query.Set("after", page.Next)
	}
	if len(unlisted) > 0 {
		f.t.Errorf("the list lacks %v", unlisted)
	}
}

func (f *jobFleet) checkStartPage() {
	f.t.Helper()
	want := make(map[api.LockName]bool)
	for name, health := range f.jobs {
		if health.state() != api.JobSucceeded {
			want[name] = true
		}
	}
	named := f.jobsOnPage("")
	if len(named) != min(len(want), 50) {
		f.t.Errorf("the start page names %d of %d jobs in trouble", len(named), len(want))
	}
	for skip := 0; len(want) > 50 && skip < len(want); skip += 100 {
		maps.Copy(named, f.jobsOnPage(fmt.Sprint("jobs?show=trouble&skip=", skip)))
	}
	if !maps.Equal(named, want) {
		f.t.Errorf("the pages name %v, want %v", named, want)
	}
}

func (f *jobFleet) jobsOnPage(path string) map[api.LockName]bool {
	f.t.Helper()
	named := make(map[api.LockName]bool)
	for _, link := range regexp.MustCompile(`locks/(team-\d+)/(job-\d+)`).FindAllStringSubmatch(f.readPage(path), -1) {
		named[api.LockName{Namespace: link[1], Lock: link[2]}] = true
	}
	return named
}

func (f *jobFleet) readPage(path string) string {
	f.t.Helper()
	request, err := http.NewRequestWithContext(f.t.Context(), "GET", f.firstRunningNode().URL+"/ui/"+path, nil)
	if err != nil {
		f.t.Fatal(err)
	}
	request.Header.Set("Authorization", "Bearer "+f.adminToken)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		f.t.Fatal(err)
	}
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		f.t.Fatalf("/ui/%s: %s, %v\n%s", path, response.Status, err, page)
	}
	return string(page)
}
