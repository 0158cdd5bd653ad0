package systemgroup

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/sharding/routing"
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

// The leader is removed while one other node is drained, and the removal of the third is queued. Only one of
// the two keeps a vote. The removal must finish whichever that is, and also if the third node is dead.
func TestLeaderIsRemovedBesideADrainedNodeAndAQueuedRemoval(t *testing.T) {
	for _, tc := range []struct {
		replicas           uint32
		isForced, isDead   bool
		after              time.Duration // from the death to the removals
		wantedSystemLeader string
	}{
		{replicas: 3, isForced: true, wantedSystemLeader: "queued"},
		{replicas: 1, isForced: true, wantedSystemLeader: "queued"},
		{replicas: 1, wantedSystemLeader: "queued"},
		{replicas: 3, isForced: true, isDead: true, wantedSystemLeader: "drained"},
		{replicas: 3, isForced: true, isDead: true, after: 2 * downAfter, wantedSystemLeader: "drained"},
		{replicas: 1, isDead: true, wantedSystemLeader: "drained"},
	} {
		for _, nodes := range []map[string]uint64{{"drained": 2, "queued": 3}, {"drained": 3, "queued": 2}} {
			t.Run(fmt.Sprintf("%+v %v", tc, nodes), func(t *testing.T) {
				c := newRealm(t, 6, "n1", "n2", "n3")
				c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_REPLICAS, Number: tc.replicas})
				drained := fmt.Sprint("n", nodes["drained"])
				c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: drained})
				for _, m := range c.nodes {
					if slices.Contains(m.Voters, 1) {
						m.Leader = 1
					}
				}
				if tc.isDead {
					c.down = []uint64{nodes["queued"]}
				}
				requestAt := c.now + tc.after
				c.runUntil(time.Minute, func() bool { return c.now >= requestAt })
				first := c.request(removeNode("n1"))
				second := removeNode(fmt.Sprint("n", nodes["queued"]))
				second.Force = tc.isForced
				c.request(second)

				c.runUntil(time.Minute, func() bool { return IsFinished(c.sys.findChange(first)) })
				if change := c.sys.findChange(first); change.State != shardpb.ChangeState_CHANGE_DONE {
					t.Errorf("the removal of n1: %v", change)
				}
				if m := c.nodes[routing.SystemGroup]; m.Leader != nodes[tc.wantedSystemLeader] {
					t.Errorf("the system group is %v, want the %s node as its leader", m, tc.wantedSystemLeader)
				}
			})
		}
	}
}
