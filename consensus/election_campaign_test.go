package consensus

import (
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
)

// replayOnNode3 makes a group of three with node 2 as the leader, and restarts node 3.
// From then on, node 3 replays a long log, and applies one entry for each event.
func replayOnNode3(t *testing.T, entries int) *testNet {
	t.Helper()
	n := newTestNet(t, 3)
	n.elect(2)
	var many []Proposal
	for i := range entries {
		many = append(many, Proposal{Data: fmt.Append(nil, "entry ", i), Done: func(any, error) {}})
	}
	n.turn(2, func(r *Replica) { r.queueProposals(many) })
	n.settle(n.caughtUp(2, 1, 3), "all have the log")
	n.replay = ReplayBounds{CachedLogBytes: 200, CommittedBytes: 50, AppliedPerTurn: 1}
	n.start(n.nodes[3])
	n.nodes[3].busy = true
	n.tick()
	n.deliver() // the leader's heartbeat has the commit index
	return n
}

func (n *testNet) has(id NodeID, data string) bool { return slices.Contains(n.nodes[id].sm.list, data) }

// The members change while node 3 replays its log. Then nodes 1 and 3 are cut off, and a
// grant is committed without them. These two are a quorum of the members that node 3 knew
// when it started. If node 3 campaigned before the end of the replay, it would lead
// without the grant.
func TestNoCampaignWithTheVotesOfFormerMembers(t *testing.T) {
	for name, change := range map[string]func(n *testNet){
		"a node is replaced": func(n *testNet) {
			n.grow(2, 4)
			n.mustChange(2, remove(1))
		},
		"the group grows": func(n *testNet) {
			n.grow(2, 4)
			n.grow(2, 5)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := replayOnNode3(t, 1000)
			change(n)
			n.tick()
			n.deliver()
			three := n.nodes[3].r
			if got := three.Status().Voters; !slices.Equal(got, []NodeID{1, 2, 3}) || three.log.lastIndex != n.nodes[2].r.log.lastIndex {
				t.Fatalf("node 3 has the log up to %d of %d, and knows the voters %v: this tests nothing", three.log.lastIndex, n.nodes[2].r.log.lastIndex, got)
			}
			cut := func(id uint64) bool { return id == 1 || id == 3 }
			n.drop = func(m raftpb.Message) bool { return cut(m.From) != cut(m.To) }
			n.mustPropose(2, "grant")
			n.turn(3, func(r *Replica) { r.PeerDisconnected(n.now, 2) })
			for range 4 * testElection {
				n.tick(1, 3)
				n.deliver()
				if st := three.rawNode.BasicStatus(); st.RaftState == raft.StateLeader {
					t.Fatalf("node 3 leads in term %d with %d of %d entries applied, without the grant", st.Term, three.applied.Index, st.Commit)
				}
			}
			n.nodes[3].busy = false
			n.drop = isolate(2)
			n.settle(func() bool { return n.has(3, "grant") }, "the others go on with the grant")
		})
	}
}

// A leader transfers the leadership to a node that has the whole log, but has not applied
// it. The node must lead only after the replay.
// Covers a departure from raft's contract (R2): unused fields of messages carry hints.
func TestHandOverWaitsForAReplay(t *testing.T) {
	t.Run("the replay ends soon", func(t *testing.T) {
		n := replayOnNode3(t, 20)
		three := n.nodes[3]
		n.turn(2, func(r *Replica) { r.TransferLeader(n.now, 3) })
		n.deliver()
		if st := three.r.rawNode.BasicStatus(); three.r.applied.Index >= st.Commit || st.RaftState != raft.StateFollower {
			t.Fatalf("node 3 is %s with %d of %d entries applied", st.RaftState, three.r.applied.Index, st.Commit)
		}
		three.busy = false
		n.turn(3, nil)
		n.deliver()
		if three.sm.leads == 0 {
			t.Error("node 3 does not lead when it has applied everything")
		}
	})
	t.Run("it has not heard yet how much is committed", func(t *testing.T) {
		n := replayOnNode3(t, maxTransferLag+10)
		three := n.nodes[3]
		three.busy = false
		n.start(three)
		n.nodes[2].r.contacts.caughtUpAt[3] = n.now // an earlier report
		n.turn(2, func(r *Replica) { r.TransferLeader(n.now, 3) })
		n.deliver()
		if st := three.r.rawNode.BasicStatus(); st.RaftState != raft.StateFollower {
			t.Fatalf("node 3 is %s with %d entries applied", st.RaftState, three.r.applied.Index)
		}
		n.tick(2)
		n.deliver()
		if three.sm.leads == 0 {
			t.Error("node 3 does not lead when it has heard, and applied everything")
		}
	})
	t.Run("there is much to replay", func(t *testing.T) {
		n := replayOnNode3(t, 2*maxTransferLag)
		n.turn(2, func(r *Replica) { r.TransferLeader(n.now, 3) })
		if st := n.nodes[2].r.rawNode.BasicStatus(); st.LeadTransferee != 0 {
			t.Error("node 3 is asked to lead, and the group takes no proposals meanwhile")
		}
		n.nodes[3].busy = false
		n.turn(3, nil)
		n.tick()
		n.deliver()
		n.turn(2, func(r *Replica) { r.TransferLeader(n.now, 3) })
		n.deliver()
		if n.nodes[3].sm.leads == 0 {
			t.Error("node 3 is not asked when it has applied everything")
		}
	})
	t.Run("the replay takes longer than an election", func(t *testing.T) {
		n := replayOnNode3(t, 200)
		three := n.nodes[3]
		n.turn(2, func(r *Replica) { r.TransferLeader(n.now, 3) })
		n.deliver()
		for range testElection {
			n.tick()
			n.deliver()
		}
		three.busy = false
		n.turn(3, nil)
		n.deliver()
		if got := n.nodes[2].r.Status(); !got.IsLeading || three.sm.leads != 0 {
			t.Errorf("after the time for handing over, node 2 has the status %+v, and node 3 leads term %d", got, three.sm.leads)
		}
		n.mustPropose(2, "a")
	})
}

// The only voter has no leader to wait for: it leads as soon as it has replayed its log.
func TestLoneVoterLeadsAfterItsReplay(t *testing.T) {
	n := newTestNet(t, 1)
	n.turn(1, nil)
	for i := range 100 {
		n.mustPropose(1, fmt.Sprint(i))
	}
	n.replay = ReplayBounds{CachedLogBytes: 200, CommittedBytes: 50, AppliedPerTurn: 1}
	node := n.nodes[1]
	n.start(node)
	node.busy = true
	for range 50 {
		n.turn(1, nil)
		if st := node.r.rawNode.BasicStatus(); st.RaftState == raft.StateLeader {
			t.Fatalf("it leads with %d of %d entries applied", node.r.applied.Index, st.Commit)
		}
	}
	node.busy = false
	n.turn(1, nil)
	if node.sm.leads == 0 || len(node.sm.list) != 100 {
		t.Errorf("it leads in term %d with %d entries", node.sm.leads, len(node.sm.list))
	}
}
