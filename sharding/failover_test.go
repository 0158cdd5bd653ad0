package sharding

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
)

// leaderOf returns the node that leads the group of a namespace, and another node.
func leaderOf(t *testing.T, nodes []*Node, namespace string) (leader, other *Node) {
	t.Helper()
	location, err := nodes[0].LocateNamespace(t.Context(), namespace)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		if n.cfg.Name == location.Leader {
			leader = n
		} else {
			other = n
		}
	}
	if leader == nil {
		t.Fatalf("no leader for %q", namespace)
	}
	return leader, other
}

// stopNode stops a node that has not handed over its leaderships.
func stopNode(t *testing.T, n *Node) {
	t.Helper()
	if err := n.Close(); err != nil {
		t.Error(err)
	}
}

// eventually fails the test if a condition does not hold within ten seconds of virtual time.
func eventually(t *testing.T, what string, so func() bool) {
	t.Helper()
	within(t, 10*time.Second, what, so)
}

// within polls until a condition holds, and fails the test after the limit.
func within(t *testing.T, limit time.Duration, what string, so func() bool) {
	t.Helper()
	for deadline := time.Now().Add(limit); !so(); {
		if time.Now().After(deadline) {
			t.Fatalf("not within %s: %s", limit, what)
		}
		<-time.After(5 * time.Millisecond)
	}
}

func queueLength(t *testing.T, n *Node, namespace, lock string) int64 {
	t.Helper()
	state, _, err := n.ReadLock(t.Context(), api.LockRead{Namespace: namespace, Lock: lock})
	if err != nil {
		t.Fatal(err)
	}
	return state.QueueLength
}

// Requests that wait at another node keep their places in the queue when the leader
// changes, and are granted in that order.
func TestQueueKeepsItsOrderWhenTheLeaderGoes(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *Node){
		"handed over": func(t *testing.T, n *Node) {
			if err := n.HandOverLeadership(t.Context()); err != nil {
				t.Error(err)
			}
		},
		"stopped without a hand-over": func(*testing.T, *Node) {},
	} {
		runInBubble(t, name, func(t *testing.T) {
			nodes := startNodes(t, 3)
			leader, other := leaderOf(t, nodes, "jobs")
			held, err := other.ExecuteCommand(t.Context(), oneShot("jobs", "l", time.Minute, 0))
			if err != nil {
				t.Fatal(err)
			}
			const waiters = 5
			grants := make(chan uint64, waiters)
			order := make(chan int, waiters)
			var asking sync.WaitGroup
			defer asking.Wait()
			for i := range waiters {
				asking.Go(func() {
					r, err := other.ExecuteCommand(context.Background(), oneShot("jobs", "l", time.Minute, time.Minute))
					if err != nil {
						t.Errorf("waiter %d: %v", i, err)
						grants <- 0
						order <- i
						return
					}
					grants <- r.Grants[0].Token
					order <- i
					if _, err := other.ExecuteCommand(context.Background(), release(r.Grants[0])); err != nil {
						t.Errorf("waiter %d: release: %v", i, err)
					}
				})
				eventually(t, "queued", func() bool { return queueLength(t, other, "jobs", "l") == int64(i+1) })
			}
			end(t, leader)
			stopNode(t, leader)
			eventually(t, "a leader", func() bool {
				location, err := other.LocateNamespace(t.Context(), "jobs")
				return err == nil && location.Leader != "" && location.Leader != leader.cfg.Name
			})
			if n := queueLength(t, other, "jobs", "l"); n != waiters {
				t.Errorf("%d wait at the new leader", n)
			}
			if _, err := other.ExecuteCommand(t.Context(), release(held.Grants[0])); err != nil {
				t.Fatal(err)
			}
			last := held.Grants[0].Token
			for i := range waiters {
				token := <-grants
				if token <= last {
					t.Errorf("S2: token %d after %d", token, last)
				}
				last = token
				if got := <-order; got != i {
					t.Errorf("waiter %d was served at position %d", got, i)
				}
			}
		})
	}
}

