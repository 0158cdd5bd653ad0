package systemgroup

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Changes while a node is down, or has not joined completely. The simulator found these cases.

func removeNode(name string) *shardpb.Change {
	return &shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Name: name, Force: true}
}

// request queues a change, but does not run the cluster controller.
func (c *realm) request(change *shardpb.Change) (id uint64) {
	c.t.Helper()
	change.Nonce = fmt.Append(nil, c.index)
	a := c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: change}}})).(*shardpb.SystemApplied)
	if a.Refused != "" {
		c.t.Fatalf("refused: %s", a.Refused)
	}
	return a.Change
}

func (c *realm) join(name string) (node uint64) {
	add := &shardpb.AddNode{Node: &shardpb.Node{Name: name, Nonce: []byte(name), Format: lease.Format}}
	return c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_AddNode{AddNode: add}})).(*shardpb.SystemApplied).Node
}

// A node that is told to stop does so at once. If it still had a vote in the system group, that
// group could lose its quorum when another node is down, or when only one other node is left.
func TestNodeThatStopsHasNoVote(t *testing.T) {
	for _, nodes := range [][]string{{"n1", "n2"}, {"n1", "n2", "n3", "n4"}} {
		c := newRealm(t, 2, nodes...)
		told := false
		c.each = func() {
			if n := c.sys.findNode(2); n != nil && n.Retired && !told {
				told = true
				if m := c.nodes[routing.SystemGroup]; slices.Contains(m.Voters, 2) || !slices.Contains(m.Learners, 2) {
					t.Errorf("%d nodes: node 2 is told to stop, and the system group has %v", len(nodes), m)
				}
			}
		}
		if change := c.ask(removeNode("n2")); change.State != shardpb.ChangeState_CHANGE_DONE || !told {
			t.Errorf("told %v: %v", told, change)
		}
		if m := c.nodes[routing.SystemGroup]; len(m.Voters) != len(nodes)-1 || len(m.Learners) != 0 {
			t.Errorf("in the end the system group has %v", m)
		}
	}
}

// A node that has joined starts replicas only after it has received the system group's log.
// A change that placed a replica there earlier would wait for it, and the node's own change
// waits for that change.
func TestNoReplicaIsPlacedOnADisconnectedNode(t *testing.T) {
	c := newRealm(t, 1, "n1", "n2", "n3")
	id := c.request(addGroupsChange(3))
	n4, n5 := c.join("n4"), c.join("n5")
	c.each = func() {
		if c.sys.findChange(id).State == shardpb.ChangeState_CHANGE_DONE {
			return
		}
		for _, g := range c.sys.State.Groups {
			if slices.Contains(g.Replicas, n4) || slices.Contains(g.Replicas, n5) {
				t.Fatalf("group %d is on %v", g.Group, g.Replicas)
			}
		}
	}
	c.run()
	c.mustHaveReplicas(1, 2, 3, n4, n5)
}

// The removal of a dead node is cancelled, and then requested again. Neither the
// cancellation nor the second removal may wait forever for the dead node.
func TestDeadNodeIsRemovedAfterACancelledRemoval(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3", "n4")
	c.down = []uint64{4}
	first := c.request(removeNode("n4"))
	c.each = func() {
		if c.sys.findChange(first).Done > 1 && !c.sys.findChange(first).Cancelled {
			c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_CancelChange{CancelChange: &shardpb.CancelChange{Change: first}}}))
		}
	}
	c.run()
	if second := c.ask(removeNode("n4")); c.sys.findChange(first).State != shardpb.ChangeState_CHANGE_CANCELLED || second.State != shardpb.ChangeState_CHANGE_DONE {
		t.Errorf("%v", c.sys.State.Changes)
	}
	c.mustHaveReplicas(1, 2, 3)
}

// A drained node dies, and a change to undrain it waits for its replicas. A removal of the
// node must end that wait.
func TestRemovalOvertakesChangesThatNeedTheNode(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3", "n4")
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: "n4"})
	c.down = []uint64{4}
	undrain, remove := c.request(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_UNDRAIN_NODE, Name: "n4"}), uint64(0)
	tries := 0
	c.each = func() {
		if tries++; tries == 30 {
			remove = c.request(removeNode("n4"))
		}
	}
	c.run()
	if tries < 30 || c.sys.findChange(undrain).State != shardpb.ChangeState_CHANGE_DONE || c.sys.findChange(remove).State != shardpb.ChangeState_CHANGE_DONE {
		t.Errorf("after %d steps: %v", tries, c.sys.State.Changes)
	}
	c.mustHaveReplicas(1, 2, 3)
}

