package consensus

import (
	"testing"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// runWithSlowWrites runs for at most limit ticks, until a node leads. A node completes its pending
// writes when the first of them has waited for its writeTicks.
func (n *testNet) runWithSlowWrites(limit int, writeTicks map[NodeID]int) (hasLeader bool) {
	waited := make(map[NodeID]int)
	for range limit {
		n.runTicks(1)
		for id, ticks := range writeTicks {
			node := n.nodes[id]
			if node.sm.leads != 0 {
				return true
			}
			if node.slow = ticks > 0; len(node.pendingWrites) == 0 {
				continue
			}
			if waited[id]++; waited[id] < ticks {
				continue
			}
			writes := node.pendingWrites
			node.pendingWrites, waited[id] = nil, 0
			for _, w := range writes {
				n.must(node.store.Write([]storage.GroupWrite{w.GroupWrite}, w.Sync))
				n.turn(id, func(r *Replica) { r.handleDurableWrites(w.WriteNumber) })
			}
		}
	}
	return false
}

// Covers a departure from raft's contract (R2): ticks are skipped while votes are written.
func TestElectionOnSlowDisks(t *testing.T) {
	for name, writeTicks := range map[string]map[NodeID]int{
		"both as slow as the timeout": {2: testElection, 3: testElection},
		"both much slower":            {2: 10 * testElection, 3: 10 * testElection},
		"only the voter":              {2: 0, 3: 10 * testElection},
		"only the candidate":          {2: 10 * testElection, 3: 0},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNet(t, 3)
			n.elect(1)
			n.drop = isolate(3)
			n.propose(1, "only node 2 can win")
			n.deliver()
			n.drop = isolate(1)
			if !n.runWithSlowWrites(100*testElection, writeTicks) {
				t.Error("no leader")
			}
		})
	}
}

func TestFailedElectionOnFastDisksIsRetriedWithoutBackoff(t *testing.T) {
	n := newTestNet(t, 3)
	n.drop = func(m raftpb.Message) bool { return m.Type == raftpb.MsgVoteResp }
	const elections = 10
	for range elections * 2 * testElection {
		n.tick(1)
		n.deliver()
	}
	if st := n.nodes[1].r.rawNode.BasicStatus(); st.Term <= elections || st.RaftState != raft.StateCandidate {
		t.Errorf("%v in term %d, want at least %d elections", st.RaftState, st.Term, elections)
	}
}