// After the leader has died, the next one answers a keepalive with the full TTL, and an
// acquire with the existing grant.
func TestLeasesOutliveTheirLeader(t *testing.T) { inBubble(t, testLeasesOutliveTheirLeader) }

func testLeasesOutliveTheirLeader(t *testing.T) {
	nodes := startNodes(t, 3)
	leader, other := leaderOf(t, nodes, "jobs")
	r, err := other.ExecuteCommand(t.Context(), oneShot("jobs", "l", time.Minute, 0))
	if err != nil {
		t.Fatal(err)
	}
	stopNode(t, leader)
	var renewed lease.KeepaliveResult
	eventually(t, "renewed", func() bool {
		renewed = other.Keepalive(t.Context(), []lease.ID{lease.IDFromBytes(r.Lease)})[0]
		return renewed.Err == nil
	})
	if renewed.ExpiresIn < 59*time.Second {
		t.Errorf("expires in %v", renewed.ExpiresIn)
	}
	again := oneShot("jobs", "l", 0, 0)
	again.GetAcquire().OneShot, again.GetAcquire().Lease = nil, r.Lease
	same, err := other.ExecuteCommand(t.Context(), again)
	if err != nil || same.Grants[0].Token != r.Grants[0].Token {
		t.Errorf("asked again: %v, %v", same, err)
	}
}

// A client that loses its lock when a read fails, such as Consul's, keeps it while its node is replaced.
func TestBlockingReadAnswersWhenItsNodeStops(t *testing.T) {
	inBubble(t, testBlockingReadAnswersWhenItsNodeStops)
}

func testBlockingReadAnswersWhenItsNodeStops(t *testing.T) {
	nodes := startNodes(t, 3)
	leader, other := leaderOf(t, nodes, "jobs")
	held, err := other.ExecuteCommand(t.Context(), oneShot("jobs", "l", time.Minute, 0))
	if err != nil {
		t.Fatal(err)
	}
	state, _, err := other.ReadLock(t.Context(), api.LockRead{Namespace: "jobs", Lock: "l"})
	if err != nil {
		t.Fatal(err)
	}
	blocking := api.LockRead{Namespace: "jobs", Lock: "l", AfterIndex: state.Index, Wait: time.Minute}
	for _, n := range []*Node{leader, other} {
		answered := make(chan struct{})
		read := func(when string) {
			view, _, err := n.ReadLock(t.Context(), blocking)
			if err != nil || len(view.Holders) != 1 || view.Holders[0].Token != held.Grants[0].Token {
				t.Errorf("%s stops, read %s: %v, %v", n.cfg.Name, when, view, err)
			}
		}
		go func() { defer close(answered); read("before") }()
		if _, err := n.ExecuteCommand(t.Context(), oneShot("jobs", "of "+n.cfg.Name, time.Minute, 0)); err != nil { // the read has begun meanwhile
			t.Fatal(err)
		}
		if err := n.HandOverLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		<-answered
		read("afterwards")
	}
}

func TestBlockingReadAnswersWhenTheLockChanges(t *testing.T) {
	inBubble(t, testBlockingReadAnswersWhenTheLockChanges)
}

func testBlockingReadAnswersWhenTheLockChanges(t *testing.T) {
	nodes := startNodes(t, 3)
	_, other := leaderOf(t, nodes, "jobs")
	held, err := other.ExecuteCommand(t.Context(), oneShot("jobs", "l", time.Minute, 0))
	if err != nil {
		t.Fatal(err)
	}
	state, _, err := other.ReadLock(t.Context(), api.LockRead{Namespace: "jobs", Lock: "l"})
	if err != nil {
		t.Fatal(err)
	}
	changed := make(chan *leasepb.LockView)
	go func() {
		next, _, err := other.ReadLock(context.Background(), api.LockRead{Namespace: "jobs", Lock: "l", AfterIndex: state.Index, Wait: time.Minute})
		if err != nil {
			t.Error(err)
		}
		changed <- next
	}()
	// Another lock of the namespace must not end the read.
	if _, err := nodes[0].ExecuteCommand(t.Context(), oneShot("jobs", "m", time.Minute, 0)); err != nil {
		t.Fatal(err)
	}
	if _, err := nodes[1].ExecuteCommand(t.Context(), release(held.Grants[0])); err != nil {
		t.Fatal(err)
	}
	if next := <-changed; len(next.Holders) != 0 || next.Index <= state.Index {
		t.Errorf("read %v after %v", next, state)
	}
	began := time.Now()
	if _, _, err := other.ReadLock(t.Context(), api.LockRead{Namespace: "jobs", Lock: "l", AfterIndex: 1 << 53, Wait: 50 * time.Millisecond}); err != nil || time.Since(began) < 50*time.Millisecond {
		t.Errorf("without a change: %v after %v", err, time.Since(began))
	}
}

