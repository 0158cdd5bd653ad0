//go:build promtool && chaos

package e2e

import (
	"fmt"
	"slices"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// recordRuns records one run of each job in the namespace "jobs".
func (l *alertLab) recordRuns(overdueAfter string, status int, jobs ...string) {
	l.t.Helper()
	var locks []map[string]string
	for _, job := range jobs {
		locks = append(locks, map[string]string{"namespace": "jobs", "lock": job})
	}
	var grant map[string]any
	acquire := lockclient.Request{Method: "POST", Path: "/v1/multilock/acquire", Body: map[string]any{
		"locks": locks, "ttl": "1h", "metadata": map[string]string{"overdue_after": overdueAfter},
	}}
	c := l.client()
	if err := c.Do(l.t.Context(), acquire, &grant); err != nil {
		l.t.Fatal(err)
	}
	grant["exit_status"] = status
	proc.PostJSON(l.Nodes[0].URL, "/v1/multilock/release", grant).RequireStatus(l.t, 200)
}

// neglectJob has a job fail. Its alerts outlast a move and an outage, and clear when it is retired.
func neglectJob(l *alertLab) {
	node := l.startNode("--groups", "2")
	alerts := []string{"LockdJobOverdue", "LockdJobRunFailed"}
	l.recordRuns("26h", 0, "healthy")
	l.recordRuns("26h", 3, "sick")
	for _, alert := range alerts {
		l.awaitPending(alert, 0)
	}

	group := proc.GetJSON(node.URL, "/v1/cluster/ring?namespace=jobs").NumberField("group")
	l.lockd("cluster", "groups", "remove", fmt.Sprint(group), "--wait")
	l.requireKept("lockd_group_ring_ratio == 1", alerts...)
	node.Kill()
	l.requireKept("up == 0", alerts...)
	l.restart(node)
	l.requireKept("lockd_group_ring_ratio == 1", alerts...)

	l.recordRuns("never", 3, "sick")
	for _, alert := range alerts {
		l.awaitClear(alert, 0)
	}
}

// monitorTooManyJobs gives a group one job more than it exports.
func monitorTooManyJobs(l *alertLab) {
	l.startNode("--groups", "2")
	var jobs []string
	for i := range 2001 {
		jobs = append(jobs, fmt.Sprint("export-", i))
	}
	for some := range slices.Chunk(jobs, 64) {
		l.recordRuns("26h", 0, some...)
	}
	l.awaitPending("LockdJobsUnmonitored", 0)
	l.prometheus.await("count(lockd_lock_overdue_after_seconds) == 2000 and sum(lockd_group_ring_ratio) == 1")
	l.recordRuns("never", 0, jobs[0])
	l.awaitClear("LockdJobsUnmonitored", 0)
}
