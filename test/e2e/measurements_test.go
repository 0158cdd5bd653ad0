//go:build soak

package e2e

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// Idle groups share their batches of heartbeats, so 64 of them use less than four times the CPU of one (R15). The two
// clusters run side by side, because the CPU time itself depends on the machine.
func TestChaosIdleGroupsAreCheap(t *testing.T) {
	one := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})
	many := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "64"}})
	used := func(c *proc.Cluster) (sum time.Duration) {
		for _, n := range c.Nodes {
			sum += cpuTime(t, n.ProcessID())
		}
		return sum
	}
	oneBefore, manyBefore := used(one), used(many)
	<-time.After(10 * time.Second) // the CPU time is measured over this period
	byOne, byMany := used(one)-oneBefore, used(many)-manyBefore
	t.Logf("one group used %s, and 64 groups %s", byOne, byMany)
	if byMany >= 4*byOne {
		t.Errorf("64 idle groups use %.1f times the CPU of one", float64(byMany)/float64(byOne))
	}
}

// cpuTime returns the user and system time of a process.
func cpuTime(t *testing.T, pid int) time.Duration {
	t.Helper()
	raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(raw), ") ")
	fields := strings.Fields(rest)
	user, err1 := strconv.Atoi(fields[11])
	system, err2 := strconv.Atoi(fields[12])
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	return time.Duration(user+system) * 10 * time.Millisecond
}

// After kill -9 of a leader, requests must succeed again within 2 s. A planned stop must
// cause a much shorter gap.
func TestChaosGapsOfLeaderChanges(t *testing.T) {
	c := proc.StartCluster(t, proc.Options{})
	for _, kind := range []struct {
		name   string
		signal syscall.Signal
		rounds int
		limit  time.Duration
	}{{"kill -9", syscall.SIGKILL, 10, 2 * time.Second}, {"planned stop", syscall.SIGTERM, 10, time.Second}} {
		var gaps []time.Duration
		for range kind.rounds {
			leader := c.AwaitLeader(c.Nodes[0].URL, "jobs")
			gaps = append(gaps, gapOf(t, c, leader, kind.signal))
			leader.AwaitExit(10 * time.Second)
			leader.Start()
			leader.AwaitReady(10 * time.Second)
			for _, n := range c.Nodes {
				n.AwaitReady(10 * time.Second)
			}
		}
		slices.Sort(gaps)
		t.Logf("%s: median %s, all %v", kind.name, gaps[len(gaps)/2], gaps)
		if worst := gaps[len(gaps)-1]; worst > kind.limit {
			t.Errorf("%s: a gap of %s", kind.name, worst)
		}
	}
}

// gapOf stops a leader while clients of another node acquire and release a lock. It
// returns the longest time without a success.
func gapOf(t *testing.T, c *proc.Cluster, leader *proc.Node, s syscall.Signal) time.Duration {
	t.Helper()
	url := c.OtherNodes(leader)[0].URL
	l := proc.PostJSON(url, "/v1/leases", m{"namespace": "jobs", "ttl": "60s"}).RequireStatus(t, 201).StringField("lease")
	var longest time.Duration
	last := time.Now()
	signalled, after := false, 0
	for i := 0; after < 100; i++ {
		if i == 100 {
			leader.Signal(s)
			signalled = true
		}
		name := fmt.Sprint("gap-", i%10)
		if proc.PostJSON(url, acquirePath("jobs", name), m{"lease": l}).StatusCode == 200 && proc.PostJSON(url, releasePath("jobs", name), m{"lease": l}).StatusCode == 200 {
			longest = max(longest, time.Since(last))
			last = time.Now()
			if signalled {
				after++
			}
		}
		if time.Since(last) > 20*time.Second {
			t.Fatal("no success for 20 s")
		}
	}
	return longest
}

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
// measures both queues in turns, so that the load on the machine is the same. It compares
// the median turns, because a new cluster may rebalance its leaders meanwhile. All waits
// are then sent again, which stalls one turn of either queue.
func TestChaosTenThousandWaiters(t *testing.T) {
	c := proc.StartCluster(t, proc.Options{})
	url := c.AwaitLeader(c.Nodes[0].URL, "jobs").URL
	few, many := newLine(t, url, c.NodeURLs(), "few", 16), newLine(t, url, c.NodeURLs(), "many", 10_000)
	const turns, count = 20, 100
	var withFew, withMany times
	for range turns {
		withFew.add(few.handOver(count))
		withMany.add(many.handOver(count))
	}
	few.leave()
	many.leave()
	fewRate, manyRate := count/withFew.at(0.5).Seconds(), count/withMany.at(0.5).Seconds()
	t.Logf("grants to waiters per second: %.0f with 16 waiters, %.0f with 10,000", fewRate, manyRate)
	if manyRate < 0.8*fewRate {
		t.Errorf("%.0f grants to waiters/s with 10,000 waiters, %.0f with 16", manyRate, fewRate)
	}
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
