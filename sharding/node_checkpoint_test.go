package sharding

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"lockd/consensus/storage/memstore"
	"lockd/lease"
)

// R25: after an orderly restart, the timers of data groups and of the system group continue where they were, in
// whichever order the nodes stop.
func TestR25TimersContinueAfterAnOrderlyRestart(t *testing.T) {
	stop := func(t *testing.T, n *Node) {
		_ = n.HandOverLeadership(contextWithin(t, 2*time.Second)) // the successor may be stopping too
		stopNode(t, n)
	}
	followersFirst := func(t *testing.T, nodes []*Node) {
		leader, _ := leaderOf(t, nodes, "jobs")
		for _, n := range nodes {
			if n != leader {
				stop(t, n)
			}
		}
		stop(t, leader)
	}
	together := func(t *testing.T, nodes []*Node) {
		var stopped sync.WaitGroup
		for _, n := range nodes {
			stopped.Go(func() { stop(t, n) })
		}
		stopped.Wait()
	}
	runInBubble(t, "a single node", func(t *testing.T) { testOrderlyRestart(t, 1, together) })
	runInBubble(t, "all nodes together", func(t *testing.T) { testOrderlyRestart(t, 3, together) })
	runInBubble(t, "the followers first", func(t *testing.T) { testOrderlyRestart(t, 3, followersFirst) })
}

func contextWithin(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

func testOrderlyRestart(t *testing.T, count int, stopAll func(*testing.T, []*Node)) {
	const length, elapsed = 12 * time.Second, 5 * time.Second // no lease is silent yet
	nodes := startConfigured(t, count, func(c *Config) { c.Cluster.GroupCount, c.Store = 1, keptStore{memstore.New()} })
	grant, err := nodes[0].ExecuteCommand(t.Context(), oneShot("jobs", "x", length, 0))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := nodes[0].RotateLeaseKey(t.Context(), length); err != nil {
		t.Fatal(err)
	}
	time.Sleep(elapsed)
	stopAll(t, nodes)

	for i, stopped := range nodes {
		c := stopped.cfg
		c.Listener = hostOf(t).Listen(c.Hello.PeerListen)
		n, err := Open(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		nodes[i] = n
		t.Cleanup(func() { stopNode(t, n) })
	}
	eventually(t, "the cluster is ready", func() bool { return len(nodes[0].NotReadyGroups()) == 0 })
	running := func() (hasLease, hasOldKey bool) {
		_, err := nodes[0].ReadLease(t.Context(), lease.IDFromBytes(grant.Lease))
		if err != nil && !errors.Is(err, lease.ErrLeaseNotFound) {
			t.Fatal(err)
		}
		return err == nil, len(nodes[0].Topology().LeaseKeys.Old) > 0
	}
	time.Sleep(length - elapsed - 3*time.Second) // stopping has taken some of the time
	if hasLease, hasOldKey := running(); !hasLease || !hasOldKey {
		t.Fatalf("before their end: the lease lives: %v, the old key is accepted: %v", hasLease, hasOldKey)
	}
	time.Sleep(4 * time.Second)
	if hasLease, hasOldKey := running(); hasLease || hasOldKey {
		t.Errorf("after their end: the lease lives: %v, the old key is accepted: %v", hasLease, hasOldKey)
	}
}
