package systemgroup

import (
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/consensus/links"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// idle lets the controller work for some time.
func (c *realm) idle(d time.Duration) {
	c.t.Helper()
	end := c.now + d
	c.runUntil(d+time.Minute, func() bool { return c.now >= end })
}

// votesOf counts the groups in which a node votes.
func (c *realm) votesOf(node uint64) (votes int) {
	for _, m := range c.nodes {
		if slices.Contains(m.Voters, node) {
			votes++
		}
	}
	return votes
}

// A script stops the next old machine when the join has ended, so the previous one must have lost its votes by then.
func TestJoinWaitsForAMemberInDoubt(t *testing.T) {
	const stopped = 3
	for name, stop := range map[string]func(c *realm){
		"it has not acknowledged the join": func(c *realm) { c.mute = []uint64{stopped} },
		"it has lost its link": func(c *realm) {
			c.sys.requests.Links.Observe(links.Observation{Self: 1, View: links.View{2: 2, 4: 2}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newRealm(t, 8, "n1", "n2", "n3")
			stop(c)
			joined := c.join("n4")
			c.idle(3 * time.Second)
			change := c.topologies.Current().PendingChange(shardpb.ChangeKind_CHANGE_ADD_NODE, joined)
			if !strings.Contains(change.GetDetail(), "n3") {
				t.Fatalf("the join does not wait for n3: %v", c.sys.State.Changes)
			}
			c.down = []uint64{stopped}
			c.leadAllGroupsBy(1)
			c.run()
			if votes := c.votesOf(stopped); votes > 0 || len(c.topologies.Current().PendingChanges) > 0 {
				t.Errorf("the stopped node has %d votes after %v", votes, c.sys.State.Changes)
			}
		})
	}
}

func TestUnreachableNodeStaysJoiningAndBlocksNothing(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3")
	c.down = []uint64{4}
	c.join("n4")
	c.run()
	c.mustStayJoining(4)
	if added := c.ask(addGroupsChange(1)); added.State != shardpb.ChangeState_CHANGE_DONE {
		t.Fatalf("another change: %v", added)
	}
	c.sys.StopLeading()
	c.sys.StartLeading(c.now, c.sys.term+1)
	c.mustStayJoining(4)

	c.down = nil
	c.runUntil(time.Minute, func() bool { return !c.topologies.Current().IsJoining(4) })
	if replicas := c.sys.countDataReplicas(4); replicas != 3 {
		t.Errorf("the node has joined with %d of 15 replicas", replicas)
	}
}

func TestCancelledJoinContinuesAfterTheNextChange(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3")
	c.late = []uint64{4}
	c.join("n4")
	c.idle(3 * time.Second)
	c.cancel(c.sys.currentChange().Id)
	c.run()
	c.late = nil
	c.mustStayJoining(4)
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_WEIGHT, Name: "n1", Number: 1})
	c.runUntil(time.Minute, func() bool { return !c.topologies.Current().IsJoining(4) })
}

func TestOldFormatCountsAFailedJoinAsComplete(t *testing.T) {
	for format, wantsShare := range map[uint64]bool{uint64(oldSingleJoin): false, uint64(oldSingleJoin) + 1: true} {
		c := newRealm(t, 1, "n1", "n2", "n3")
		joined := c.join("n4")
		c.setFormat(format)
		end := &shardpb.SetChangeState{Change: c.sys.currentChange().Id, State: shardpb.ChangeState_CHANGE_FAILED}
		c.entry(shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_SetChangeState{SetChangeState: end}}))
		if n := c.sys.findNode(joined); n.AwaitsShare != wantsShare || c.sys.currentChange() != nil {
			t.Errorf("format %d has the node %v after %v", format, n, c.sys.State.Changes)
		}
	}
}

// A voter that is dead or drained is better than none, while the node that is to replace it is down.
func TestLearnerThatStopsCostsNoVoters(t *testing.T) {
	for name, depart := range map[string]func(c *realm){
		"dead":    func(c *realm) { c.down = []uint64{3}; c.leadAllGroupsBy(1); c.idle(2 * downAfter) },
		"drained": func(c *realm) { c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: "n3"}) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newRealm(t, 3, "n1", "n2", "n3")
			depart(c)
			c.late = []uint64{4}
			c.join("n4")
			c.runKeepingVoters(3, 3*time.Second)
			c.down, c.late = append(c.down, 4), nil
			c.runKeepingVoters(3, time.Minute)
			c.mustStayJoining(4)
		})
	}
}