// A node whose removal is queued may be dead, though the leader has not noticed that yet. An earlier
// change must not place replicas there, and wait for them.
func TestNoReplicaIsPlacedOnANodeWhoseRemovalIsQueued(t *testing.T) {
	c := newRealm(t, 1, "n1", "n2", "n3", "n4")
	before := currentPlacement(c.sys.State)
	c.request(addGroupsChange(3))
	c.request(removeNode("n4"))
	c.each = func() {
		for _, g := range c.sys.State.Groups {
			if slices.Contains(g.Replicas, 4) && !slices.Contains(before[g.Group], 4) {
				t.Fatalf("group %d is on %v", g.Group, g.Replicas)
			}
		}
	}
	c.run()
	c.mustHaveReplicas(1, 2, 3)
}

// A queued removal can still be refused. Until it runs, no group may lose a replica because of it.
func TestQueuedRemovalsTakeNoReplicas(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3", "n4")
	c.request(addGroupsChange(1))
	var removals []*shardpb.Change
	for _, name := range []string{"n3", "n4"} {
		removal := removeNode(name)
		removal.Force = false
		removals = append(removals, c.sys.findChange(c.request(removal)))
	}
	c.each = func() {
		for id, m := range c.nodes {
			if len(m.Voters) < 3 {
				t.Fatalf("group %d is on %v", id, m.Voters)
			}
		}
	}
	c.run()
	if first, second := c.sys.findChange(removals[0].Id), c.sys.findChange(removals[1].Id); first.State != shardpb.ChangeState_CHANGE_DONE || second.State != shardpb.ChangeState_CHANGE_FAILED {
		t.Errorf("%v\n%v", first, second)
	}
	c.mustHaveReplicas(1, 2, 4)
}

// A group without a quorum must not keep the other groups from replacing a lost replica.
func TestSilentGroupDoesNotHoldUpTheOthers(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3", "n4")
	c.down = []uint64{4}
	asked := 0
	silent := consensus.GroupID(c.sys.State.Groups[slices.IndexFunc(c.sys.State.Groups, func(g *shardpb.Group) bool { return slices.Contains(g.Replicas, 4) })].Group)
	c.fails = func(id consensus.GroupID, _ routing.ReplicaRequest) (fails, done bool) {
		if id == silent {
			asked++
		}
		return id == silent && asked < 20, false
	}
	healed := false
	c.each = func() {
		if asked != 19 || healed {
			return
		}
		healed = true
		for id, m := range c.nodes {
			if id != silent && id != routing.SystemGroup && (len(m.Voters) != 3 || slices.Contains(m.Voters, 4)) {
				t.Errorf("group %d is on %v", id, m.Voters)
			}
		}
	}
	if change := c.ask(removeNode("n4")); change.State != shardpb.ChangeState_CHANGE_DONE || !healed {
		t.Errorf("healed %v: %v", healed, change)
	}
	c.mustHaveReplicas(1, 2, 3)
}

// A replica that is up does not go while another one of its group lacks much of the log, and may be
// dead.
func TestUpToDateReplicaStaysWhileAnotherIsLate(t *testing.T) {
	c := newRealm(t, 12, "n1", "n2", "n3", "n4")
	before := currentPlacement(c.sys.State)
	c.late = []uint64{4}
	c.join("n5")
	steps, kept := 0, 0
	c.each = func() {
		if steps++; steps == 400 {
			for g, on := range before {
				if m := c.nodes[consensus.GroupID(g)]; slices.Contains(on, 4) && slices.Contains(m.Voters, 4) {
					if kept++; !slices.Equal(slices.Sorted(slices.Values(m.Voters)), on) {
						t.Errorf("group %d: the voters were %v, and are %v", g, on, m.Voters)
					}
				}
			}
			c.late = nil
		}
	}
	c.run()
	if kept == 0 {
		t.Errorf("after %d steps, no group was examined", steps)
	}
	c.mustHaveReplicas(1, 2, 3, 4, 5)
}

// A group that is created while nodes are down gets them as voters too, if it would have fewer than
// three without them. With one voter, the group would end with its node.
func TestNewGroupsHaveThreeVotersWhileNodesAreDown(t *testing.T) {
	for _, tt := range []struct {
		name   string
		down   []uint64
		silent time.Duration
	}{
		{"one for a moment", []uint64{2}, time.Nanosecond},
		{"one for long", []uint64{2}, 2 * downAfter},
		{"both others for a moment", []uint64{2, 3}, time.Nanosecond}, // the leader has heard one of them since
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newRealm(t, 1, "n1", "n2", "n3")
			c.run()
			c.runUntil(time.Minute, func() bool { return c.sys.controller.liveness.isKnown })
			c.down = tt.down
			c.runUntil(time.Minute, func() bool { return c.sys.controller.liveness.silence(c.now, 2) >= tt.silent })
			id := c.request(addGroupsChange(1))
			c.runUntil(time.Minute, func() bool { return len(c.sys.findChange(id).Groups) > 0 })
			if g := c.sys.findGroup(c.sys.findChange(id).Groups[0]); !slices.Equal(g.Founders, []uint64{1, 2, 3}) {
				t.Errorf("the new group begins on %v", g.Founders)
			}
		})
	}
}
