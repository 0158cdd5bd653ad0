package systemgroup

import (
	"maps"
	"slices"
	"testing"
	"time"

	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A leadership moves only if that makes the numbers of two nodes more even.
func TestLeadersAreBalanced(t *testing.T) {
	group := func(id, leader uint64, caughtUp ...uint64) ledGroup {
		return ledGroup{&shardpb.Group{Group: id}, &shardpb.Members{Leader: leader, Voters: []uint64{1, 2, 3}, CaughtUp: append(caughtUp, leader)}}
	}
	for name, c := range map[string]struct {
		groups []ledGroup
		want   []leaderTransfer
	}{
		"one more is even": {
			[]ledGroup{group(1, 1, 2, 3), group(2, 1, 2, 3), group(3, 2, 1, 3), group(4, 3, 1, 2)}, nil,
		},
		"two more":                   {[]ledGroup{group(1, 1, 2, 3), group(2, 1, 2, 3), group(3, 2, 1, 3)}, []leaderTransfer{{1, 3}}},
		"the only one to get it":     {[]ledGroup{group(1, 1, 2), group(2, 1, 2), group(3, 1, 2)}, []leaderTransfer{{1, 2}}},
		"the others have not it all": {[]ledGroup{group(1, 1), group(2, 1)}, nil},
	} {
		if got := planTransfers(c.groups, func(leaderTransfer) bool { return true }); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
	isAllowed := func(t leaderTransfer) bool { return t.to != 2 }
	if got := planTransfers([]ledGroup{group(1, 1, 2), group(2, 1, 2)}, isAllowed); got != nil {
		t.Errorf("a drained node gets a leadership: %v", got)
	}
}

// The cluster replaces a node that does not answer. An operator can cancel that, and the cluster
// asks again only when the node has returned and fallen silent once more.
func TestCancelledRepairIsNotRepeated(t *testing.T) {
	c := newRealm(t, 8, "n1", "n2", "n3", "n4", "n5")
	c.sys.config.ReplaceAfter = 10 * time.Second
	repairs := func() (all []*shardpb.Change) {
		for _, change := range c.sys.State.Changes {
			if change.Kind == shardpb.ChangeKind_CHANGE_REPAIR {
				all = append(all, change)
			}
		}
		return all
	}
	before := currentPlacement(c.sys.State)
	c.down = []uint64{5}
	c.runUntil(time.Minute, func() bool { return len(repairs()) == 1 })
	cancel := &shardpb.CancelChange{Change: repairs()[0].Id}
	c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_CancelChange{CancelChange: cancel}}))
	c.run()
	end := c.now + 30*time.Second
	c.runUntil(time.Minute, func() bool { return c.now >= end })
	if all := repairs(); len(all) != 1 || all[0].State != shardpb.ChangeState_CHANGE_CANCELLED || !maps.EqualFunc(before, currentPlacement(c.sys.State), slices.Equal[[]uint64]) {
		t.Fatalf("%v", all)
	}
	c.down = nil
	end = c.now + 2*downAfter
	c.runUntil(time.Minute, func() bool { return c.now >= end })
	c.down = []uint64{5}
	c.runUntil(time.Minute, func() bool { return len(repairs()) == 2 && c.sys.currentChange() == nil })
	for g, on := range currentPlacement(c.sys.State) {
		if slices.Contains(on, 5) {
			t.Errorf("group %d is on %v, and node 5 is down", g, on)
		}
	}
}

// A cancelled change does not wait for a group that does not answer, and can leave it with a replica
// too many. The cluster removes that itself.
func TestSurplusReplicaIsRemoved(t *testing.T) {
	c := newRealm(t, 1, "n1", "n2", "n3", "n4")
	g := c.sys.State.Groups[0]
	for _, n := range c.sys.State.Nodes {
		c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_PlaceReplica{PlaceReplica: &shardpb.PlaceReplica{Group: g.Group, Node: n.Id}}}))
	}
	if on := currentPlacement(c.sys.State)[g.Group]; len(on) != 4 {
		t.Fatalf("the group is on %v: the test exercises nothing", on)
	}
	c.runUntil(time.Minute, func() bool { return len(currentPlacement(c.sys.State)[g.Group]) == 3 && c.sys.currentChange() == nil })
}

// A dead voter of the system group is removed, and then added as a learner. In between it is no member, and still
// dead: one repair replaces it, however long that takes, and also if a new controller takes over.
func TestDeadVoterIsReplacedByOneRepair(t *testing.T) {
	for _, isControllerReplaced := range []bool{false, true} {
		for fsync := 10 * time.Millisecond; fsync <= 200*time.Millisecond; fsync += 10 * time.Millisecond {
			c := newTimedRealm(t, latencies{roundTrip: 10 * time.Millisecond, fsync: fsync, snapshot: time.Second}, 4, 4)
			c.sys.config.ReplaceAfter = 10 * time.Second
			const dead = 2
			c.kill(dead)
			c.await(time.Minute, "the node loses its vote", func() bool {
				return !slices.Contains(c.nodes[routing.SystemGroup].Voters, dead)
			})
			if isControllerReplaced {
				c.replaceController()
			}
			c.pass(time.Minute)
			if repairs := count(c.sys.State.Changes, isRepairOf(dead)); repairs != 1 || c.replicasOn(dead) != 0 {
				t.Errorf("fsync %v, new controller %v: %d repairs, and %d replicas are left",
					fsync, isControllerReplaced, repairs, c.replicasOn(dead))
			}
		}
	}
}

// An operator cancels a repair when the dead voter has left the system group, and is no learner yet. If it stayed
// outside, it would get no topology when it returns, and the controller would never notice its return.
func TestCancelledRepairLeavesTheNodeInTheSystemGroup(t *testing.T) {
	c := newTimedRealm(t, slowDatacenter, 4, 4)
	c.sys.config.ReplaceAfter = 10 * time.Second
	const dead = 2
	before := currentPlacement(c.sys.State)
	c.kill(dead)
	c.await(time.Minute, "the node loses its vote", func() bool {
		return !slices.Contains(c.nodes[routing.SystemGroup].Voters, dead)
	})
	c.cancelCurrentChange()
	c.pass(time.Minute)
	if m := c.nodes[routing.SystemGroup]; !slices.Contains(m.Learners, dead) {
		t.Errorf("the system group is %v", m)
	}
	if c.sys.currentChange() != nil || !maps.EqualFunc(before, currentPlacement(c.sys.State), slices.Equal[[]uint64]) {
		t.Errorf("the repair was not cancelled: %v", c.sys.State.Changes)
	}
}

func isRepairOf(node uint64) func(*shardpb.Change) bool {
	return func(c *shardpb.Change) bool { return c.Kind == shardpb.ChangeKind_CHANGE_REPAIR && c.Node == node }
}