// The placement cannot tell a dead voter from a dead learner, and prefers the lower id.
func TestRepairEndsIfItsLearnerDiesToo(t *testing.T) {
	c := newRealm(t, 1, "n1", "n2", "n3", "n4", "n5")
	c.sys.config.ReplaceAfter = time.Minute
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: "n2"})
	c.ask(removeNode("n5"))
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_UNDRAIN_NODE, Name: "n2"})
	c.down, c.late = []uint64{4}, []uint64{2}
	c.leadAllGroupsBy(1)
	c.runUntil(2*time.Minute, func() bool { return slices.Equal(c.nodes[1].Learners, []uint64{2}) })
	c.down, c.late = []uint64{2, 4}, nil
	c.runKeepingVoters(3, 2*time.Minute)

	before := c.sys.State.Index
	if c.idle(time.Minute); c.sys.State.Index != before {
		t.Errorf("repairs continue, with %d entries in a minute", c.sys.State.Index-before)
	}
	c.down = []uint64{4}
	c.runUntil(time.Minute, func() bool { return slices.Contains(c.nodes[1].Voters, 2) })
}

// Every node has a replica, so none can move, and the dead node has no vote in the system group to lose.
func TestLearnerTakesTheVoteOfADeadNode(t *testing.T) {
	c := newRealm(t, 3, "n1", "n2", "n3", "n4")
	c.sys.config.ReplaceAfter = time.Minute
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_SET_REPLICAS, Number: 4})
	c.down = []uint64{4}
	c.leadAllGroupsBy(1)
	if c.idle(time.Minute / 2); c.votesOf(4) == 0 {
		t.Fatal("the node has no vote before ReplaceAfter")
	}
	if c.runKeepingVoters(3, time.Minute); c.votesOf(4) > 0 {
		t.Errorf("the dead node still has %d votes", c.votesOf(4))
	}
}

// leadAllGroupsBy stands for the elections in the groups whose leader is down. Each gets node, or its first other voter
// that is up.
func (c *realm) leadAllGroupsBy(node uint64) {
	for _, m := range c.nodes {
		if !c.isDown(m.Leader) {
			continue
		}
		if i := slices.IndexFunc(m.Voters, func(n uint64) bool { return !c.isDown(n) }); i >= 0 {
			m.Leader = m.Voters[i]
		}
		if slices.Contains(m.Voters, node) {
			m.Leader = node
		}
	}
}

func TestRemovalEndsWithTheRealTolerance(t *testing.T) {
	for _, tt := range []struct {
		nodes []string
		down  []uint64
		want  string
	}{
		{[]string{"n1", "n2", "n3", "n4"}, nil, "the cluster tolerates the failure of one node now"},
		{[]string{"n1", "n2", "n3", "n4"}, []uint64{4}, "the cluster tolerates no failure of a node now"},
		{[]string{"n1", "n2", "n3", "n4", "n5"}, []uint64{5}, "the cluster tolerates the failure of one node now"},
	} {
		c := newRealm(t, 4, tt.nodes...)
		c.down = tt.down
		c.leadAllGroupsBy(1)
		c.idle(2 * downAfter)
		if got := c.ask(removeNode("n3")).Detail; got != tt.want {
			t.Errorf("%v with %v down: %q, want %q", tt.nodes, tt.down, got, tt.want)
		}
	}
}

func TestRemovalDoesNotWaitForADeadNodeToStop(t *testing.T) {
	c := newRealmWithN3Down(t)
	began := c.now
	if c.ask(removeNode("n3")); c.now-began >= retireTimeout {
		t.Errorf("the removal took %v of simulated time", c.now-began)
	}
}

func TestRemovalClaimsNoToleranceBesideASilentGroup(t *testing.T) {
	c := newRealm(t, 4, "n1", "n2", "n3", "n4", "n5")
	c.ask(&shardpb.Change{Kind: shardpb.ChangeKind_CHANGE_DRAIN_NODE, Name: "n5"})
	c.fails = func(group consensus.GroupID, _ routing.ReplicaRequest) (fails, done bool) { return group == 2, false }
	if got := c.ask(removeNode("n5")).Detail; !strings.Contains(got, "group 2 does not respond") {
		t.Errorf("got %q", got)
	}
}
