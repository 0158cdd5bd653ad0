package sharding

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// batchAcquires returns an acquire of the lock "l" in each namespace.
func batchAcquires(namespaces ...string) (operations []*leasepb.BatchOperation) {
	for _, namespace := range namespaces {
		operations = append(operations, &leasepb.BatchOperation{Namespace: namespace, Lock: "l", Permits: 1})
	}
	return operations
}

// batchRelease returns the release of the lock "l". It names no token.
func batchRelease(namespace string, id []byte) *leasepb.BatchOperation {
	return &leasepb.BatchOperation{IsRelease: true, Namespace: namespace, Lock: "l", Lease: id}
}

// executeBatch executes operations as a batch without a lane.
func executeBatch(
	ctx context.Context, t *testing.T, r *Router, ttl time.Duration, operations ...*leasepb.BatchOperation,
) []lease.BatchResult {
	t.Helper()
	for i, op := range operations {
		op.Position = uint32(i)
	}
	batch := &leasepb.Batch{NewLease: &leasepb.NewLease{TtlMs: ttl.Milliseconds()}, Operations: operations}
	results, err := r.ExecuteBatch(ctx, &leasepb.Command{Op: &leasepb.Command_Batch{Batch: batch}})
	if err != nil || len(results) != len(operations) {
		t.Fatalf("%d results for %d operations: %v", len(results), len(operations), err)
	}
	return results
}

func groupOf(n *Node, namespace string) uint64 {
	return uint64(n.Topology().Ring.GroupForHash(lease.HashNamespace(namespace)))
}

func namespacesIn(n *Node, group uint64, count int) (namespaces []string) {
	for i := 0; len(namespaces) < count; i++ {
		if namespace := fmt.Sprint("ns-", i); groupOf(n, namespace) == group {
			namespaces = append(namespaces, namespace)
		}
	}
	return namespaces
}

func holdersOf(t *testing.T, n *Node, namespace string) int {
	t.Helper()
	v, _, err := n.ReadLock(t.Context(), api.LockRead{Namespace: namespace, Lock: "l"})
	if err != nil {
		t.Fatal(err)
	}
	return len(v.Holders)
}

func isUnavailable(r lease.BatchResult) bool {
	return r.Outcome == nil && errors.As(r.Err, new(*api.UnavailableError))
}

func TestBatchAtEveryNode(t *testing.T) { inBubble(t, testBatchAtEveryNode) }

func testBatchAtEveryNode(t *testing.T) {
	nodes := startNodes(t, 3)
	namespaces := slices.Concat(namespacesIn(nodes[0], 1, 3), namespacesIn(nodes[0], 2, 3))
	for _, n := range nodes {
		acquires := batchAcquires(slices.Concat(namespaces, namespaces)...)
		results := executeBatch(t.Context(), t, n.Router, time.Minute, acquires...)
		var releases []*leasepb.BatchOperation
		for i, namespace := range namespaces {
			first, second := results[i], results[len(namespaces)+i]
			isHeld := errors.As(second.Err, new(*lease.LockHeldError))
			if first.Err != nil || first.Group != groupOf(n, namespace) || !isHeld {
				t.Fatalf("%s: %+v, then %+v", namespace, first, second)
			}
			requireHeld(t, n, &leasepb.Grant{Namespace: namespace, Lock: "l", Token: first.Outcome.Token})
			releases = append(releases, batchRelease(namespace, first.Outcome.Lease))
		}
		for i, r := range executeBatch(t.Context(), t, n.Router, time.Minute, releases...) {
			if r.Err != nil || holdersOf(t, n, namespaces[i]) != 0 {
				t.Fatalf("%s is not released: %+v", namespaces[i], r)
			}
		}
	}
}

// losingPeers loses the first response of another node. It reports the loss when meanwhile has returned.
type losingPeers struct {
	routing.PeerCaller
	meanwhile func()
	hasLost   atomic.Bool
}

func (p *losingPeers) Call(to consensus.NodeID, payload []byte, done func([]byte, error)) (cancel func()) {
	if p.hasLost.Swap(true) {
		return p.PeerCaller.Call(to, payload, done)
	}
	return p.PeerCaller.Call(to, payload, func([]byte, error) {
		go func() {
			p.meanwhile()
			done(nil, consensus.ErrLinkLost)
		}()
	})
}

// losingRouter returns a second Router of a node, with losingPeers.
func losingRouter(n *Node, meanwhile func()) *Router {
	requests := routing.NewRequests(n.core.Config)
	requests.AdoptedTopology, requests.LocalReplica = n.core.AdoptedTopology, n.core.LocalReplica
	requests.Peers = &losingPeers{PeerCaller: n.core.Peers, meanwhile: meanwhile}
	return newRouter(&Core{Requests: requests}, zerolog.Nop())
}

