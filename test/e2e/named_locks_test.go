package e2e

import (
	"fmt"
	"io"
	"maps"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/lease/lockhistory"
)

var namedLockSample = regexp.MustCompile(`(?m)^lockd_lock_(\w+)\{lock="a",namespace="jobs"(.*)\} (\S+)$`)

// sumLockMetrics returns the sums of the metrics of jobs/a, without the prefix of their names.
func sumLockMetrics(t *testing.T, nodes ...*proc.Node) map[string]float64 {
	t.Helper()
	sums := make(map[string]float64)
	for _, n := range nodes {
		page, err := proc.OpenStream(t.Context(), n.URL, "/metrics", "")
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(page)
		page.Close()
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range namedLockSample.FindAllStringSubmatch(string(text), -1) {
			value, err := strconv.ParseFloat(match[3], 64)
			if err != nil {
				t.Fatal(err)
			}
			sums[match[1]+match[2]] += value
		}
	}
	return sums
}

func TestNamedLockIsReportedOnceAcrossMovesAndElections(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "2", "--metrics-locks", "jobs/a"}})
	url, age, isForced := c.Nodes[0].URL, 0.0, false
	awaitSums := func(when, owner string, grants float64, nodes ...*proc.Node) {
		t.Helper()
		want := map[string]float64{
			"holders": 0, "waiters": 0, "permits_used": 0, "permits_limit": 0, "wait_seconds": 0,
			"grants_total": grants, "expiries_total": 0, "last_success_timestamp_seconds": 0,
		}
		if isForced {
			want["last_run_succeeded"] = 0
		}
		if owner != "" {
			want["holders"], want[fmt.Sprintf("holder_info,owner=%q", owner)] = 1, 1
		}
		proc.Eventually(t, proc.Patience, fmt.Sprint("the sums ", when, " are ", want), func() bool {
			got := sumLockMetrics(t, nodes...)
			held := got["hold_seconds"]
			delete(got, "hold_seconds")
			if !maps.Equal(got, want) {
				return false
			}
			if owner != "" && held <= age {
				t.Errorf("the hold's age was %v, and is %v %s", age, held, when)
			}
			age = held
			return true
		})
	}
	awaitSums("at first", "", 0, c.Nodes...)
	const owner = `host "1"`
	lockd(t, "acquire", "--addr", url, "--ttl", "1h", "--owner", owner, "jobs/a", "b/b", "c/c", "d/d")
	awaitSums("after a multi-lock", owner, 1, c.Nodes...)

	group := proc.GetJSON(url, "/v1/cluster/ring?namespace=jobs").NumberField("group")
	lockd(t, "cluster", "groups", "remove", fmt.Sprint(group), "--addr", url, "--wait")
	awaitSums("after a move", owner, 1, c.Nodes...)
	reason := map[string]string{"reason": "test", "lock_delay": "0s"}
	proc.PostJSON(url, "/v1/namespaces/jobs/locks/a/force-release", reason).RequireStatus(t, 200)
	isForced = true
	awaitSums("after a release", "", 1, c.Nodes...)
	lockd(t, "acquire", "--addr", url, "--ttl", "1h", "--owner", "next", "jobs/a")
	awaitSums("in the new group", "next", 2, c.Nodes...)

	leader := c.AwaitLeader(url, "jobs")
	others := c.OtherNodes(leader)
	grants := sumLockMetrics(t, others...)["grants_total"]
	leader.Kill()
	awaitSums("after an election", "next", grants, others...)
	leader.Start()
	leader.AwaitReady(proc.Patience)
	awaitSums("after a replay", "next", grants, c.Nodes...)

	leader = c.AwaitLeader(url, "jobs")
	for _, n := range c.OtherNodes(leader) {
		n.Pause()
	}
	proc.Eventually(t, proc.Patience, "a leader that is cut off has only the counters", func() bool {
		return len(sumLockMetrics(t, leader)) == 2
	})
}

func TestLastRunSurvivesTheRestartOfAllNodes(t *testing.T) {
	t.Parallel()
	args := []string{"--groups", "1", "--snapshot-after", "1MiB", "--metrics-locks", "jobs/a"}
	c := proc.StartCluster(t, proc.Options{NodeArgs: args})
	const path = "/v1/namespaces/jobs/locks/a"
	post := func(action string, body map[string]any) proc.Response {
		t.Helper()
		return proc.PostJSON(c.Nodes[0].URL, path+action, body).RequireStatus(t, 200)
	}
	run := func(release map[string]any) {
		t.Helper()
		release["lease"] = post("/acquire", map[string]any{"ttl": "1h", "wait": "1m"}).StringField("lease")
		post("/release", release)
	}
	want := map[string]float64{"last_success_timestamp_seconds": 0}
	awaitRuns := func(when string) {
		t.Helper()
		proc.Eventually(t, proc.Patience, fmt.Sprint("the sums ", when, " are ", want), func() bool {
			got := sumLockMetrics(t, c.Nodes...)
			maps.DeleteFunc(got, func(name string, _ float64) bool { return !strings.HasPrefix(name, "last_") })
			return maps.Equal(got, want)
		})
	}
	// lastHold returns the end and the length of the last hold in seconds, as the history has them.
	lastHold := func() (end, length float64) {
		t.Helper()
		history := proc.GetJSON(c.Nodes[0].URL, path+"/history").RequireStatus(t, 200)
		millis := func(field string) int64 {
			at, err := time.Parse(time.RFC3339, history.Body["holds"].([]any)[0].(map[string]any)[field].(string))
			if err != nil {
				t.Fatal(err)
			}
			return at.UnixMilli()
		}
		return float64(millis("ended_at")) / 1000, float64(millis("ended_at")-millis("acquired_at")) / 1000
	}
	restartAll := func() {
		for _, n := range c.Nodes {
			n.Kill()
		}
		for _, n := range c.Nodes {
			n.Start()
		}
		for _, n := range c.Nodes {
			n.AwaitReady(proc.Patience)
		}
	}
	awaitRuns("at first")

	run(map[string]any{"exit_status": 3})
	_, want["last_run_duration_seconds"] = lastHold()
	want["last_run_succeeded"] = 0
	awaitRuns("after a failure")
	restartAll()
	awaitRuns("after a replay")

	run(map[string]any{"exit_status": 0})
	want["last_success_timestamp_seconds"], want["last_run_duration_seconds"] = lastHold()
	want["last_run_succeeded"] = 1
	for range lockhistory.MaxHolds {
		run(map[string]any{"reason": "no status"})
	}
	awaitRuns("after a success that has left the holds")
	filler := map[string]any{
		"namespace": "jobs", "ttl": "1h", "metadata": map[string]any{"text": strings.Repeat("x", 4000)},
	}
	for _, n := range c.Nodes {
		proc.Eventually(t, proc.Patience, "a snapshot", func() bool {
			for range 20 {
				proc.PostJSON(n.URL, "/v1/leases", filler).RequireStatus(t, 201)
			}
			return len(n.OutputLines("snapshot taken")) > 0
		})
	}
	restartAll()
	awaitRuns("from a snapshot")

	post("/acquire", map[string]any{"ttl": "1s"})
	want["last_run_succeeded"] = 0
	awaitRuns("after an expiry")
}
