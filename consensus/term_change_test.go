package consensus

import (
	"slices"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

// startElection makes a node request votes, without a pre-vote.
func (n *testNet) startElection(id NodeID) {
	n.t.Helper()
	n.turn(id, func(r *Replica) {
		m := raftpb.Message{Type: raftpb.MsgTimeoutNow, From: r.id, To: r.id, Term: r.Status().Term}
		r.handleMessages(n.now, []raftpb.Message{m})
	})
}

func (n *testNet) wantApplied(id NodeID, want ...string) {
	n.t.Helper()
	if got := n.nodes[id].sm.list; !slices.Equal(got, want) {
		n.t.Fatalf("node %d has applied %q, want %q", id, got, want)
	}
}

// reachFigure8 builds case (c) of Figure 8 of the Raft paper. Nodes 1 and 2 have "old" of term 2 on
// disk, and node 3 has an entry of term 3 at the same index. Node 1 leads term 4. Node 2 has
// acknowledged the first entry of that term, which node 1 is still writing.
func reachFigure8(t *testing.T) (n *testNet, old *outcome) {
	n = newTestNet(t, 3)
	n.elect(1)
	n.drop = isolate(1)
	old = n.propose(1, "old")
	n.deliver()

	n.drop = func(m raftpb.Message) bool { return isolate(1)(m) || m.Type == raftpb.MsgApp }
	n.startElection(3)
	n.deliver()

	n.drop = isolate(3)
	n.tick(1) // the response to the heartbeat has term 3
	n.deliver()
	n.startElection(1)
	n.nodes[1].slow = true
	n.deliver()
	n.tick(1)
	n.deliver()
	if r := n.nodes[1].r; r.Status().Term != 4 || r.CommitIndex() != 4 || r.durability.durableIndex != 3 {
		t.Fatalf("term %d, raft's commit index %d, durable %d; want 4, 4, 3",
			r.Status().Term, r.CommitIndex(), r.durability.durableIndex)
	}
	return n, old
}

// R2: an entry of an earlier term is committed only when a quorum has an entry of the leader's term
// on disk.
// Covers a departure from raft's contract (R2): appends and heartbeats are sent before earlier Readys are written.
func TestR2EarlierTermWaitsForTheLeadersFirstEntry(t *testing.T) {
	t.Run("the write returns", func(t *testing.T) {
		n, old := reachFigure8(t)
		old.wantOpen(t, "proposal before the write")
		n.flush(1)
		old.want(t, "proposal after the write", "old@3")
		n.tick(1)
		n.deliver()
		n.wantApplied(2, "old")
	})
	t.Run("the write is lost", func(t *testing.T) {
		n, old := reachFigure8(t)
		old.wantOpen(t, "proposal before the write")
		n.wantApplied(1)
		n.wantApplied(2)

		n.nodes[1].slow = false
		n.start(n.nodes[1])
		n.drop = isolate(2)
		n.tick(3)
		n.deliver()
		n.elect(3)
		n.drop = nil
		n.propose(3, "new")
		n.settle(func() bool { return len(n.nodes[1].sm.list) > 0 && len(n.nodes[2].sm.list) > 0 }, "the new entry")
		for _, id := range n.order {
			n.wantApplied(id, "new")
		}
	})
}

// R2: the only voter follows the same rule, although raft commits its first entry immediately.
func TestR2LoneVoterWaitsForItsFirstEntry(t *testing.T) {
	n := newTestNet(t, 1)
	n.elect(1)
	node := n.nodes[1]
	node.slow = true
	n.propose(1, "old")
	node.pendingWrites[0].GroupWrite.HardState.Commit-- // as if a former leader had sent the entry
	n.flush(1)

	n.start(node)
	n.turn(1, nil)
	if got := node.r.CommitIndex(); got != 4 {
		t.Fatalf("raft's commit index is %d, want 4", got)
	}
	n.wantApplied(1)
	n.flush(1)
	n.wantApplied(1, "old")
}

// R21: the appends of a new leader do not wait for its first entry, so it notices that its disk hangs.
func TestR21NewLeaderWithAHungDiskStepsAside(t *testing.T) {
	n, _ := reachFigure8(t)
	n.settle(func() bool { return n.nodes[2].r.Status().Term > 4 }, "another election")
	n.drop = nil
	n.settle(func() bool { return n.nodes[2].sm.leads != 0 }, "a leader with a working disk")
	n.wantApplied(2, "old")
}

// R21: a leader is deposed in the turn in which a removed member requests its vote.
// Covers a departure from raft's contract (R2): the leader builds appends for removed members.
func TestR21DeposedLeaderSendsRemovedMemberNothing(t *testing.T) {
	n := newTestNet(t, 4)
	n.elect(1)
	n.drop = isolate(4)
	n.mustChange(1, remove(4))
	n.drop = isolate(1)
	n.propose(1, "replaced")
	n.deliver()

	last := n.nodes[1].r.log.lastIndex
	messages := []raftpb.Message{
		{
			Type: raftpb.MsgApp, From: 2, To: 1, Term: 3, Index: last - 1, LogTerm: 2, Commit: last,
			Entries: []raftpb.Entry{{Index: last, Term: 3}},
		},
		{Type: raftpb.MsgPreVote, From: 4, To: 1, Term: 3, Index: 2, LogTerm: 2},
	}
	n.turn(1, func(r *Replica) { r.handleMessages(n.now, messages) })
	n.drop = isolate(2, 3)
	n.deliver()
	if got := n.nodes[1].r.AppliedIndex(); got != last {
		t.Fatalf("the deposed leader has applied up to %d, want %d", got, last)
	}
	n.wantApplied(4)
}

// A new leader replaces the last entry of a Ready that is held for its membership change.
// Covers a departure from raft's contract (R2): a Ready is held while messages are stepped.
func TestLeaderChangesWhileAReadyIsHeld(t *testing.T) {
	n := newTestNet(t, 3)
	node := n.nodes[3]
	node.slow = true
	change, err := memberChangeEntry([]raftpb.ConfChangeSingle{{Type: raftpb.ConfChangeAddLearnerNode, NodeID: 4}})
	n.must(err)
	change.Index, change.Term = 2, 2
	receive := func(m raftpb.Message) {
		m.Type, m.To = raftpb.MsgApp, 3
		n.turn(3, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{m}) })
	}
	receive(raftpb.Message{From: 1, Term: 2, Index: 1, LogTerm: 1, Commit: 3, Entries: []raftpb.Entry{
		change, {Index: 3, Term: 2, Data: []byte("kept")}, {Index: 4, Term: 2, Data: []byte("replaced")},
	}})
	if node.r.ready.held == nil {
		t.Fatal("no Ready is held")
	}
	receive(raftpb.Message{From: 2, Term: 3, Index: 3, LogTerm: 2, Commit: 4, Entries: []raftpb.Entry{
		{Index: 4, Term: 3, Data: []byte("new")},
	}})
	n.flush(3)
	n.wantApplied(3, "kept", "new")
	n.start(node)
	n.turn(3, nil)
	n.wantApplied(3, "kept", "new")
}
