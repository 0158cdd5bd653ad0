package consensus

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

// A request that is delayed must not add a member that was removed since (R21).
func TestLateChangeIsRefused(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	late := &changed{}
	request := late.request(addLearner(4))
	request.BasedOn = n.nodes[1].r.AppliedIndex()
	n.mustChange(1, addLearner(4))
	n.mustChange(1, remove(4))
	n.turn(1, func(r *Replica) { r.queueMemberChanges([]MemberChangeRequest{request}) })
	late.want(t, "a late request", ErrMembersChanged)
	*late = changed{}
	request.BasedOn = n.nodes[1].r.AppliedIndex()
	n.turn(1, func(r *Replica) { r.queueMemberChanges([]MemberChangeRequest{request}) })
	n.settle(func() bool { return late.done }, "the same change, based on the present members")
	late.want(t, "the same change, based on the present members", nil)
}

// interceptSnapshot runs the network until a snapshot is sent, and returns that message. From the call on, the network
// delivers everything but snapshots.
func (n *testNet) interceptSnapshot() raftpb.Message {
	var snapshot *raftpb.Message
	n.drop = func(m raftpb.Message) bool {
		if m.Type == raftpb.MsgSnap {
			snapshot = &m
		}
		return m.Type == raftpb.MsgSnap
	}
	n.settle(func() bool { return snapshot != nil }, "the leader sends a snapshot")
	return *snapshot
}

// A snapshot replaces raft's configuration at once, and the state machine's only when it is
// installed. If a replica applied an earlier membership change in between, raft would
// count the votes of other members than the group has (R21).
// Covers a departure from raft's contract (R2): a Ready is held while messages are stepped.
func TestSnapshotComesAfterEarlierMemberChanges(t *testing.T) {
	n := startTestNet(t, 3, 1000)
	n.elect(1)
	for i := range 300 {
		n.mustPropose(1, fmt.Sprint("early ", i))
	}
	n.mustChange(1, addLearner(4))
	added := n.nodes[1].r.applied.Index
	n.settle(n.caughtUp(1, 3), "node 3 has the change")
	n.drop = isolate(3)
	n.mustChange(1, remove(4))
	for i := range 2 * keptEntries {
		n.mustPropose(1, fmt.Sprint("late ", i))
	}
	n.replay = ReplayBounds{CachedLogBytes: 200, CommittedBytes: 400, AppliedPerTurn: 1}
	n.start(n.nodes[3])
	n.nodes[3].busy = true // it applies one entry for each event
	snapshot := n.interceptSnapshot()
	three := n.nodes[3].r
	for three.ready.held == nil && three.applied.Index < added {
		n.turn(3, nil)
	}
	if three.applied.Index >= added {
		t.Fatal("node 3 has applied the change: this tests nothing")
	}
	n.drop = nil
	n.copySnapshot(n.nodes[1], n.nodes[3], snapshot)
	n.turn(3, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{snapshot}) })
	n.nodes[3].busy = false
	n.settle(n.caughtUp(1, 3), "node 3 catches up")
	if c := three.rawNode.Status().Config; len(c.Learners) != 0 || len(c.Voters.IDs()) != 3 {
		t.Errorf("raft has the members %v, the group %+v", c, three.Status())
	}
}

// One Ready can have a snapshot and a membership change behind it. raft takes Advance to mean that the change is
// applied, and could then campaign with the earlier members (R21).
func TestChangeBehindASnapshotHoldsItsReady(t *testing.T) {
	n := startTestNet(t, 3, 1000)
	n.elect(1)
	n.drop = isolate(3)
	for i := range 2 * keptEntries {
		n.mustPropose(1, fmt.Sprint("early ", i))
	}
	snapshot := n.interceptSnapshot()
	n.copySnapshot(n.nodes[1], n.nodes[3], snapshot)
	n.drop = isolate(3)
	for i := range 3 {
		n.mustPropose(1, fmt.Sprint("late ", i))
	}
	n.mustChange(1, addLearner(4))
	meta, added := snapshot.Snapshot.Metadata, n.nodes[1].r.applied.Index
	entries, err := n.nodes[1].r.log.Entries(meta.Index+1, added+1, math.MaxUint64)
	n.must(err)
	appended := raftpb.Message{
		Type: raftpb.MsgApp, From: snapshot.From, To: snapshot.To, Term: snapshot.Term,
		Index: meta.Index, LogTerm: meta.Term, Entries: entries, Commit: added,
	}

	three := n.nodes[3].r
	three.config.ReplayBounds.AppliedPerTurn = 1
	n.nodes[3].busy = true // it applies one entry for each event
	n.turn(3, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{snapshot, appended}) })
	n.files(n.nodes[3])
	if three.applied.Index < meta.Index || !hasConfChange(three.ready.unappliedEntries) {
		t.Fatalf("node 3 has applied up to %d, want a place from %d and before %d", three.applied.Index, meta.Index, added)
	}
	if applied := three.rawNode.Status().Applied; applied >= added {
		t.Errorf("raft takes entry %d as applied, but node 3 is at %d", applied, three.applied.Index)
	}
	n.drop, n.nodes[3].busy = nil, false
	n.settle(n.caughtUp(1, 3), "node 3 catches up")
}

// raft panics if it applies a change that does not fit the members, such as leaving a joint configuration that the
// group is not in. Every replica skips such an entry, also when it replays its log.
// Covers a departure from raft's contract (R2): ApplyConfChange is not called if it would panic.
func TestImpossibleChangeIsSkipped(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.tick(1) // the followers learn of the commit
	n.deliver()
	n.drop = isolate(1)
	for _, id := range []NodeID{2, 3} {
		last := n.nodes[id].r.applied
		leaveJoint := raftpb.Entry{Type: raftpb.EntryConfChangeV2, Index: last.Index + 1, Term: last.Term}
		n.turn(id, func(r *Replica) {
			r.handleMessages(n.now, []raftpb.Message{{
				Type: raftpb.MsgApp, From: 1, To: uint64(id), Term: last.Term, Index: last.Index, LogTerm: last.Term,
				Entries: []raftpb.Entry{leaveJoint}, Commit: leaveJoint.Index,
			}})
		})
		if applied := n.nodes[id].r.AppliedIndex(); applied != leaveJoint.Index {
			t.Fatalf("node %d has applied up to %d, want %d", id, applied, leaveJoint.Index)
		}
	}
	n.start(n.nodes[3])
	n.elect(2)
	n.mustChange(2, remove(1))
	n.tick(2)
	n.deliver()
	for _, id := range []NodeID{2, 3} {
		if voters := n.nodes[id].r.Status().Voters; !slices.Equal(voters, []NodeID{2, 3}) {
			t.Errorf("node %d has the voters %v", id, voters)
		}
	}
}