// R31: the retry of an entry that was applied returns its outcomes. If it were applied again, the acquires would find
// their locks held, and the releases would find nothing.
func TestR31BatchAfterALostResponse(t *testing.T) {
	for name, fault := range map[string]func(t *testing.T, leader, other *Node){
		"the same leader": func(*testing.T, *Node, *Node) {},
		"a new leader":    func(t *testing.T, leader, _ *Node) { stopNode(t, leader) },
		"a move":          func(t *testing.T, _, other *Node) { addGroups(t, other, 2) },
	} {
		runInBubble(t, name, func(t *testing.T) {
			nodes := startNodes(t, 3)
			namespaces := namespacesIn(nodes[0], 1, 40)
			leader, other := leaderOf(t, nodes, namespaces[0])
			operations := batchAcquires(namespaces...)
			granted := executeBatch(t.Context(), t, other.Router, time.Minute, batchAcquires(namespaces[:20]...)...)
			for i, r := range granted {
				operations[i] = batchRelease(namespaces[i], r.Outcome.GetLease())
			}

			router, groups := losingRouter(other, func() { fault(t, leader, other) }), make(map[uint64]bool)
			for i, r := range executeBatch(t.Context(), t, router, time.Minute, operations...) {
				if r.Err != nil || !r.Outcome.Repeated || r.Group != groupOf(other, namespaces[i]) {
					t.Fatalf("%v: %+v", operations[i], r)
				}
				groups[r.Group] = true
				if !operations[i].IsRelease {
					requireHeld(t, other, &leasepb.Grant{Namespace: namespaces[i], Lock: "l", Token: r.Outcome.Token})
				} else if holdersOf(t, other, namespaces[i]) != 0 {
					t.Errorf("%s is not released", namespaces[i])
				}
			}
			if isDivided := len(groups) > 1; isDivided != (name == "a move") {
				t.Errorf("the results are from the groups %v", groups)
			}
		})
	}
}

// startWithOneSurvivor returns the only running node of three. It has the only replica of the group of the namespace
// served. The group of the namespace lost and the system group have no leader.
func startWithOneSurvivor(t *testing.T) (n *Node, served, lost string) {
	nodes := startReplicas(t, 3, 1)
	served, lost = namespacesIn(nodes[0], 1, 1)[0], namespacesIn(nodes[0], 2, 1)[0]
	n = nodes[slices.IndexFunc(nodes, func(n *Node) bool { return n.core.FindShard(1) != nil })]
	if n.core.FindShard(2) != nil {
		t.Fatal("one node has both groups")
	}
	for _, other := range nodes {
		if other != n {
			stopNode(t, other)
		}
	}
	time.Sleep(time.Second) // the node notices that its connections are closed
	return n, served, lost
}

func TestGroupWithoutALeaderDelaysNoOtherEntry(t *testing.T) {
	for _, doesClientLeave := range []bool{false, true} {
		runInBubble(t, fmt.Sprint("the client leaves=", doesClientLeave), func(t *testing.T) {
			n, served, lost := startWithOneSurvivor(t)
			ctx, leave := context.WithCancel(t.Context())
			defer leave()
			done := make(chan []lease.BatchResult, 1)
			go func() { done <- executeBatch(ctx, t, n.Router, time.Minute, batchAcquires(lost, served)...) }()
			eventually(t, "the lock is granted", func() bool { return holdersOf(t, n, served) == 1 })
			if len(done) > 0 {
				t.Fatal("the entry has waited for the other group")
			}
			if doesClientLeave {
				leave()
				synctest.Wait()
				if len(done) == 0 {
					t.Error("the batch continues without its client")
				}
			}
			results := <-done
			if results[1].Err != nil || results[0].Err == nil || !doesClientLeave && !isUnavailable(results[0]) {
				t.Errorf("the results are %+v", results)
			}
		})
	}
}

// R26: the system group knows the TTLs and lock-delays of a batch before they take effect.
func TestR26BatchCountsItsTTLs(t *testing.T) { inBubble(t, testR26BatchCountsItsTTLs) }

func testR26BatchCountsItsTTLs(t *testing.T) {
	n := startNodes(t, 1)[0]
	expect := func(want time.Duration) {
		t.Helper()
		topology, err := n.awaitNewestTopology(t.Context())
		if err != nil || topology.LongestTTL != want {
			t.Fatalf("the bound is not %v: %+v, %v", want, topology, err)
		}
	}
	refused := batchAcquires("a")[0]
	refused.NodeRefusal = leasepb.NodeRefusal_NODE_REFUSAL_FORBIDDEN
	if r := executeBatch(t.Context(), t, n.Router, time.Hour, refused)[0]; !errors.Is(r.Err, lease.ErrRefused) {
		t.Errorf("the refused acquire: %+v", r)
	}
	expect(time.Minute)
	granted := executeBatch(t.Context(), t, n.Router, time.Minute, batchAcquires("a")...)[0]
	delayed := batchRelease("a", granted.Outcome.GetLease())
	delayed.LockDelayMs = (5 * time.Minute).Milliseconds()
	executeBatch(t.Context(), t, n.Router, time.Hour, delayed)
	expect(10 * time.Minute)
	executeBatch(t.Context(), t, n.Router, 2*time.Hour, batchAcquires("b")...)
	expect(2 * time.Hour)
}

func TestR26UncountedTTLStopsOnlyItsOperations(t *testing.T) {
	inBubble(t, testR26UncountedTTLStopsOnlyItsOperations)
}

func testR26UncountedTTLStopsOnlyItsOperations(t *testing.T) {
	n, served, _ := startWithOneSurvivor(t)
	granted := executeBatch(t.Context(), t, n.Router, time.Minute, batchAcquires(served)...)[0]
	release := batchRelease(served, granted.Outcome.GetLease())
	results := executeBatch(t.Context(), t, n.Router, time.Hour, release, batchAcquires(served)[0])
	if results[0].Err != nil || !isUnavailable(results[1]) || holdersOf(t, n, served) != 0 {
		t.Errorf("the results are %+v", results)
	}
}