func TestStaleReadHasItsAge(t *testing.T) { inBubble(t, testStaleReadHasItsAge) }

func testStaleReadHasItsAge(t *testing.T) {
	for _, n := range startNodes(t, 3) {
		state, staleFor, err := n.ReadLock(t.Context(), api.LockRead{Namespace: "jobs", Lock: "l", Stale: true})
		if err != nil || staleFor < 0 || staleFor > 5*time.Second {
			t.Errorf("%s: %+v, %v old, %v", n.cfg.Name, state, staleFor, err)
		}
	}
}

// A follower applies an entry after its leader has answered the client, who may know the index already.
func TestEventsUntilAnIndexAreComplete(t *testing.T) {
	inBubble(t, testEventsUntilAnIndexAreComplete)
}

func testEventsUntilAnIndexAreComplete(t *testing.T) {
	nodes := startNodes(t, 3)
	for i := range 100 {
		r, err := nodes[0].ExecuteCommand(t.Context(), oneShot("jobs", fmt.Sprint(i), time.Minute, 0))
		if err != nil {
			t.Fatal(err)
		}
		granted := r.Grants[0].Token
		for _, n := range nodes {
			events, err := n.WatchEvents(t.Context(), api.EventsRead{Namespace: "jobs", After: granted - 1, Until: granted, IdleInterval: time.Minute})
			if err != nil {
				t.Fatal(err)
			}
			var told []uint64
			for e, lost := range events {
				if lost {
					t.Errorf("%s: events are lost", n.cfg.Name)
				}
				told = append(told, e.GetIndex())
			}
			if !slices.Equal(told, []uint64{granted}) {
				t.Fatalf("%s has the events %v until %d", n.cfg.Name, told, granted)
			}
		}
	}
}

func TestEventsAreTheSameOnEveryNode(t *testing.T) { inBubble(t, testEventsAreTheSameOnEveryNode) }

