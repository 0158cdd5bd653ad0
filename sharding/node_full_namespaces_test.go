package sharding

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/capacity"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/metrics"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// startWithNamespaceQuota starts nodes on which a namespace is full with 40 locks, and not with 10.
func startWithNamespaceQuota(t *testing.T, count, groups int) []*Node {
	nodes := startConfigured(t, count, func(c *Config) {
		c.Cluster.GroupCount, c.Quotas.NamespaceBytes = groups, 10_000
	})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	t.Cleanup(cancel)
	for _, n := range nodes {
		m := NewActivityMonitor(n, func() metrics.Latencies { return nil })
		running.Go(func() { m.Run(ctx, func() api.NodeStorage { return api.NodeStorage{} }) })
	}
	return nodes
}

func isRefusalOfNamespace(err error, namespace string) bool {
	return errors.Is(err, lease.ErrQuotaExceeded) &&
		strings.Contains(err.Error(), fmt.Sprintf("namespace %q has reached max-namespace-bytes", namespace))
}

// fillNamespace returns the grants that fill a namespace, once the node refuses more.
func fillNamespace(t *testing.T, n *Node, namespace string) (grants []*leasepb.Grant) {
	t.Helper()
	id := leaseIn(t, n, namespace)
	for i := range 40 {
		grants = append(grants, held(t, n, id, fmt.Sprint(namespace, "/filler-", i)))
	}
	within(t, 15*time.Second, "the namespace is full", func() bool {
		time.Sleep(100 * time.Millisecond) // virtual
		_, err := n.ExecuteCommand(t.Context(), oneShot(namespace, "filler-0", time.Minute, 0))
		return isRefusalOfNamespace(err, namespace)
	})
	return grants
}

func TestFullNamespaceRefusesOnlyItsOwnNewWork(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startWithNamespaceQuota(t, 3, 2)[0]
		near := namespacesIn(n, groupOf(n, "ns-0"), 2)
		full, neighbor, far := near[0], near[1], inGroups(t, n)[0]
		if groupOf(n, far) == groupOf(n, full) {
			far = inGroups(t, n)[1]
		}
		execute := func(cmd *leasepb.Command) error {
			_, err := n.ExecuteCommand(t.Context(), cmd)
			return err
		}
		local, remote := leaseIn(t, n, full), leaseIn(t, n, far)
		blocking := []*leasepb.Grant{
			held(t, n, local, full+"/one"), held(t, n, local, far+"/both"), held(t, n, local, full+"/both"),
		}
		single := waits(t, n, leaseIn(t, n, far), time.Minute, full+"/one")
		multi := make(chan error, 1)
		go func() { multi <- execute(acquireBy(remote, time.Minute, far+"/both", full+"/both")) }()
		eventually(t, "the transaction waits", func() bool {
			return queueLength(t, n, far, "both")+queueLength(t, n, full, "both") > 0
		})
		keyed := func() *leasepb.Command {
			cmd, hash := oneShot(full, "keyed", time.Minute, 0), []byte("0123456789abcdef")
			cmd.Key = &leasepb.IdempotencyKey{Hash: hash, BodyHash: hash}
			return cmd
		}
		if err := execute(keyed()); err != nil {
			t.Fatal(err)
		}
		batched := executeBatch(t.Context(), t, n.Router, time.Minute, batchAcquires(full)...)[0].Outcome.Lease
		fillers := fillNamespace(t, n, full)

		create := &leasepb.CreateLease{Namespace: full, New: &leasepb.NewLease{TtlMs: 60_000}}
		for name, cmd := range map[string]*leasepb.Command{
			"a lease":                  {Op: &leasepb.Command_CreateLease{CreateLease: create}},
			"a lock":                   acquireBy(local, 0, full+"/new"),
			"a wait":                   oneShot(full, "one", time.Minute, time.Second),
			"a lock of a remote lease": acquireBy(remote, 0, full+"/new"),
			"locks in one group":       allOf([]string{neighbor, full}, "new"),
			"locks in two groups":      allOf([]string{far, full}, "new"),
		} {
			if err := execute(cmd); !isRefusalOfNamespace(err, full) {
				t.Errorf("%s: %v", name, err)
			}
		}
		for name, cmd := range map[string]*leasepb.Command{
			"a retry with a key":            keyed(),
			"a held lock again":             acquireBy(local, 0, full+"/one"),
			"a neighbor":                    oneShot(neighbor, "a", time.Minute, 0),
			"a neighbor, with a lease here": acquireBy(local, 0, neighbor+"/b"),
		} {
			if err := execute(cmd); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}

		operations := append([]*leasepb.BatchOperation{batchRelease(full, batched)}, batchAcquires(neighbor, full)...)
		results := executeBatch(t.Context(), t, n.Router, time.Minute, operations...)
		if results[0].Err != nil || results[1].Err != nil || !isRefusalOfNamespace(results[2].Err, full) {
			t.Errorf("a batch: %v", results)
		}

		releaseAll := func(grants []*leasepb.Grant) {
			for _, g := range grants {
				if err := execute(release(g)); err != nil {
					t.Fatal(err)
				}
			}
		}
		releaseAll(blocking)
		if err := errors.Join(<-single, <-multi); err != nil {
			t.Errorf("the queued waiters: %v", err)
		}
		releaseAll(fillers)
		within(t, 15*time.Second, "the namespace has room again", func() bool {
			time.Sleep(100 * time.Millisecond) // virtual
			return execute(oneShot(full, "new", time.Minute, 0)) == nil
		})
	})
}

