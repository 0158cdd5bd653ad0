package sharding

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/consensus/transport"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/systemgroup"
)

// startNodes runs a cluster in this process, with stores in memory. It
// returns when the cluster serves requests.
func startNodes(t testing.TB, count int) []*Node { return startReplicas(t, count, 0) }

// testConfig returns the settings of a node with short timeouts.
func testConfig(t testing.TB, name string, l net.Listener, store storage.Store) Config {
	return Config{
		Name: name, Cluster: systemgroup.Config{GroupCount: 2}, Listener: l, Hello: transport.Hello{Listen: "rest-of-" + name, PeerListen: l.Addr().String(), Version: "test"}, Store: store,
		Heartbeat: 20 * time.Millisecond, ElectionTimeout: 200 * time.Millisecond, SnapshotBytes: 1 << 20,
		Dialer: dialer(t),
		Fatal:  func(err error) { t.Errorf("%s: %v", name, err) }, Logger: zerolog.Nop(),
	}
}

// startReplicas is startNodes with the given number of replicas for each data group.
func startReplicas(t testing.TB, count, replicas int) []*Node {
	t.Helper()
	return startConfigured(t, count, func(c *Config) { c.Cluster.ReplicationFactor = replicas })
}

// startConfigured is startNodes with changed settings.
func startConfigured(t testing.TB, count int, change func(*Config)) []*Node {
	t.Helper()
	var members []routing.Member
	var listeners []net.Listener
	for i := range count {
		l := listen(t)
		listeners = append(listeners, l)
		members = append(members, routing.Member{Name: fmt.Sprintf("n%d", i+1), PeerAddr: l.Addr().String()})
	}
	nodes := make([]*Node, count)
	for i, m := range members {
		c := testConfig(t, m.Name, listeners[i], memstore.New())
		c.Cluster.InitialMembers = members
		change(&c)
		n, err := Open(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		nodes[i] = n
		t.Cleanup(func() {
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	deadline, done := context.WithTimeout(t.Context(), 20*time.Second)
	defer done()
	for _, n := range nodes {
		for {
			_, changed := n.core.AdoptedTopology.Watch()
			if len(n.NotReadyGroups()) == 0 {
				break
			}
			select {
			case <-changed:
			case <-time.After(10 * time.Millisecond):
			case <-deadline.Done():
				t.Fatalf("%s is not ready: %v", n.cfg.Name, n.NotReadyGroups())
			}
		}
	}
	return nodes
}

// oneShot returns an acquire of a lock with a new one-shot lease.
func oneShot(namespace, lock string, ttl, wait time.Duration) *leasepb.Command {
	return &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
		OneShot: &leasepb.NewLease{TtlMs: ttl.Milliseconds(), Owner: "tester"}, WaitMs: wait.Milliseconds(),
		Locks: []*leasepb.LockRequest{{Namespace: namespace, Lock: lock, Permits: 1}},
	}}}
}

func release(of *leasepb.Grant) *leasepb.Command {
	return &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{
		Lease: of.Lease, Locks: []*leasepb.ReleaseRef{{Namespace: of.Namespace, Lock: of.Lock, Token: of.Token}},
	}}}
}

func TestClusterServesFromEveryNode(t *testing.T) {
	for _, count := range []int{1, 3} {
		runInBubble(t, fmt.Sprintf("%d nodes", count), func(t *testing.T) {
			nodes := startNodes(t, count)
			var last uint64
			for i := range 4 * count {
				n := nodes[i%count]
				r, err := n.ExecuteCommand(t.Context(), oneShot("jobs", "nightly", time.Minute, 0))
				if err != nil {
					t.Fatalf("acquire at %s: %v", n.cfg.Name, err)
				}
				if r.Grants[0].Token <= last {
					t.Fatalf("token %d after %d", r.Grants[0].Token, last)
				}
				last = r.Grants[0].Token
				if r.ExpiresInMs < 59_000 || r.ExpiresInMs > 60_000 {
					t.Errorf("expires in %d ms", r.ExpiresInMs)
				}
				other := nodes[(i+1)%count]
				renewed := other.Keepalive(t.Context(), []lease.ID{lease.IDFromBytes(r.Lease)})
				if renewed[0].Err != nil || renewed[0].TTL != time.Minute {
					t.Errorf("keepalive: %+v", renewed[0])
				}
				state, _, err := other.ReadLock(t.Context(), api.LockRead{Namespace: "jobs", Lock: "nightly"})
				if err != nil || len(state.Holders) != 1 || state.Holders[0].Token != last {
					t.Errorf("lock: %v %v", state, err)
				}
				if _, err := other.ExecuteCommand(t.Context(), release(r.Grants[0])); err != nil {
					t.Fatalf("release at %s: %v", other.cfg.Name, err)
				}
			}
		})
	}
}

func TestLeaseExpires(t *testing.T) { inBubble(t, testLeaseExpires) }

func testLeaseExpires(t *testing.T) {
	n := startNodes(t, 1)[0]
	if _, err := n.ExecuteCommand(t.Context(), oneShot("jobs", "nightly", 100*time.Millisecond, 0)); err != nil {
		t.Fatal(err)
	}
	r, err := n.ExecuteCommand(t.Context(), oneShot("jobs", "nightly", time.Minute, 5*time.Second))
	if err != nil {
		t.Fatal(err)
	}
	if r.WaitedMs < 80 || r.WaitedMs > 1100 {
		t.Errorf("waited %d ms for a lease of 100 ms", r.WaitedMs)
	}
}

// BenchmarkPair measures an acquire and a release in a cluster of three nodes in one
// process. Each client has its own lease and namespace.
func BenchmarkPair(b *testing.B) {
	nodes := startNodes(b, 3)
	var clients atomic.Int64
	b.SetParallelism(32)
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		i := int(clients.Add(1))
		n, namespace := nodes[i%3], fmt.Sprint("client-", i)
		id := n.core.NewLeaseID(namespace)
		create := &leasepb.Command{Op: &leasepb.Command_CreateLease{CreateLease: &leasepb.CreateLease{
			Lease: id[:], Namespace: namespace, New: &leasepb.NewLease{TtlMs: time.Hour.Milliseconds()}}}}
		if _, err := n.ExecuteCommand(b.Context(), create); err != nil {
			b.Error(err)
			return
		}
		for pb.Next() {
			cmd := oneShot(namespace, "l", 0, 0)
			cmd.GetAcquire().OneShot, cmd.GetAcquire().Lease = nil, id[:]
			r, err := n.ExecuteCommand(b.Context(), cmd)
			if err != nil {
				b.Error(err)
				return
			}
			if _, err := n.ExecuteCommand(b.Context(), release(r.Grants[0])); err != nil {
				b.Error(err)
				return
			}
		}
	})
}
