package systemgroup

import (
	"slices"
	"testing"
	"time"

	"lockd/sharding/shardpb"
)

// A node whose forced removal is queued may be the only one that can take over the replicas of an
// earlier removal. If it got none, each of the two removals would wait for the other.
func TestNodeTakesOverReplicasBeforeItsForcedRemoval(t *testing.T) {
	c := newRealm(t, 3, "n1", "n2", "n3")
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_REPLICAS, Number: 1})
	i := slices.IndexFunc(c.sys.State.Groups, func(g *shardpb.Group) bool {
		return slices.Equal(g.Replicas, []uint64{2})
	})
	if i < 0 {
		t.Fatalf("n2 has no group to itself, so the test exercises nothing: %v", currentPlacement(c.sys.State))
	}
	group := c.sys.State.Groups[i].Group
	c.down = []uint64{3}
	noticedAt := c.now + 2*downAfter
	c.runUntil(time.Minute, func() bool { return c.now >= noticedAt })

	queueRemoval := func(name string) uint64 {
		change := &shardpb.Change{
			Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Name: name, Force: true, Nonce: []byte(name),
		}
		queue := &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: change}}
		a := c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: queue})).(*shardpb.SystemApplied)
		if a.Refused != "" {
			t.Fatalf("the removal of %s is refused: %s", name, a.Refused)
		}
		return a.Change
	}
	first, second := queueRemoval("n2"), queueRemoval("n1")
	c.runUntil(time.Minute, func() bool { return c.sys.findChange(first).State == shardpb.ChangeState_CHANGE_DONE })
	if on := currentPlacement(c.sys.State)[group]; !slices.Equal(on, []uint64{1}) {
		t.Errorf("group %d is on %v, want node 1", group, on)
	}

	c.down = nil
	c.run()
	if change := c.sys.findChange(second); change.State != shardpb.ChangeState_CHANGE_DONE {
		t.Errorf("the second removal: %v", change)
	}
}
