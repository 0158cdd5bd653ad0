package systemgroup

import (
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// All times in this file are simulated.

func TestTwentyNodes(t *testing.T) { testGrowthAndReplacement(t, 20, 100, 90*time.Second) }

// testGrowthAndReplacement grows a cluster from three nodes, with one join a second. Then a node dies.
func testGrowthAndReplacement(t *testing.T, nodes, groups int, within time.Duration) {
	c := newTimedRealm(t, slowDatacenter, groups, 3)
	took := c.grow(nodes, time.Second, within)
	var all []uint64
	needed := 3 * groups
	for _, n := range c.sys.State.Nodes {
		if all = append(all, n.Id); n.Id <= 3 {
			needed -= c.replicasOn(n.Id)
		}
	}
	t.Logf("3 to %d nodes with %d groups: %v, %d replicas copied, %d needed, at most %d at a time",
		nodes, groups, took, c.placements, needed, c.peakSnapshots)
	c.mustHaveReplicas(all...)
	if c.placements != needed {
		t.Errorf("%d replicas were copied, and %d are on new nodes", c.placements, needed)
	}

	c.sys.config.ReplaceAfter = 30 * time.Second
	dead := uint64(nodes)
	lost := c.replicasOn(dead)
	c.kill(dead)
	c.await(time.Minute, "a repair is queued", func() bool { return c.sys.currentChange() != nil })
	took = c.awaitChanges(time.Minute)
	t.Logf("a dead node with %d replicas: replaced %v after the decision", lost, took)
	for id, m := range c.nodes {
		if id != routing.SystemGroup && (len(m.Voters) != 3 || slices.Contains(m.Voters, dead)) {
			t.Errorf("group %d has the voters %v, and node %d is dead", id, m.Voters, dead)
		}
	}
	if c.peakSnapshots > maxSnapshots || c.peakSnapshotsOfNode > maxSnapshotsPerNode {
		t.Errorf("%d snapshots at a time, %d at one node", c.peakSnapshots, c.peakSnapshotsOfNode)
	}
}

// The bounds are those that the full simulator keeps in TestManyNodesJoin.
func TestModelIsSlowerThanTheSimulator(t *testing.T) {
	for _, size := range []struct {
		nodes, groups int
		atLeast       time.Duration
	}{{6, 6, 9 * time.Second}, {12, 48, 20 * time.Second}} {
		took := newTimedRealm(t, slowDatacenter, size.groups, 3).grow(size.nodes, 0, time.Minute)
		t.Logf("3 to %d nodes with %d groups: %v", size.nodes, size.groups, took)
		if took < size.atLeast {
			t.Errorf("%d nodes: the model takes %v, and the simulator up to %v", size.nodes, took, size.atLeast)
		}
	}
}

// More groups than the controller asks at a time have no quorum. The others still get their replicas back, and the
// change says what it waits for.
func TestManySilentGroupsDoNotBlockTheOthers(t *testing.T) {
	const groups, silent = 3 * maxGroupRequests, 2 * maxGroupRequests
	c := newTimedRealm(t, slowDatacenter, groups, 5)
	for id := range consensus.GroupID(silent) {
		c.silent[id+1] = true
	}
	c.kill(5)
	id := c.request(removeNode("n5"))
	c.await(time.Minute, "the change waits", func() bool {
		return strings.Contains(c.sys.findChange(id).Detail, "does not answer")
	})
	for id, m := range c.nodes {
		if id > silent && (len(m.Voters) != 3 || slices.Contains(m.Voters, 5)) {
			t.Errorf("group %d has the voters %v", id, m.Voters)
		}
	}
	clear(c.silent)
	c.awaitChanges(time.Minute)
	c.mustHaveReplicas(1, 2, 3, 4)
}

// A change of the groups waits for a group without a quorum. A dead node is replaced nevertheless, by the cluster or
// by an operator.
func TestReplicasPassAStalledChangeOfGroups(t *testing.T) {
	for name, replace := range map[string]func(*timedRealm){
		"repair":  func(c *timedRealm) { c.sys.config.ReplaceAfter = 10 * time.Second },
		"removal": func(c *timedRealm) { c.request(removeNode("n5")) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newTimedRealm(t, slowDatacenter, 8, 5)
			stuck := find(c.sys.State.Groups, func(g *shardpb.Group) bool { return !slices.Contains(g.Replicas, 5) }).Group
			c.silent[consensus.GroupID(stuck)] = true
			stalled := c.request(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_GROUP, Group: stuck})
			c.kill(5)
			replace(c)
			c.await(time.Minute, "the node is replaced", func() bool {
				return c.replicasOn(5) == 0 && count(c.sys.State.Changes, IsFinished) == len(c.sys.State.Changes)-1
			})
			if last := c.sys.lastChange(ChangesReplicas); last.Done == 0 || IsFinished(c.sys.findChange(stalled)) {
				t.Errorf("%v", c.sys.State.Changes)
			}
			clear(c.silent)
			c.awaitChanges(time.Minute)
			c.mustOwnTheRing(7)
		})
	}
}