func testEventsAreTheSameOnEveryNode(t *testing.T) {
	nodes := startNodes(t, 3)
	var told [3][]string
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan struct{})
	for i, n := range nodes {
		events, err := n.WatchEvents(ctx, api.EventsRead{Namespace: "jobs", Prefix: "watched/", After: api.LastIndex, IdleInterval: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for e, lost := range events {
				if lost || e == nil {
					t.Errorf("lost %v, event %v", lost, e)
					continue
				}
				told[i] = append(told[i], fmt.Sprintf("%d %v %s", e.Index, e.Type, e.Lock))
				if len(told[i]) == 6 {
					break
				}
			}
			done <- struct{}{}
		}()
	}
	for i := range 3 {
		for _, lock := range []string{"watched/l", "other"} {
			r, err := nodes[i].ExecuteCommand(t.Context(), oneShot("jobs", lock, time.Minute, 0))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := nodes[i].ExecuteCommand(t.Context(), release(r.Grants[0])); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range nodes {
		<-done
	}
	if !slices.Equal(told[0], told[1]) || !slices.Equal(told[0], told[2]) {
		t.Errorf("told %v\n%v\n%v", told[0], told[1], told[2])
	}
}

func TestIdleEventStreamSendsHeartbeats(t *testing.T) {
	inBubble(t, testIdleEventStreamSendsHeartbeats)
}

func testIdleEventStreamSendsHeartbeats(t *testing.T) {
	n := startNodes(t, 1)[0]
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	events, err := n.WatchEvents(ctx, api.EventsRead{Namespace: "jobs", After: api.LastIndex, IdleInterval: time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	ticks := 0
	for e, lost := range events {
		if e != nil || lost {
			t.Fatalf("%v %v", e, lost)
		}
		if ticks++; ticks == 3 {
			cancel()
		}
	}
	sh := n.core.FindShard(n.core.AdoptedTopology.Current().Ring.GroupForHash(lease.HashNamespace("jobs")))
	eventually(t, "the subscription ends", func() bool {
		return !sh.EventFeed.IsFollowed()
	})
}

// Lists have one order over all groups, page by page.
func TestPagesOverAllGroups(t *testing.T) { inBubble(t, testPagesOverAllGroups) }

func testPagesOverAllGroups(t *testing.T) {
	n := startNodes(t, 1)[0]
	var want []string
	for i := range 25 {
		namespace := fmt.Sprintf("ns-%02d", i)
		want = append(want, namespace)
		if _, err := n.ExecuteCommand(t.Context(), oneShot(namespace, "l", time.Minute, 0)); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	for after := ""; ; {
		names, next, err := n.ListNamespaces(t.Context(), after, 7)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, names...)
		if after = next; next == "" {
			break
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("namespaces %v", got)
	}
	var ids []string
	for after := ""; ; {
		leases, next, err := n.ListLeases(t.Context(), lease.ListOptions{After: after, Limit: 4})
		if err != nil {
			t.Fatal(err)
		}
		for _, l := range leases {
			ids = append(ids, lease.IDFromBytes(l.Lease).String())
		}
		if after = next; next == "" {
			break
		}
	}
	if len(ids) != 25 || !slices.IsSortedFunc(ids, strings.Compare) {
		t.Errorf("%d leases, %v", len(ids), ids)
	}
	locks, next, err := n.ListLocks(t.Context(), api.LocksPage{Namespace: "ns-03", Limit: 10})
	if err != nil || next != "" || len(locks) != 1 || locks[0].Holders[0].ExpiresInMs <= 0 {
		t.Errorf("locks %v, next %q, %v", locks, next, err)
	}
}

// A node that restarts stays in its cluster, even if its flags name other members.
func TestStoredClusterWins(t *testing.T) { inBubble(t, testStoredClusterWins) }

func testStoredClusterWins(t *testing.T) {
	nodes := startNodes(t, 1)
	before := nodes[0].core.AdoptedTopology.Current()
	if _, _, err := LoadMembership(nodes[0].cfg.Store, []routing.Member{{Name: "other"}, {Name: "n1"}}, false); err == nil {
		t.Error("a node of another cluster became part of this one")
	}
	_, members, err := LoadMembership(nodes[0].cfg.Store, []routing.Member{{Name: "other"}}, false)
	if err != nil || len(members) != 1 || members[0].ID != 1 {
		t.Errorf("members %v, %v", members, err)
	}
	if before.Node(1).Listen != "rest-of-n1" {
		eventually(t, "introduced", func() bool { return nodes[0].core.AdoptedTopology.Current().Node(1).Listen == "rest-of-n1" })
	}
}

func TestEveryNodeKnowsEveryAddress(t *testing.T) { inBubble(t, testEveryNodeKnowsEveryAddress) }

func testEveryNodeKnowsEveryAddress(t *testing.T) {
	nodes := startNodes(t, 3)
	for _, n := range nodes {
		eventually(t, "all addresses", func() bool {
			c, err := n.DescribeCluster(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return !slices.ContainsFunc(c.Nodes, func(v api.Node) bool { return v.Listen != "rest-of-"+v.Name || !v.Up })
		})
	}
}

func TestStoppedNodeIsUnavailable(t *testing.T) { inBubble(t, testStoppedNodeIsUnavailable) }

func testStoppedNodeIsUnavailable(t *testing.T) {
	n := startNodes(t, 1)[0]
	stopNode(t, n)
	_, err := n.ExecuteCommand(t.Context(), oneShot("jobs", "l", time.Minute, 0))
	if !errors.As(err, new(*api.UnavailableError)) {
		t.Errorf("%v", err)
	}
}
