//go:build slow

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/testing/proc"
)

func readPageText(t *testing.T, n *proc.Node, path string) string {
	t.Helper()
	page, err := proc.OpenStream(t.Context(), n.URL, path, "")
	if err != nil {
		t.Fatal(err)
	}
	defer page.Close()
	text, err := io.ReadAll(page)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// highestSample returns the highest value of a series on some nodes, or -1 if none has it.
func highestSample(t *testing.T, series string, nodes ...*proc.Node) float64 {
	t.Helper()
	highest := -1.0
	for _, n := range nodes {
		for line := range strings.Lines(readPageText(t, n, "/metrics")) {
			if text, found := strings.CutPrefix(strings.TrimSpace(line), series+" "); found {
				value, err := strconv.ParseFloat(text, 64)
				if err != nil {
					t.Fatal(err)
				}
				highest = max(highest, value)
			}
		}
	}
	return highest
}

func readClusterStatus(t *testing.T, n *proc.Node) (c api.Cluster) {
	t.Helper()
	output := lockd(t, "cluster", "status", "--output", "json", "--addr", n.URL)
	if err := json.Unmarshal([]byte(output), &c); err != nil {
		t.Fatal(err)
	}
	return c
}

// A program leaks locks, and a crowd waits at one node. Every view says so, and says "healthy" again afterwards.
func TestFullTablesAreShownEverywhere(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{
		NodeArgs: []string{"--max-group-bytes", "1MiB", "--max-node-bytes", "64MiB"}, MaxOpenFiles: 256,
	})
	first, second := c.Nodes[0], c.Nodes[1]
	leaker := client.New(second.URL)
	leaker.TTL, leaker.Metadata = time.Hour, map[string]string{"job": strings.Repeat("x", 900)}
	group := proc.GetJSON(first.URL, "/v1/cluster/ring?namespace=leak").NumberField("group")
	locksUsage := fmt.Sprintf(`lockd_table_usage_ratio{group="%d",table="locks"}`, group)
	// A namespace with over half of the group would be stopped before the group is full. "leak" gets two fifths.
	namespaces := []string{"leak", "leak"}
	for i := 0; len(namespaces) < 5; i++ {
		name := fmt.Sprint("drip-", i)
		if proc.GetJSON(first.URL, "/v1/cluster/ring?namespace="+name).NumberField("group") == group {
			namespaces = append(namespaces, name)
		}
	}
	var leaked []*client.Lock
	locksIn := make(map[string]int64)
	for {
		namespace := namespaces[len(leaked)%len(namespaces)]
		l, err := leaker.TryLock(t.Context(), client.Exclusive(fmt.Sprint(namespace, "/", len(leaked))))
		if problem, ok := errors.AsType[*client.Error](err); ok && problem.Code == api.QuotaExceeded {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		leaked = append(leaked, l)
		locksIn[namespace]++
	}

	ctx, stopWaiting := context.WithCancel(t.Context())
	var crowd sync.WaitGroup
	defer crowd.Wait()
	defer stopWaiting()
	elsewhere := "crowd"
	for proc.GetJSON(first.URL, "/v1/cluster/ring?namespace="+elsewhere).NumberField("group") == group {
		elsewhere += "x"
	}
	proc.PostJSON(first.URL, acquirePath(elsewhere, "hot"), m{"ttl": "1h"}).RequireStatus(t, 200)
	waiter := client.New(second.URL)
	waiter.NoLocalQueue, waiter.IgnoreLeaderHints = true, true
	for range 60 {
		crowd.Go(func() {
			if _, err := waiter.Lock(ctx, client.Exclusive(elsewhere+"/hot")); ctx.Err() == nil {
				t.Errorf("a wait ends with %v", err)
			}
		})
	}

	fullGroup := fmt.Sprintf("Group %d is full", group)
	for _, n := range c.Nodes {
		proc.Eventually(t, proc.Patience, n.Name+" shows and logs the leak", func() bool {
			largest := readClusterStatus(t, n).LargestNamespaces
			return len(largest) > 0 && largest[0].Namespace == "leak" && largest[0].Locks == locksIn["leak"] &&
				highestSample(t, locksUsage, n) == 1 && len(n.OutputLines(fullGroup)) > 0
		})
	}
	if line := first.OutputLines(fullGroup)[0]; !strings.Contains(line, "--max-group-bytes") {
		t.Errorf("the warning names no flag: %s", line)
	}
	proc.Eventually(t, proc.Patience, "the first node shows the crowd at the second", func() bool {
		isCrowded := func(u api.TableUsage) bool {
			return u.Table == "waits" && u.Node == second.Name && u.State != api.TableOK
		}
		return slices.ContainsFunc(readClusterStatus(t, first).Tables, isCrowded) &&
			highestSample(t, `lockd_table_usage_ratio{group="",table="connections"}`, second) > 0.2
	})
	for view, text := range map[string]string{
		"status":         lockd(t, "status", "--addr", first.URL),
		"cluster status": lockd(t, "cluster", "status", "--addr", first.URL),
		"page":           readPageText(t, first, "/ui/"),
	} {
		if !strings.Contains(text, fullGroup) || !strings.Contains(text, "--max-group-bytes") ||
			strings.Contains(text, "Cluster healthy") {
			t.Errorf("%s:\n%s", view, text)
		}
	}

	stopWaiting()
	for _, l := range leaked {
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
	}
	proc.Eventually(t, proc.Patience, "the cluster is healthy again", func() bool {
		return strings.Contains(readPageText(t, first, "/ui/"), "Cluster healthy") &&
			highestSample(t, locksUsage, c.Nodes...) < 0.01
	})
}

// The age of a hold outlasts its leader, and only a listed namespace appears in the metrics.
func TestOldestHoldIsShownByNamespace(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--metrics-namespaces", "jobs"}})
	holder := client.New(c.NodeURLs()...)
	holder.TTL = time.Hour
	var locks []*client.Lock
	for _, name := range []string{"jobs/hung", "unlisted/hung"} {
		l, err := holder.Lock(t.Context(), client.Exclusive(name))
		if err != nil {
			t.Fatal(err)
		}
		locks = append(locks, l)
	}
	nodes := c.Nodes
	age := func(namespace, label string) float64 {
		group := proc.GetJSON(nodes[0].URL, "/v1/cluster/ring?namespace="+namespace).NumberField("group")
		series := fmt.Sprintf(`lockd_oldest_hold_seconds{group="%d",namespace=%q}`, group, label)
		return highestSample(t, series, nodes...)
	}
	proc.PostJSON(nodes[0].URL, acquirePath("jobs", "dies"), m{"ttl": "1s"}).RequireStatus(t, 200)
	proc.Eventually(t, proc.Patience, "both holds have an age, and the expiry is counted", func() bool {
		return age("jobs", "jobs") > 0 && age("unlisted", "") > 0 &&
			highestSample(t, `lockd_releases_total{namespace="jobs",reason="expired"}`, nodes...) == 1
	})
	for _, n := range nodes {
		if strings.Contains(readPageText(t, n, "/metrics"), "unlisted") {
			t.Errorf("the metrics of %s name a namespace that is not listed", n.Name)
		}
	}

	var before, after float64
	proc.Eventually(t, proc.Patience, "the age is read", func() bool {
		before = age("jobs", "jobs")
		return before > 0
	})
	leader := c.AwaitLeader(nodes[0].URL, "jobs")
	leader.Kill()
	nodes = c.OtherNodes(leader)
	proc.Eventually(t, proc.Patience, "the new leader reports", func() bool {
		after = age("jobs", "jobs")
		return after >= 0
	})
	if after <= before {
		t.Errorf("the age was %v, and is %v under the new leader", before, after)
	}
	proc.Eventually(t, proc.Patience, "the status names both locks", func() bool {
		status := lockd(t, "cluster", "status", "--addr", nodes[0].URL)
		return strings.Contains(status, "jobs/hung") && strings.Contains(status, "unlisted/hung")
	})
	for _, l := range locks {
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
	}
	proc.Eventually(t, proc.Patience, "nothing is held", func() bool {
		return age("jobs", "jobs") == 0 && age("unlisted", "") == 0
	})
}
