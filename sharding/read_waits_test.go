package sharding

import (
	"context"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// Three leases wait for each other, over three namespaces in two groups. Each node tells so,
// and knows the last sign of life of all holders, wherever their leases have their home.
func TestDeadlockOverSeveralGroups(t *testing.T) { inBubble(t, testDeadlockOverSeveralGroups) }

func testDeadlockOverSeveralGroups(t *testing.T) {
	nodes := startNodes(t, 3)
	began := time.Now()
	ctx, cancel := context.WithCancel(t.Context())
	homes := []string{"a", "b", "c"}
	acquire := func(id lease.ID, namespace string, wait time.Duration) error {
		_, err := nodes[0].ExecuteCommand(ctx, &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
			Lease: id[:], Owner: "holder of " + namespace, WaitMs: wait.Milliseconds(), Locks: []*leasepb.LockRequest{{Namespace: namespace, Lock: "l", Permits: 1}},
		}}})
		return err
	}
	ended := make(chan error, len(homes))
	defer func() {
		cancel()
		for range homes {
			if err := <-ended; err == nil {
				t.Error("a request in a deadlock was granted")
			}
		}
	}()
	var ids []lease.ID
	for i, home := range homes {
		id := lease.NewID(home, [12]byte{byte(i)})
		ids = append(ids, id)
		if _, err := nodes[0].ExecuteCommand(t.Context(), &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
			Lease: id[:], Namespace: home, New: &leasepb.NewLease{TtlMs: 60_000},
		}}}); err != nil {
			t.Fatal(err)
		}
		if err := acquire(id, homes[(i+1)%len(homes)], 0); err != nil { // its home may be in another group
			t.Fatal(err)
		}
	}
	for i, id := range ids {
		go func() { ended <- acquire(id, homes[(i+2)%len(homes)], time.Minute) }()
	}
	var v api.Waits
	eventually(t, "the deadlock is known", func() bool {
		var err error
		if v, _, err = nodes[1].ListWaits(t.Context(), 10); err != nil {
			t.Fatal(err)
		}
		return len(v.Deadlocks) > 0
	})
	if len(v.Deadlocks) != 1 || len(v.Deadlocks[0]) != len(homes) || len(v.Waits) != len(homes) || *v.WaitsCount != 3 {
		t.Errorf("the waits are %+v", v)
	}
	for _, w := range v.Waits {
		if len(w.Behind) != 1 || w.Behind[0].HeardMillis == nil || time.Duration(*w.Behind[0].HeardMillis)*time.Millisecond > time.Since(began) {
			t.Errorf("a wait is %+v", w)
		} else if ttl := w.Behind[0].TTLMillis; ttl != 60_000 {
			t.Errorf("the holder of %v has a TTL of %d ms, want 60,000", w.LockName, ttl)
		}
	}
	count := 0
	for _, n := range nodes {
		count += n.DeadlockCount()
	}
	if count != 1 {
		t.Errorf("%d deadlocks are counted", count)
	}
}

// A group that does not answer does not hide the waits of the others.
func TestWaitsWithoutAllGroups(t *testing.T) { inBubble(t, testWaitsWithoutAllGroups) }

func testWaitsWithoutAllGroups(t *testing.T) {
	nodes := startReplicas(t, 3, 1)
	if v, more, err := nodes[0].ListWaits(t.Context(), 10); err != nil || more || len(v.MissingGroups) > 0 || v.Waits == nil {
		t.Fatalf("%+v %t %v", v, more, err)
	}
	at := slices.IndexFunc(nodes, func(n *Node) bool { return n.core.FindGroup(1) != nil })
	if err := nodes[at].Close(); err != nil {
		t.Fatal(err)
	}
	v, _, err := nodes[(at+1)%len(nodes)].ListWaits(t.Context(), 10)
	if err != nil || !slices.Contains(v.MissingGroups, 1) {
		t.Errorf("without the node of group 1: %+v %v", v, err)
	}
}
