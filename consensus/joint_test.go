package consensus

import (
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

// jointCase is a change of several members, and the members after it.
type jointCase struct {
	voters   int // of the group before the change; node 1 leads it
	learners []NodeID
	change   MemberChange
	want     []NodeID // voters after the change
}

var jointCases = map[string]jointCase{
	"one voter becomes three": {1, []NodeID{2, 3}, promote(2, 3), []NodeID{1, 2, 3}},
	"a voter is replaced":     {3, []NodeID{4}, MemberChange{Promote: []NodeID{4}, Remove: []NodeID{3}}, []NodeID{1, 2, 4}},
	"three voters become one": {3, nil, remove(2, 3), []NodeID{1}},
	"a voter learns instead":  {3, []NodeID{4}, MemberChange{Promote: []NodeID{4}, AddLearners: []ReplicaID{3}}, []NodeID{1, 2, 4}},
}

// begin makes the group of c, in which the learners have caught up, and asks for the change.
func (c jointCase) begin(t *testing.T) (*testNet, *changed) {
	t.Helper()
	n := newTestNet(t, c.voters)
	n.elect(1)
	n.mustPropose(1, "before")
	for _, id := range c.learners {
		n.join(id)
	}
	if len(c.learners) > 0 {
		n.mustChange(1, addLearner(c.learners...))
	}
	n.settle(n.caughtUp(1, n.order...), "all have all")
	n.tick()
	n.deliver()
	return n, n.change(1, c.change)
}

// R21: members that change together do so in one step. After it, the old ones do not count.
func TestR21MembersChangeTogether(t *testing.T) {
	for name, c := range jointCases {
		t.Run(name, func(t *testing.T) {
			n, change := c.begin(t)
			n.change(1, addLearner(9)).want(t, "another change meanwhile", ErrChangeUnderWay)
			n.settle(func() bool { return change.done }, "the change")
			if change.err != nil || !slices.Equal(change.m.Voters, c.want) {
				t.Fatalf("%+v, want the voters %v", *change, c.want)
			}
			if st := n.nodes[1].r.Status(); !slices.Equal(st.Voters, c.want) || st.IsChangingMembers {
				t.Errorf("%+v", st)
			}
			var gone []NodeID
			for _, id := range n.order {
				if !slices.Contains(c.want, id) {
					gone = append(gone, id)
				}
			}
			n.drop = isolate(gone...)
			n.mustPropose(1, "without the old members")
		})
	}
}

// A change of learners or of one voter can be read by programs that know no joint
// configurations.
func TestChangeOfOneMemberNeedsNoJointConfiguration(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.change(1, addLearner(4))
	n.change(1, MemberChange{AddLearners: []ReplicaID{4}, Remove: []NodeID{9}}) // node 9 is no member
	n.settle(n.caughtUp(1, 2, 3), "all have the change")
	n.mustChange(1, remove(3))
	for i := n.nodes[1].r.log.firstIndex; i <= n.nodes[1].r.log.lastIndex; i++ {
		e, err := n.nodes[1].r.log.Entries(i, i+1, 1)
		n.must(err)
		if e[0].Type == raftpb.EntryConfChangeV2 {
			t.Errorf("entry %d is a joint change", i)
		}
	}
}

// The steps of a change are the messages that follow it. deliverSteps delivers them one by
// one, at most count of them, and returns how many there were.
func (n *testNet) deliverSteps(count int) (steps int) {
	for steps < count {
		i := slices.IndexFunc(n.order, func(id NodeID) bool { return len(n.nodes[id].sent) > 0 })
		if i < 0 {
			return steps
		}
		node := n.nodes[n.order[i]]
		m := node.sent[0]
		node.sent = node.sent[1:]
		n.pass(node, m)
		steps++
	}
	return steps
}

// eachStep calls f for each case, each step of its change, and each node.
func eachStep(t *testing.T, f func(t *testing.T, c jointCase, n *testNet, change *changed, node NodeID)) {
	for name, c := range jointCases {
		for _, node := range slices.Concat([]NodeID{1, 2, 3}[:c.voters], c.learners) {
			steps := 0
			for ; ; steps++ {
				n, change := c.begin(t)
				if n.deliverSteps(steps) < steps {
					break
				}
				t.Run(fmt.Sprintf("%s, node %d, step %d", name, node, steps), func(t *testing.T) {
					n.t = t
					f(t, c, n, change, node)
				})
			}
			if steps < 4 {
				t.Fatalf("%s: %d steps: the test did not reach its intended case", name, steps)
			}
		}
	}
}

// leader returns the node that leads in the latest term and is not in down, or 0.
func (n *testNet) leader(down ...NodeID) (leader NodeID) {
	var term uint64
	for id, node := range n.nodes {
		if node.sm.leads > term && !slices.Contains(down, id) {
			leader, term = id, node.sm.leads
		}
	}
	return leader
}

// A node crashes and restarts at any step of a change. The change ends, with the new members
// or the old ones, and the group goes on.
func TestCrashAtEachStepOfAJointChange(t *testing.T) {
	eachStep(t, func(t *testing.T, c jointCase, n *testNet, change *changed, id NodeID) {
		node := n.nodes[id]
		node.store = node.store.Crash(0)
		n.start(node)
		n.finishChange(t, c, change)
	})
}

// finishChange waits until a leader serves and no change is under way, and checks the members.
func (n *testNet) finishChange(t *testing.T, c jointCase, change *changed, down ...NodeID) {
	t.Helper()
	var leader NodeID
	n.settle(func() bool {
		leader = n.leader(down...)
		return leader != 0 && !n.nodes[leader].r.Status().IsChangingMembers && n.nodes[leader].r.Status().IsLeading
	}, "a node leads, and the change has ended")
	n.mustPropose(leader, "after")
	old := []NodeID{1, 2, 3}[:c.voters]
	got := n.nodes[leader].r.Status().Voters
	if !slices.Equal(got, c.want) && (!slices.Equal(got, old) || change.done && change.err == nil) {
		t.Errorf("the voters are %v after %+v", got, *change)
	}
}

// A node dies for good at any step of a change. The group goes on if a majority of the
// members before the change is up, and after the change if a majority of the new ones is (R21).
func TestDeathAtEachStepOfAJointChange(t *testing.T) {
	eachStep(t, func(t *testing.T, c jointCase, n *testNet, change *changed, id NodeID) {
		members := c.want
		if !change.done {
			members = []NodeID{1, 2, 3}[:c.voters]
		}
		if len(members) == 1 && members[0] == id || !change.done && len(c.want) == 1 && c.want[0] == id {
			return // the group has no majority, or it is to be left to the dead node
		}
		n.drop = isolate(id)
		n.finishChange(t, c, change, id)
	})
}

// A leader that loses its term during a change responds once, also if it leads again later.
func TestAbandonedChangeGetsOneResponse(t *testing.T) {
	c := jointCases["a voter is replaced"]
	n, change := c.begin(t)
	for !n.nodes[1].r.isJoint() {
		if n.deliverSteps(1) == 0 {
			t.Fatal("the leader never has the joint configuration")
		}
	}
	n.drop = isolate(1)
	n.settle(func() bool { return change.done }, "node 1 steps down")
	change.want(t, "the abandoned change", ErrOutcomeUnknown)
	n.finishChange(t, c, change, 1)

	n.drop = nil
	n.settle(n.caughtUp(n.leader(1), 1), "node 1 catches up")
	n.elect(1)
	n.finishChange(t, c, change) // a second response would panic
}

// The leader of a joint configuration may be a voter that leaves the group, because it can be
// the only one with the whole log. It makes way when it has left.
func TestVoterThatLeavesMayLeadTheJointConfiguration(t *testing.T) {
	n, _ := jointCases["a voter is replaced"].begin(t)
	leaves := func(e raftpb.Entry) bool { return e.Type == raftpb.EntryConfChangeV2 && len(e.Data) == 0 }
	n.drop = func(m raftpb.Message) bool { return m.To != 3 && slices.ContainsFunc(m.Entries, leaves) }
	n.deliver()
	if three, two := n.nodes[3].r, n.nodes[2].r; !three.isJoint() || three.log.lastIndex == two.log.lastIndex {
		t.Fatalf("nodes 2 and 3 have the log up to %d and %d: the test did not reach its intended case", two.log.lastIndex, three.log.lastIndex)
	}
	n.drop = isolate(1)
	n.settle(func() bool {
		l := n.leader(1)
		return l != 0 && l != 3 && !n.nodes[l].r.Status().IsChangingMembers
	}, "another node leads the new members")
	if n.nodes[3].r.leadership.givenUpTerm == 0 {
		t.Error("node 3 never led: the test did not reach its intended case")
	}
}

// Nodes 1 and 4 are a majority of the new voters, but nodes 2 and 3 are one of the old voters. So responses from node 4
// alone must not make the leader's stale reads look fresh.
func TestContactOfAJointLeaderNeedsBothMajorities(t *testing.T) {
	n, _ := jointCases["a voter is replaced"].begin(t)
	leader := n.nodes[1].r
	for !leader.isJoint() {
		if n.deliverSteps(1) == 0 {
			t.Fatal("the leader never has the joint configuration")
		}
	}
	n.drop = isolate(2, 3)
	cutAt := n.now
	for range 3 {
		n.tick(1)
		n.deliver()
	}
	if !leader.isJoint() || leader.contacts.lastResponseAt[4] <= cutAt {
		t.Fatal("node 4 has not responded to a joint leader: the test did not reach its intended case")
	}
	if got := leader.LastContact(); got != cutAt {
		t.Errorf("the last contact was at %v, want %v", got, cutAt)
	}
}

// A learner gets a snapshot with a joint configuration. The learner and the leader restart with
// it, and the change still ends.
func TestSnapshotOfAJointConfiguration(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.join(4)
	n.mustChange(1, addLearner(4, 5)) // node 5 does not run yet
	n.settle(n.caughtUp(1, 2, 3, 4), "all have all")
	c := jointCases["a voter is replaced"]
	change := n.change(1, c.change)
	for !n.nodes[1].r.isJoint() {
		if n.deliverSteps(1) == 0 {
			t.Fatal("the leader never has the joint configuration")
		}
	}
	n.drop = isolate(2, 3, 4) // the leader cannot leave the joint configuration
	five := n.join(5)
	n.settle(func() bool { return five.r.isJoint() }, "node 5 has the joint configuration")
	if got := five.r.log.snapshot.ConfState; len(got.VotersOutgoing) != 3 {
		t.Fatalf("the snapshot has %+v: the test did not reach its intended case", got)
	}
	for _, id := range []NodeID{1, 5} {
		node := n.nodes[id]
		node.store = node.store.Crash(0)
		n.start(node)
		if !node.r.isJoint() {
			t.Errorf("node %d has forgotten the joint configuration", id)
		}
	}
	n.drop = nil
	n.finishChange(t, c, change)
	n.settle(n.caughtUp(n.leader(), 1, 2, 4, 5), "all have all again")
}

// All nodes crash when only a leaving voter has stored that the change is committed, and has an entry that the leader
// had not written yet. It can neither campaign nor vote for the former leader, which still needs its vote.
// Covers a departure from raft's contract (R2): pre-votes name the last applied entry.
func TestR21FormerVotersReportTheCommitOfTheirRemoval(t *testing.T) {
	for name, change := range map[string]MemberChange{
		"removed": remove(2, 3), "demoted": {AddLearners: []ReplicaID{2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			n, _ := jointCase{voters: 3, change: change}.begin(t)
			leader := n.nodes[1]
			for !leader.r.isJoint() {
				n.deliverSteps(1)
			}
			leader.slow = true // its log ends with the entry that leaves the joint configuration
			n.drop = isolate(3)
			n.propose(1, "only on the leaving voter")
			n.settle(func() bool { return !n.nodes[2].r.isVoter() }, "node 2 has left")
			leader.slow = false
			for _, node := range n.nodes {
				node.store = node.store.Crash(0)
				n.start(node)
				n.turn(node.id, nil)
			}
			if !leader.r.isJoint() || leader.r.log.lastIndex >= n.nodes[2].r.log.lastIndex {
				t.Fatal("the test did not reach its intended case")
			}
			n.settle(func() bool { return leader.r.Status().IsLeading }, "the remaining voter leads")
			n.mustPropose(1, "after")
		})
	}
}

// The leader dies when a promoted learner has the longest log, but does not know that its promotion is committed.
// Covers a departure from raft's contract (R2): pre-votes name the last applied entry.
func TestR21PromotedLearnerWithTheLongestLog(t *testing.T) {
	n, _ := jointCase{voters: 2, learners: []NodeID{3}, change: promote(3)}.begin(t)
	change := n.nodes[1].r.log.lastIndex
	n.propose(1, "only on the learner")
	n.drop = func(m raftpb.Message) bool {
		hasLater := len(m.Entries) > 0 && m.Entries[len(m.Entries)-1].Index > change
		return m.To == 3 && m.Commit >= change || m.To == 2 && hasLater
	}
	voter, learner := n.nodes[2].r, n.nodes[3].r
	n.settle(func() bool { return voter.AppliedIndex() == change }, "node 2 applies the promotion")
	if learner.isVoter() || learner.log.lastIndex <= voter.log.lastIndex {
		t.Fatal("the test did not reach its intended case")
	}
	n.drop = isolate(1)
	n.settle(func() bool { return learner.Status().IsLeading }, "the new voter leads")
	n.mustPropose(3, "after")
}