func TestFullNamespaceStaysFullAfterItsMove(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		n := startWithNamespaceQuota(t, 1, 2)[0]
		moving := namespacesOnPath(2, 1, 3)[0]
		fillNamespace(t, n, moving)
		addGroups(t, n, 1)
		if group := groupOf(n, moving); group != 3 {
			t.Fatalf("the namespace is in group %d", group)
		}
		time.Sleep(2 * activityInterval) // virtual; the old group's list is gone
		_, err := n.ExecuteCommand(t.Context(), oneShot(moving, "new", time.Minute, 0))
		if !isRefusalOfNamespace(err, moving) {
			t.Errorf("after the move: %v", err)
		}
	})
}

func TestNamespaceStaysFullWhileItsSizeIsUnknown(t *testing.T) {
	list := func(bytes int64) []*shardpb.NamespaceSummary {
		return []*shardpb.NamespaceSummary{{Name: "a", Bytes: bytes}}
	}
	for name, tt := range map[string]struct {
		totals *shardpb.GroupTotals
		isFull bool
	}{
		"no leader reports": {&shardpb.GroupTotals{Group: 2}, true},
		"no census yet":     {&shardpb.GroupTotals{Group: 1, Leases: 1}, true},
		"an empty group":    {&shardpb.GroupTotals{Group: 1}, false},
		"it has shrunk":     {&shardpb.GroupTotals{Group: 1, Leases: 1, LargestNamespaces: list(99)}, false},
	} {
		reports := nodeReports{1: {LedGroups: []*shardpb.GroupTotals{tt.totals}}}
		sizes := namespaceSizes{1: {largest: list(100)}}.updated([]*shardpb.Group{{Group: 1}}, reports)
		if got := sizes.full(routing.Quotas{NamespaceBytes: 100})["a"]; got != tt.isFull {
			t.Errorf("%s: full is %v", name, got)
		}
	}
}

func TestLargeNamespaceLeavesTheLastEighthToItsNeighbors(t *testing.T) {
	for name, tt := range map[string]struct {
		sizes []int64 // of the largest namespaces, of a quota of 800
		ratio float64
		want  []string
	}{
		"a leak beside a neighbor":      {[]int64{650, 50}, 0.875, []string{"0"}},
		"a leak beside many small ones": {[]int64{401, 5, 5}, 0.9, []string{"0"}},
		"room is left":                  {[]int64{640, 50}, 0.87, nil},
		"its neighbors hold no lock":    {[]int64{700}, 0.875, []string{"0"}},
		"alone, and room is left":       {[]int64{690}, 0.87, nil},
		"nobody has over half":          {[]int64{400, 390}, 0.99, nil},
	} {
		totals := &shardpb.GroupTotals{Group: 1, Leases: 1}
		for i, bytes := range tt.sizes {
			totals.LargestNamespaces = append(totals.LargestNamespaces, &shardpb.NamespaceSummary{Name: fmt.Sprint(i), Bytes: bytes})
		}
		reports := nodeReports{1: {LedGroups: []*shardpb.GroupTotals{totals}, Tables: []*shardpb.TableUsage{
			{Name: capacity.Locks, Group: 1, Ratio: tt.ratio}, {Name: capacity.Keys, Group: 1, Ratio: 1},
			{Name: capacity.Locks, Group: 2, Ratio: 1},
		}}}
		full := namespaceSizes{}.updated([]*shardpb.Group{{Group: 1}}, reports).full(routing.Quotas{GroupBytes: 800})
		if got := slices.Sorted(maps.Keys(full)); !slices.Equal(got, tt.want) {
			t.Errorf("%s: %v are full, want %v", name, got, tt.want)
		}
	}
}