func TestMovesOfDifferentGroupsOverlap(t *testing.T) {
	c := newTimedRealm(t, slowDatacenter, 4, 3)
	c.fill()
	id := c.request(addGroupsChange(4))
	c.awaitChanges(time.Minute)
	c.mustBeWhole(8)
	if change := c.sys.findChange(id); c.peakMoves != 4 || change.Done != change.Total {
		t.Errorf("%d moves at a time, want 4: %v", c.peakMoves, change)
	}
}

func TestLargeMovesTogetherStayWithinTheLimit(t *testing.T) {
	for records, want := range map[uint64]int{MaxMovedRecords / 2: 2, MaxMovedRecords: 1, 5 * MaxMovedRecords: 1} {
		c := newTimedRealm(t, slowDatacenter, 4, 3)
		c.setFormat(lease.Format)
		c.fill()
		c.moveRecords = records
		c.request(addGroupsChange(4))
		c.awaitChanges(time.Minute)
		c.mustBeWhole(8)
		if c.peakMoves != want {
			t.Errorf("%d moves of %d records at a time, want %d", c.peakMoves, records, want)
		}
	}
}

// R1: a group takes part in one move at a time. Before format 6, the whole cluster does (R23).
func TestWhichMovesMayBeOpenTogether(t *testing.T) {
	for _, tt := range []struct {
		format, from, to uint64
		isOpened         bool
	}{
		{6, 3, 4, true}, {5, 3, 4, false}, {6, 1, 3, false}, {6, 2, 3, false}, {6, 3, 1, false}, {6, 3, 2, false},
	} {
		c := newRealm(t, 4, "n1", "n2", "n3")
		c.setFormat(tt.format)
		id := c.request(addGroupsChange(1))
		for _, m := range []*shardpb.Move{{From: 1, To: 2}, {From: tt.from, To: tt.to}} {
			m.Change, m.Ranges = id, c.sys.ring.GroupRanges(consensus.GroupID(m.From))[:1]
			open := &shardpb.SystemCommand_OpenMove{OpenMove: &shardpb.OpenMove{Move: m}}
			c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: open}))
		}
		if isOpened := len(c.sys.State.Moves) == 2; isOpened != tt.isOpened {
			t.Errorf("%+v: the moves are %v", tt, c.sys.State.Moves)
		}
	}
}

func TestSilentGroupDoesNotBlockOtherMoves(t *testing.T) {
	c := newTimedRealm(t, slowDatacenter, 4, 3)
	c.fill()
	c.silent[1] = true
	change := c.request(addGroupsChange(2))
	c.pass(30 * time.Second)
	for _, s := range c.sys.ring.MovesTo(targetRing(c.sys.State, c.sys.findChange(change)), maxRangesPerMove) {
		if s.From != 1 {
			t.Errorf("ranges have not moved from group %d to %d", s.From, s.To)
		}
	}
	clear(c.silent)
	c.awaitChanges(time.Minute)
	c.mustBeWhole(6)
}

func TestChangesCompleteOnASlowNetwork(t *testing.T) {
	l := latencies{roundTrip: 300 * time.Millisecond, fsync: 100 * time.Millisecond, snapshot: 5 * time.Second}
	farther := latencies{roundTrip: time.Second, fsync: 500 * time.Millisecond, snapshot: 5 * time.Second}
	for election, l := range map[time.Duration]latencies{0: l, 5 * time.Second: farther} {
		c := newTimedRealm(t, l, 2, 3)
		c.sys.requests.ElectionTimeout = election
		c.fill()
		c.request(addGroupsChange(2))
		c.awaitChanges(10 * time.Minute)
		c.mustBeWhole(4)
		c.grow(4, 0, 10*time.Minute)
		c.request(removeNode("n2"))
		c.awaitChanges(10 * time.Minute)
		c.mustHaveReplicas(1, 3, 4)
	}
}

func TestDrainSaysWhatCouldNotMove(t *testing.T) {
	for want, nodes := range map[string][]string{
		"it keeps its replicas in 4 of the data groups, because no other node can take them": {"n1", "n2", "n3"},
		"": {"n1", "n2", "n3", "n4"},
	} {
		change := newRealm(t, 4, nodes...).ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: "n1"})
		if change.State != shardpb.ChangeState_CHANGE_DONE || change.Detail != want {
			t.Errorf("%d nodes: %v, want the detail %q", len(nodes), change, want)
		}
	}
}
