//go:build upgrade && soak

package upgrade

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/client"
	"lockd/internal/testing/manual"
	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
	"lockd/lease"
)

// Both releases must evict the same holds. The end of an upgrade cannot show that: by then, today's code has replayed
// the end of every log, and later evictions may have removed the difference.
//
// A flood of new names keeps the history at its limit. At each stage, every data group must record a hold and then
// evict it, and each of today's clients runs a job with overdue_after.
//
// To compare replicas, this test and TestHoldersKeepTheirLocksThroughAnUpgrade make every node snapshot its data
// groups, and stop the cluster. They bring each replica to the same log index, from its own snapshot and log. The
// encoded states, which include the history, must be identical. The system group is compared too.
func TestMixedReplicasEvictTheSameHistory(t *testing.T) {
	c := newCluster(t, 3, append([]string{"--groups", "2"}, snapshotArgs...)...)
	c.start(previous.binary(t), c.Nodes...)
	c.awaitFormat(previous.format)
	stopFlood := floodHistory(c)
	c.awaitEvictions()
	c.restart(proc.BuildBinary(t), c.Nodes[0])
	c.runJobs()
	c.awaitEvictions()
	stopFlood()
	c.stopAndCompareReplicas(previous.format)
}

// floodHistory keeps adding large holds with new names to the lock history of every group. Half of them have an exit
// status, because jobs and other locks are evicted by different rules.
func floodHistory(c *cluster) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	stop = func() {
		cancel()
		writers.Wait()
	}
	c.t.Cleanup(stop)
	sender := &load{t: c.t, urls: c.NodeURLs()}
	text := strings.Repeat("x", lease.MaxReportReasonBytes)
	for group, namespace := range c.namespaceOfEachGroup() {
		random := rand.New(rand.NewPCG(soak.Seed(1), uint64(group)))
		secret := c.must(post("/v1/leases", object{"namespace": namespace, "ttl": "1h"})).StringField("lease")
		writers.Go(func() {
			for round := 0; ctx.Err() == nil; round++ {
				var locks []object
				for i := range lease.MaxLocksPerAcquire {
					locks = append(locks, object{"namespace": namespace, "lock": fmt.Sprintf("%d-%0500d", round, i)})
				}
				release := object{"lease": secret, "reason": text}
				if round%2 == 0 {
					release["exit_status"] = 0
				}
				acquire := post("/v1/multilock/acquire", object{"lease": secret, "locks": locks, "owner": text})
				if response, _ := sender.send(random, acquire); response.StatusCode != 200 {
					c.t.Errorf("flood of %s: acquire: %+v", namespace, response)
					return
				}
				// The release has no key, so a retry finds nothing if a node was killed before it could respond.
				response, wasRetried := sender.send(random, post("/v1/multilock/release", release))
				isReleased := response.StatusCode == 200 || wasRetried && response.ProblemCode == "not_holder"
				if !isReleased {
					c.t.Errorf("flood of %s: release: %+v", namespace, response)
					return
				}
				time.Sleep(250 * time.Millisecond) // leaves the processors to the holders
			}
		})
	}
	return stop
}

// awaitEvictions records a hold in each group, and waits until floodHistory has pushed it out of the history.
func (c *cluster) awaitEvictions() {
	c.t.Helper()
	isRecorded := func(path string) bool { return len(objects(c.must(get(path + "/history")).Body["holds"])) > 0 }
	var paths []string
	for _, namespace := range c.namespaceOfEachGroup() {
		path := lockPath(namespace, "evicted")
		proc.Eventually(c.t, patience, "the history has recorded "+path, func() bool { // the flood can outrun the read
			c.runJob(proc.BuildBinary(c.t), "run", namespace+"/evicted", "--", "true")
			return isRecorded(path)
		})
		paths = append(paths, path)
	}
	for _, path := range paths {
		proc.Eventually(c.t, patience, "the history has evicted "+path, func() bool { return !isRecorded(path) })
	}
}

// jobClients are the locks of runJobs in the namespace "jobs".
var jobClients = []string{"run", "script", "python", "asyncio", "javascript", "go"}

// runJobs runs a job with overdue_after through each of today's clients. The minimum hold is one second.
func (c *cluster) runJobs() {
	c.t.Helper()
	root := manual.Root(c.t)
	c.runJob(proc.BuildBinary(c.t), "run", "--hold", "1s", "--meta", "overdue_after=26h", "jobs/run", "--", "true")
	c.runJob("sh", root+"/deploy/run-job", "--hold", "1s", "--max-time", "1m", "--overdue-after", "26h",
		"jobs/script", "true")
	c.runJob("python3", "-B", "testdata/job.py", root+"/client/python")
	c.runJob("node", "testdata/job.mjs", root+"/client/js/src/index.js")

	goClient := client.New(c.NodeURLs()...)
	options := client.JobOptions{Hold: time.Second, Metadata: map[string]string{"overdue_after": "26h"}}
	ran, err := goClient.RunJob(c.t.Context(), options, "jobs/go", func(context.Context, uint64) error { return nil })
	if !ran || err != nil {
		c.t.Errorf("RunJob: %v, %v", ran, err)
	}
	if err := goClient.Close(); err != nil {
		c.t.Error(err)
	}
}

func (c *cluster) runJob(command ...string) {
	c.t.Helper()
	runCommand(c.t, holderProgram{command: command}.newCommand(c))
}

// requireMonitored checks that a lock in the namespace "jobs" is monitored, and has that many runs, all successful.
func (c *cluster) requireMonitored(lock string, runs int) {
	c.t.Helper()
	want := fmt.Sprintf("26h succeeded [%s]", strings.TrimSpace(strings.Repeat("succeeded ", runs)))
	got := "not monitored"
	for _, job := range objects(c.must(get("/v1/jobs?namespace=jobs&monitored=true")).Body["jobs"]) {
		if job["lock"] == lock {
			got = fmt.Sprintf("%v %v %v", job["overdue_after"], job["state"], job["recent_runs"])
		}
	}
	if got != want {
		c.t.Errorf("jobs/%s is %q, want %q", lock, got, want)
	}
}
