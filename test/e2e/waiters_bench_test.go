//go:build soak

package e2e

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"lockd/internal/testing/proc"
)

// longRequestsRelease has the last client whose requests wait 50 s, whatever the TTL.
const longRequestsRelease = "8c900efe"

// waitersPerProcess keeps a process within its limit of open files.
const waitersPerProcess = 2500

var waitersFlag = flag.Int("waiters", 5000, "number of clients in BenchmarkWaiters")

// BenchmarkWaiters reports what Go clients cost three nodes while they wait for one lock, and fails if one of them
// leaves the queue (R47). Run it with -benchtime 1x.
func BenchmarkWaiters(b *testing.B) {
	root, err := proc.RepositoryRoot()
	if err != nil {
		b.Fatal(err)
	}
	current, earlier := buildWaiters(b, root), buildWaiters(b, proc.CommitSource(b, longRequestsRelease))
	// Each window is a multiple of the time between two requests of a client.
	b.Run("earlier", func(b *testing.B) { measureWaiters(b, earlier, 30*time.Second, 48*time.Second) })
	b.Run("ttl=30s", func(b *testing.B) { measureWaiters(b, current, 30*time.Second, 34*time.Second) })
	b.Run("ttl=1s", func(b *testing.B) { measureWaiters(b, current, time.Second, 20*time.Second) })
}

// buildWaiters builds testdata/waiters with the client in a source tree.
func buildWaiters(b *testing.B, source string) string {
	program, err := filepath.Abs("testdata/waiters/main.go")
	if err != nil {
		b.Fatal(err)
	}
	binary := filepath.Join(b.TempDir(), "waiters")
	if out, err := exec.Command("go", "build", "-C", source, "-o", binary, program).CombinedOutput(); err != nil {
		b.Fatalf("build with %s: %v: %s", source, err, out)
	}
	return binary
}

func measureWaiters(b *testing.B, binary string, ttl, window time.Duration) {
	cluster := proc.StartCluster(b, proc.Options{})
	url := cluster.Nodes[0].URL
	proc.PostJSON(url, acquirePath("jobs", "busy"), m{"ttl": "1h"}).RequireStatus(b, 200)
	departures := countDepartures(b, url)

	for left := *waitersFlag; left > 0; left -= waitersPerProcess {
		count := fmt.Sprint("-count=", min(left, waitersPerProcess))
		waiters := exec.CommandContext(b.Context(), binary, "-lock=jobs/busy", count, "-ttl="+ttl.String())
		waiters.Args = append(waiters.Args, cluster.NodeURLs()...)
		waiters.Env, waiters.Stderr = append(os.Environ(), "LOCKD_SHUFFLE_ADDRS=1"), os.Stderr
		if err := waiters.Start(); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = waiters.Wait() }) // reports the kill
	}
	isComplete := func() bool { return queueLength(url, "jobs", "busy") == int64(*waitersFlag) }
	proc.Eventually(b, 3*proc.Patience, "all clients are queued", isComplete)
	time.Sleep(window) // until the first requests end

	before, began := readWaitCosts(b, cluster), time.Now()
	time.Sleep(window)
	after, seconds := readWaitCosts(b, cluster), time.Since(began).Seconds()
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(1000*(after.cpuSeconds-before.cpuSeconds)/seconds, "cpu-ms/s")
	b.ReportMetric((after.entries-before.entries)/seconds, "entries/s")
	b.ReportMetric((after.requests-before.requests)/seconds, "requests/s")
	b.ReportMetric(after.openFiles, "open-files")
	b.ReportMetric(residentBytes(b, cluster)/1e6, "resident-MB/node")
	if left := departures.Load(); left > 0 || !isComplete() {
		b.Errorf("waiters have left the queue %d times, and %d are in it", left, queueLength(url, "jobs", "busy"))
	}
}

// countDepartures counts the waits in the namespace jobs that end. A gap in the events could hide some, and counts too.
func countDepartures(b *testing.B, url string) *atomic.Int64 {
	ctx, cancel := context.WithCancel(b.Context())
	events, err := proc.OpenStream(ctx, url, "/v1/namespaces/jobs/events", "")
	if err != nil {
		b.Fatal(err)
	}
	var count atomic.Int64
	var reading sync.WaitGroup
	reading.Go(func() {
		defer events.Close()
		for lines := bufio.NewScanner(events); lines.Scan(); {
			if line := lines.Text(); line == "event: cancelled" || line == "event: lost" {
				count.Add(1)
			}
		}
		count.Add(1)
	})
	b.Cleanup(func() {
		cancel()
		reading.Wait()
	})
	return &count
}

// waitCosts are totals of the cluster.
type waitCosts struct{ cpuSeconds, entries, requests, openFiles float64 }

func readWaitCosts(b *testing.B, cluster *proc.Cluster) (c waitCosts) {
	for _, n := range cluster.Nodes {
		process, err := procfs.NewProc(n.ProcessID())
		if err != nil {
			b.Fatal(err)
		}
		stat, err := process.Stat()
		if err != nil {
			b.Fatal(err)
		}
		files, err := process.FileDescriptorsLen()
		if err != nil {
			b.Fatal(err)
		}
		c.cpuSeconds += stat.CPUTime()
		c.openFiles += float64(files)
		c.requests += sumSamples(b, n, "lockd_http_requests_total{", "acquire")
	}
	c.entries = sumSamples(b, cluster.Nodes[0], "lockd_group_commit_index{", "")
	return c
}

// sumSamples adds the samples of a node whose lines have a prefix, and contain a text.
func sumSamples(b *testing.B, n *proc.Node, prefix, text string) (sum float64) {
	page, err := proc.OpenStream(b.Context(), n.URL, "/metrics", "")
	if err != nil {
		b.Fatal(err)
	}
	defer page.Close()
	lines := bufio.NewScanner(page)
	for lines.Scan() {
		if line := lines.Text(); strings.HasPrefix(line, prefix) && strings.Contains(line, text) {
			value, err := strconv.ParseFloat(line[strings.LastIndex(line, " ")+1:], 64)
			if err != nil {
				b.Fatal(err)
			}
			sum += value
		}
	}
	if err := lines.Err(); err != nil {
		b.Fatal(err)
	}
	return sum
}
