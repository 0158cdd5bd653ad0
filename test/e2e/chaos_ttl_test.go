//go:build slow

package e2e

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

const (
	deadClientTTL = 10 * time.Second
	// deadClientLimit is the longest time for which a dead client may block a lock while
	// leaders change (R25).
	deadClientLimit = deadClientTTL*3/2 + time.Second
)

// Nodes are restarted one after the other until the locks of dead clients are free.
func TestChaosDeadClientsThroughRollingRestart(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	blocked := leaveLocks(t, c)
	for restarts := 0; restarts < 3 || !blocked.areFree(); restarts++ {
		n := c.Nodes[restarts%3]
		n.Signal(syscall.SIGTERM)
		n.AwaitExit(proc.Patience)
		n.Start()
		n.AwaitReady(proc.Patience)
		blocked.waitFor(2 * time.Second)
	}
	blocked.report()
}

// Each crash adds the time since the last checkpoint, up to half a TTL. The first leader is killed just before its
// checkpoint and the others just after theirs, so that all crashes together add little more than that. There is
// one group, because a kill cannot follow the checkpoints of several that a node began to lead at different times.
func TestChaosDeadClientsThroughKilledLeaders(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{NodeArgs: []string{"--groups", "1"}})
	blocked := leaveLocks(t, c)
	blocked.waitFor(deadClientTTL/2 - time.Second)
	for !blocked.areFree() {
		n := c.AwaitLeader(c.Nodes[0].URL, "dead-0")
		n.Kill()
		n.Start()
		n.AwaitReady(proc.Patience)
		blocked.awaitCheckpoint(c, "dead-0")
	}
	blocked.report()
}

// awaitCheckpoint returns when one node has led a namespace for over half a TTL, or all locks are free. A fixed pause
// is not enough: a restarted node can get its groups back, and counts that time from then.
func (b *blockedLocks) awaitCheckpoint(c *proc.Cluster, namespace string) {
	leader, since := c.AwaitLeader(c.Nodes[0].URL, namespace), time.Now()
	for !b.areFree() && time.Since(since) < deadClientTTL/2+200*time.Millisecond {
		b.waitFor(50 * time.Millisecond)
		if current := c.AwaitLeader(c.Nodes[0].URL, namespace); current != leader {
			leader, since = current, time.Now()
		}
	}
}

// blockedLocks are locks of dead clients for which others wait.
type blockedLocks struct {
	t       *testing.T
	waiters sync.WaitGroup
	free    chan struct{} // closed when all waiters have their locks
	mu      sync.Mutex
	// heldFor has the time for which each dead client blocked its lock, and delayedFor that of
	// each lock-delay.
	heldFor, delayedFor []time.Duration
}

// leaveLocks takes locks in many namespaces for clients that then die. Half of the locks stay
// closed after a short TTL, because of a lock-delay.
func leaveLocks(t *testing.T, c *proc.Cluster) *blockedLocks {
	b := &blockedLocks{t: t, free: make(chan struct{})}
	for i := range 16 {
		namespace := fmt.Sprint("dead-", i)
		since := time.Now()
		proc.PostJSON(c.Nodes[i%3].URL, acquirePath(namespace, "held"), m{"ttl": deadClientTTL.String()}).RequireStatus(t, 200)
		b.await(c, namespace+"/held", since, &b.heldFor)
		// On a busy machine, such a short lease may expire before it has its lock.
		proc.Eventually(t, proc.Patience, "a short lease has a lock", func() bool {
			since = time.Now()
			settings := m{"namespace": namespace, "ttl": "1s", "lock_delay": deadClientTTL.String()}
			short := proc.PostJSON(c.Nodes[i%3].URL, "/v1/leases", settings).RequireStatus(t, 201).StringField("lease")
			a := proc.PostJSON(c.Nodes[i%3].URL, acquirePath(namespace, "delayed"), m{"lease": short})
			if a.ProblemCode == "lease_not_found" {
				return false
			}
			a.RequireStatus(t, 200)
			return true
		})
		b.await(c, namespace+"/delayed", since, &b.delayedFor)
	}
	go func() {
		b.waiters.Wait()
		close(b.free)
	}()
	return b
}

func (b *blockedLocks) await(c *proc.Cluster, lock string, since time.Time, times *[]time.Duration) {
	ctx, cancel := context.WithTimeout(b.t.Context(), 2*time.Minute)
	client := lockclient.New(c.NodeURLs()...)
	b.waiters.Go(func() {
		defer cancel()
		l, err := client.Lock(ctx, lockclient.Exclusive(lock))
		blocked := time.Since(since)
		if err != nil {
			b.t.Errorf("%s after %s: %v", lock, blocked, err)
			return
		}
		b.mu.Lock()
		*times = append(*times, blocked)
		b.mu.Unlock()
		_ = l.Unlock() // the test has ended if no node answers
	})
}

// waitFor returns after a while, or as soon as all locks are free.
func (b *blockedLocks) waitFor(d time.Duration) {
	select {
	case <-b.free:
	case <-time.After(d):
	}
}

func (b *blockedLocks) areFree() bool {
	select {
	case <-b.free:
		return true
	default:
		return false
	}
}

func (b *blockedLocks) report() {
	b.t.Helper()
	slices.Sort(b.heldFor)
	slices.Sort(b.delayedFor)
	b.t.Logf("dead clients with a TTL of %s blocked their locks for %v", deadClientTTL, b.heldFor)
	b.t.Logf("a TTL of 1s and a lock-delay of %s: %v", deadClientTTL, b.delayedFor)
	if worst := slices.Max(b.heldFor); worst > promised(deadClientLimit) || b.heldFor[0] < deadClientTTL-time.Second/2 {
		b.t.Errorf("the locks were free after %s to %s, want %s to %s", b.heldFor[0], worst, deadClientTTL, deadClientLimit)
	}
	if worst := slices.Max(b.delayedFor); worst > promised(deadClientLimit+time.Second*3/2) || b.delayedFor[0] < deadClientTTL {
		b.t.Errorf("the closed locks were free after %s to %s", b.delayedFor[0], worst)
	}
}
