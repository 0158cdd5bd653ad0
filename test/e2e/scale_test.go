//go:build slow || soak

package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// parallel calls f for 0 to n-1, on the given number of goroutines.
func parallel(n, workers int, f func(i int)) {
	var wg sync.WaitGroup
	next := make(chan int)
	for range workers {
		wg.Go(func() {
			for i := range next {
				f(i)
			}
		})
	}
	for i := range n {
		next <- i
	}
	close(next)
	wg.Wait()
}

// line is a lock with a holder and a queue of clients. After a client has released the
// lock, it joins the end of the queue.
type line struct {
	t         *testing.T
	url, lock string
	nodes     []string // clients use these nodes in turn, because one node may not have enough open files for all
	asked     int
	ctx       context.Context
	vanish    context.CancelFunc
	waiters   sync.WaitGroup
	grants    chan proc.Response
	last      proc.Response // response to the present holder
}

func newLine(t *testing.T, url string, nodes []string, lock string, waiters int) *line {
	t.Helper()
	l := &line{t: t, url: url, nodes: nodes, lock: lock, grants: make(chan proc.Response, waiters)}
	l.ctx, l.vanish = context.WithCancel(t.Context())
	l.last = proc.PostJSON(url, acquirePath("jobs", lock), m{"ttl": "10m"}).RequireStatus(t, 200)
	for range waiters {
		l.wait()
	}
	l.await(120*time.Second, "all requests are queued", waiters)
	return l
}

func (l *line) wait() {
	node := l.nodes[l.asked%len(l.nodes)]
	l.asked++
	l.waiters.Go(func() {
		a := proc.SendRequest(l.ctx, "POST", node, acquirePath("jobs", l.lock), m{"ttl": "10m", "wait": "10m"}, "")
		if l.ctx.Err() == nil {
			l.grants <- a.RequireStatus(l.t, 200)
		}
	})
}

func (l *line) await(within time.Duration, description string, length int) {
	l.t.Helper()
	proc.Eventually(l.t, within, description, func() bool { return queueLength(l.url, "jobs", l.lock) == int64(length) })
}

// handOver releases the lock the given number of times, and returns the time until all
// grants have arrived.
func (l *line) handOver(count int) time.Duration {
	l.t.Helper()
	began := time.Now()
	for range count {
		proc.PostJSON(l.url, releasePath("jobs", l.lock), m{"lease": l.last.StringField("lease")}).RequireStatus(l.t, 200)
		a := <-l.grants
		if a.NumberField("token") <= l.last.NumberField("token") {
			l.t.Fatalf("token %d after %d", a.NumberField("token"), l.last.NumberField("token"))
		}
		l.last = a
		l.wait()
	}
	return time.Since(began)
}

// leave disconnects all clients at once.
func (l *line) leave() {
	l.t.Helper()
	if n := len(l.grants); n > 0 {
		l.t.Errorf("%d unexpected answers", n)
	}
	l.vanish()
	l.waiters.Wait()
	l.await(promised(30*time.Second), "the queue entries of disconnected clients are removed", 0)
}

// All of many leases expire. TestChaosMassExpiry measures the same at full size.
func TestManyLeasesExpireTogether(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})
	url := c.AwaitLeader(c.Nodes[0].URL, "jobs").URL
	kept := proc.PostJSON(url, "/v1/leases", m{"namespace": "jobs", "ttl": "10m"}).RequireStatus(t, 201)
	parallel(1000, 64, func(int) {
		if a := proc.PostJSON(url, "/v1/leases", m{"namespace": "jobs", "ttl": "1s"}); a.StatusCode != 201 {
			t.Errorf("a new lease: %+v", a)
		}
	})
	proc.Eventually(t, proc.Patience, "one lease is left", func() bool {
		leases, _ := proc.GetJSON(url, "/v1/leases?namespace=jobs&limit=2").Body["leases"].([]any)
		return len(leases) == 1 && leases[0].(m)["lease_id"] == kept.StringField("lease_id")
	})
}

// All requests of a long queue are listed, each release grants the lock to one of them, and they are removed when
// their clients disconnect. TestChaosTenThousandWaiters and TestLookingIsCheap measure the same at full size.
func TestLongQueueIsServed(t *testing.T) {
	t.Parallel()
	const waiters = 200
	c := proc.StartCluster(t, proc.Options{})
	url := c.AwaitLeader(c.Nodes[0].URL, "jobs").URL
	l := newLine(t, url, c.NodeURLs(), "many", waiters)
	proc.Eventually(t, proc.Patience, "all waits are listed", func() bool {
		return proc.GetJSON(url, "/v1/waits?limit=1").NumberField("waits_count") == waiters
	})
	l.handOver(50)
	l.leave()
}

// Locks survive a snapshot and a restart, and are listed by name. TestChaosMillionLocks measures the same at full size.
func TestManyLocksSurviveARestart(t *testing.T) {
	t.Parallel()
	const leases, locksEach = 100, 50
	args := []string{"--groups", "1", "--snapshot-after", "1MiB"}
	n := proc.StartCluster(t, proc.Options{NodeCount: 1, NodeArgs: args}).Nodes[0]
	var want, listed []string
	for i := range leases {
		var locks []m
		for k := range locksEach {
			name := fmt.Sprintf("lock-%d-%d-%s", k, i, strings.Repeat("x", 100))
			want, locks = append(want, name), append(locks, m{"namespace": "jobs", "lock": name})
		}
		proc.PostJSON(n.URL, "/v1/multilock/acquire", m{"ttl": "1h", "locks": locks}).RequireStatus(t, 200)
	}
	filler := m{"namespace": "jobs", "ttl": "1h", "metadata": m{"text": strings.Repeat("x", 4000)}}
	proc.Eventually(t, proc.Patience, "a snapshot", func() bool {
		proc.PostJSON(n.URL, "/v1/leases", filler).RequireStatus(t, 201)
		return len(n.OutputLines("snapshot taken")) > 0
	})
	n.Kill()
	n.Start()
	n.AwaitReady(proc.Patience)
	for after := ""; ; {
		page := proc.GetJSON(n.URL, "/v1/namespaces/jobs/locks?held=true&limit=1000&after="+after).RequireStatus(t, 200)
		for _, l := range page.Body["locks"].([]any) {
			listed = append(listed, l.(m)["lock"].(string))
		}
		if after = page.StringField("next"); after == "" {
			break
		}
	}
	slices.Sort(want)
	if !slices.Equal(listed, want) {
		t.Errorf("%d of %d locks are listed; sorted: %v", len(listed), len(want), slices.IsSorted(listed))
	}
}
