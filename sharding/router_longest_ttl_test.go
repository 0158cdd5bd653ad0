package sharding

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// No lease has a longer TTL than the system group knows, and requests with a TTL as before write
// nothing there.
func TestLongestTTLIsKnownBeforeTheLease(t *testing.T) {
	inBubble(t, testLongestTTLIsKnownBeforeTheLease)
}

func testLongestTTLIsKnownBeforeTheLease(t *testing.T) {
	nodes := startNodes(t, 3)
	create := func(n *Node, ttl time.Duration) lease.ID {
		t.Helper()
		id := n.core.NewLeaseID("jobs")
		r, err := n.ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
			Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: ttl.Milliseconds()},
		}}})
		if err != nil || lease.ResultError(r) != nil {
			t.Fatal(r, err)
		}
		return id
	}
	expect := func(want time.Duration) (index uint64) {
		t.Helper()
		c, err := nodes[2].queryChanges(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		within(t, 5*time.Second, "a node adopts the bound", func() bool { return nodes[1].core.Topology().SystemLogIndex >= c.Index })
		if got := nodes[1].core.Topology().LongestTTL; got != want {
			t.Errorf("the longest TTL is %v, not %v", got, want)
		}
		return c.Index
	}
	first := expect(time.Minute)
	id := create(nodes[1], time.Minute)
	if after := expect(time.Minute); after != first {
		t.Errorf("a short TTL was written to the system group at %d", after)
	}
	create(nodes[1], 61*time.Second)
	raised := expect(10 * time.Minute)
	create(nodes[1], 10*time.Minute)
	if after := expect(10 * time.Minute); after != raised {
		t.Errorf("a TTL within the bound was written to the system group at %d", after)
	}
	if err := nodes[1].ChangeTTL(t.Context(), id, 61*time.Minute); err != nil {
		t.Fatal(err)
	}
	expect(2 * time.Hour)
}

// The lock-delay of a lease follows also after a TTL that it got later.
func TestChangedTTLCountsWithLockDelay(t *testing.T) {
	inBubble(t, testChangedTTLCountsWithLockDelay)
}

func testChangedTTLCountsWithLockDelay(t *testing.T) {
	n := startNodes(t, 1)[0]
	id := n.core.NewLeaseID("jobs")
	if _, err := n.ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Lease: id[:], Namespace: "jobs", New: &leasepb.NewLease{TtlMs: 1000, LockDelayMs: 30_000},
	}}}); err != nil {
		t.Fatal(err)
	}
	if err := n.ChangeTTL(t.Context(), id, time.Minute); err != nil {
		t.Fatal(err)
	}
	within(t, 5*time.Second, "the bound is 90 s or more", func() bool { return n.core.Topology().LongestTTL >= 90*time.Second })
}

// The bound cannot grow beyond its last step. So a lease with the longest TTL and a lock-delay, such as a
// session of Consul without a TTL, does not need the system group.
func TestLongestTTLIsNotCountedAgain(t *testing.T) { inBubble(t, testLongestTTLIsNotCountedAgain) }

func testLongestTTLIsNotCountedAgain(t *testing.T) {
	w := newWorld(t, step{})
	topology := *w.router.core.Topology()
	topology.LongestTTL = 24 * time.Hour
	w.router.core.AdoptedTopology.Publish(&topology)
	_, err := w.do(&leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
		Namespace: "jobs", New: &leasepb.NewLease{TtlMs: (24 * time.Hour).Milliseconds(), LockDelayMs: 15_000},
	}}})
	if err != nil || len(w.asked) != 1 {
		t.Errorf("asked %d groups: %v", len(w.asked), err)
	}
}

// Locks can stay taken for longer than the TTL of a dead holder: a lock-delay follows.
func TestLockDelaysCountAsTTLs(t *testing.T) {
	minute, delay := time.Minute.Milliseconds(), int64(300_000)
	created := &leasepb.NewLease{TtlMs: minute, LockDelayMs: minute}
	for _, tt := range []struct {
		cmd  *leasepb.Command
		want time.Duration
	}{
		{&leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{New: created}}}, 2 * time.Minute},
		{&leasepb.Command{Op: &leasepb.Command_ForceRelease{ForceRelease: &leasepb.ForceRelease{LockDelayMs: &delay}}}, 5 * time.Minute},
		{&leasepb.Command{Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Forced: true, LockDelayMs: &delay}}}, 5 * time.Minute},
		{&leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{}}}, 0},
	} {
		if got := newTTL(tt.cmd); got != tt.want {
			t.Errorf("%v: %v, want %v", tt.cmd, got, tt.want)
		}
	}
}

func TestLongLeaseCountsAsAnHourAndItsLockDelay(t *testing.T) {
	long := &leasepb.NewLease{TtlMs: (14 * 24 * time.Hour).Milliseconds(), LockDelayMs: 60_000}
	single := newTTL(&leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{OneShot: long}}})
	batched := operationTTL(&leasepb.Batch{NewLease: long}, &leasepb.BatchOperation{})
	if want := 61 * time.Minute; single != want || batched != want {
		t.Errorf("%v, and %v in a batch, want %v", single, batched, want)
	}
}
