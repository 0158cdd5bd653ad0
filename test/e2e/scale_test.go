//go:build chaos

package e2e

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// times collects the latencies of requests.
type times struct {
	mu  sync.Mutex
	all []time.Duration
}

func (ts *times) add(d time.Duration) {
	ts.mu.Lock()
	ts.all = append(ts.all, d)
	ts.mu.Unlock()
}

func (ts *times) at(q float64) time.Duration {
	slices.Sort(ts.all)
	return ts.all[min(len(ts.all)-1, int(q*float64(len(ts.all))))]
}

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

// When 100,000 leases expire within a second, other requests must not be delayed, and all
// these leases must end soon.
func TestChaosMassExpiry(t *testing.T) {
	const leases, ttl = 100_000, 40 * time.Second
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})
	leader := c.AwaitLeader(c.Nodes[0].URL, "jobs")
	ids := make([]string, leases)
	parallel(leases, 64, func(i int) {
		a := proc.PostJSON(leader.URL, "/v1/leases", m{"namespace": "jobs", "ttl": ttl.String()})
		ids[i] = a.StringField("lease")
	})
	// A keepalive of all leases makes them expire at almost the same time.
	began := time.Now()
	parallel(leases/1000, 4, func(i int) {
		proc.PostJSON(leader.URL, "/v1/leases/keepalive", m{"leases": ids[i*1000 : (i+1)*1000]}).RequireStatus(t, 200)
	})
	renewalTime := time.Since(began)
	probe := proc.PostJSON(leader.URL, "/v1/leases", m{"namespace": "jobs", "ttl": "10m"}).RequireStatus(t, 201).StringField("lease")
	<-time.After(time.Until(began.Add(ttl - time.Second))) // until just before they expire
	lat, ends := &times{}, time.Now().Add(4*time.Second+renewalTime)
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			for i := 0; time.Now().Before(ends); i++ {
				name := fmt.Sprint("probe-", w, "-", i%50)
				at := time.Now()
				proc.PostJSON(leader.URL, acquirePath("jobs", name), m{"lease": probe}).RequireStatus(t, 200)
				lat.add(time.Since(at))
				proc.PostJSON(leader.URL, releasePath("jobs", name), m{"lease": probe}).RequireStatus(t, 200)
			}
		})
	}
	wg.Wait()
	left := 0.0 // only the leader of a group counts its leases, and the leader may change
	for _, n := range c.Nodes {
		left += metric(t, n.URL, "lockd_leases{")
	}
	t.Logf("keepalives took %s; %d requests meanwhile: p50 %s, p99.9 %s, max %s; %v leases left", renewalTime, len(lat.all), lat.at(0.5), lat.at(0.999), lat.at(1), left)
	if left > 2 {
		t.Errorf("%v leases are left", left)
	}
	if p, worst := lat.at(0.999), lat.at(1); p > 100*time.Millisecond || worst > 250*time.Millisecond {
		t.Errorf("p99.9 %s, max %s: want 100ms and 250ms", p, worst)
	}
}

// With 10,000 requests waiting for one lock, the lock must be granted in the order of
// arrival, to one client for each release, and almost as fast as with 16. The test
// measures both queues in turns, so that the load on the machine is the same.
func TestChaosTenThousandWaiters(t *testing.T) {
	c := proc.StartCluster(t, proc.Options{})
	url := c.AwaitLeader(c.Nodes[0].URL, "jobs").URL
	few, many := newLine(t, url, c.NodeURLs(), "few", 16), newLine(t, url, c.NodeURLs(), "many", 10_000)
	const turns, count = 20, 100
	var withFew, withMany time.Duration
	for range turns {
		withFew += few.handOver(count)
		withMany += many.handOver(count)
	}
	few.leave()
	many.leave()
	perSecond := func(d time.Duration) float64 { return turns * count / d.Seconds() }
	t.Logf("grants to waiters per second: %.0f with 16 waiters, %.0f with 10,000", perSecond(withFew), perSecond(withMany))
	if perSecond(withMany) < 0.8*perSecond(withFew) {
		t.Errorf("%.0f grants to waiters/s with 10,000 waiters, %.0f with 16", perSecond(withMany), perSecond(withFew))
	}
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
	l.await(30*time.Second, "the queue entries of disconnected clients are removed", 0)
}

// With a million held locks and 100,000 leases in one group, snapshots must not delay
// requests, a restart must be quick, and lists must be sorted by name.
func TestChaosMillionLocks(t *testing.T) {
	const leases, locksEach = 100_000, 10
	c := proc.StartCluster(t, proc.Options{NodeCount: 1, NodeArgs: []string{"--groups", "1", "--snapshot-after", "16MiB"}})
	n := c.Nodes[0]
	lat := &times{}
	parallel(leases, 64, func(i int) {
		l := proc.PostJSON(n.URL, "/v1/leases", m{"namespace": "jobs", "ttl": "24h"}).RequireStatus(t, 201).StringField("lease")
		var locks []m
		for k := range locksEach {
			locks = append(locks, m{"namespace": "jobs", "lock": fmt.Sprintf("lock-%06d-%d", i, k)})
		}
		at := time.Now()
		proc.PostJSON(n.URL, "/v1/multilock/acquire", m{"lease": l, "locks": locks}).RequireStatus(t, 200)
		lat.add(time.Since(at))
	})
	snapshots := len(n.OutputLines("snapshot taken"))
	t.Logf("%d snapshots while filling; acquire of 10 locks: p50 %s, p99.9 %s, max %s", snapshots, lat.at(0.5), lat.at(0.999), lat.at(1))
	if snapshots == 0 {
		t.Error("no snapshot was taken")
	}
	held := metric(t, n.URL, "lockd_held_locks")
	heap := metric(t, n.URL, "go_memstats_heap_inuse_bytes")
	t.Logf("%.0f locks held, %.0f bytes of heap a lock (of the whole process)", held, heap/held)
	n.Kill()
	began := time.Now()
	n.Start()
	n.AwaitReady(60 * time.Second)
	restart := time.Since(began)
	t.Logf("restart: %s", restart)
	if restart > 15*time.Second {
		t.Errorf("a restart takes %s", restart)
	}
	after := ""
	for range 5 {
		page := proc.GetJSON(n.URL, "/v1/namespaces/jobs/locks?limit=1000&after="+after).RequireStatus(t, 200)
		for _, l := range page.Body["locks"].([]any) {
			name := l.(m)["lock"].(string)
			if name <= after {
				t.Fatalf("%q after %q", name, after)
			}
			after = name
		}
		after = page.StringField("next")
	}
}
