package systemgroup

import (
	"maps"
	"slices"
	"testing"
	"time"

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
