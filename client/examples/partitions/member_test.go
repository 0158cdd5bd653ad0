package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/client/lockdtest"
)

const (
	groupLock = "partitions/members"
	testOwner = "test"
	// patience only guards against hanging. It is shorter than testTTL, so a handover cannot be an expiry.
	patience = 2 * time.Minute
	testTTL  = 10 * time.Minute
)

// testGroup runs members against a node, and records who works on what.
type testGroup struct {
	t          *testing.T
	node       *lockdtest.Node
	partitions []string

	mu      sync.Mutex
	workers map[string]*testMember // by partition
	tokens  map[string]uint64      // the latest of each partition
	members map[*testMember]bool   // that are running
}

type testMember struct{ stop func() }

func startGroup(t *testing.T, partitions, members int) *testGroup {
	g := &testGroup{
		t: t, node: lockdtest.Start(t), partitions: partitionNames("partitions", partitions),
		workers: make(map[string]*testMember), tokens: make(map[string]uint64), members: make(map[*testMember]bool),
	}
	t.Cleanup(func() { g.stop(len(g.members)) })
	for range members {
		g.start()
	}
	return g
}

func (g *testGroup) start() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	c := client.New(g.node.Addr())
	c.Owner, c.TTL, c.ClusterID = testOwner, testTTL, ""
	self := &testMember{stop: func() {
		cancel()
		if err := errors.Join(<-done, c.Close()); err != nil {
			g.t.Error(err)
		}
	}}
	g.members[self] = true
	m := member{client: c, group: groupLock, partitions: g.partitions}
	m.work = func(ctx context.Context, partition string, token uint64) error {
		g.mu.Lock()
		if g.workers[partition] != nil || token <= g.tokens[partition] {
			g.t.Errorf("%s has a second worker, or its token %d is not new", partition, token)
		}
		g.workers[partition], g.tokens[partition] = self, token
		g.mu.Unlock()
		<-ctx.Done()
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.workers, partition)
		return nil
	}
	go func() { done <- m.run(ctx) }()
}

// stop stops some members at the same time.
func (g *testGroup) stop(count int) {
	var stopping sync.WaitGroup
	for _, m := range slices.Collect(maps.Keys(g.members))[:count] {
		delete(g.members, m)
		stopping.Go(m.stop)
	}
	stopping.Wait()
}

// awaitBalance waits until all partitions have workers, and the shares are within one.
func (g *testGroup) awaitBalance() {
	g.t.Helper()
	await(g.t, "the partitions are shared evenly", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		shares := make(map[*testMember]int)
		for m := range g.members {
			shares[m] = 0
		}
		for _, partition := range g.partitions {
			if !g.members[g.workers[partition]] {
				return false
			}
			shares[g.workers[partition]]++
		}
		sizes := slices.Collect(maps.Values(shares))
		return slices.Max(sizes)-slices.Min(sizes) <= 1
	})
}

func await(t *testing.T, what string, isTrue func() bool) {
	t.Helper()
	for began := time.Now(); !isTrue(); time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > patience {
			t.Fatal("timed out waiting until ", what)
		}
	}
}

func testMembersComeAndGo(t *testing.T, partitions, members int) {
	g := startGroup(t, partitions, members)
	g.awaitBalance()
	g.start()
	g.awaitBalance()
	g.stop(members / 2)
	g.awaitBalance()
}

func TestMembersComeAndGo(t *testing.T) { testMembersComeAndGo(t, 24, 5) }

// One page lists only 100 holders.
func TestMoreThanAHundredMembers(t *testing.T) { testMembersComeAndGo(t, 240, 110) }

func TestMembersJoinAgainAfterALoss(t *testing.T) {
	g := startGroup(t, 24, 3)
	g.awaitBalance()
	g.mu.Lock()
	before := maps.Clone(g.tokens)
	g.mu.Unlock()
	g.node.Expire(groupLock)
	await(t, "all partitions have new terms", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return !slices.ContainsFunc(g.partitions, func(p string) bool { return g.tokens[p] == before[p] })
	})
	g.awaitBalance()
}

func TestFailedWorkStopsTheMember(t *testing.T) {
	failure := errors.New("the queue is gone")
	m := member{
		client: lockdtest.Start(t).Client(), group: groupLock, partitions: partitionNames("partitions", 3),
		work: func(context.Context, string, uint64) error { return failure },
	}
	if err := m.run(t.Context()); !errors.Is(err, failure) {
		t.Errorf("got %v", err)
	}
}

func TestCutListIsRefused(t *testing.T) {
	m := member{group: groupLock, partitions: partitionNames("partitions", 3)}
	cut := client.State{Holders: []api.Holder{{LeaseID: "self", Token: 1}}, HoldersCount: 2, HoldersNext: 1}
	if _, err := m.assignment(cut, "self"); err == nil || errors.Is(err, client.ErrLost) {
		t.Errorf("got %v", err)
	}
}
