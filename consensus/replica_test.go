package consensus

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

func TestProposalsAreAppliedEverywhereInOneOrder(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	for i := range 5 {
		o := n.propose(1, fmt.Sprint("p", i))
		n.deliver()
		o.want(t, "proposal", fmt.Sprintf("p%d@%d", i, i+3))
	}
	n.tick()
	n.deliver()
	for _, id := range n.order {
		if got := n.nodes[id].sm.list; !slices.Equal(got, []string{"p0", "p1", "p2", "p3", "p4"}) {
			t.Errorf("node %d has %q", id, got)
		}
	}
	n.propose(2, "x").wantNotLeader(t, "proposal at a follower")
}

// R2: a leader sends its appends while it writes, but applies an entry only after its own
// write has returned, even if the others have acknowledged the entry.
func TestR2LeaderAppliesOnlyWhatItsDiskHas(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	leader := n.nodes[1]
	leader.slow = true
	o := n.propose(1, "a")
	n.deliver()
	if got := n.nodes[2].r.durability.durableIndex; got != leader.r.log.lastIndex {
		t.Fatalf("the append did not leave beside the write: follower is at %d, leader at %d", got, leader.r.log.lastIndex)
	}
	if c := leader.r.rawNode.BasicStatus().Commit; c != leader.r.log.lastIndex {
		t.Fatalf("raft's commit is %d, want %d: the test did not reach its intended case", c, leader.r.log.lastIndex)
	}
	o.wantOpen(t, "proposal while the leader's write is open")
	n.flush(1)
	o.want(t, "proposal after the write", "a@3")
}

// R2: no message has a commit index above the last durable entry of its sender. Otherwise
// followers would apply an entry that the leader can lose in a power failure.
// Covers a departure from raft's contract (R2): the commit index in messages is lowered.
func TestR2CommitIsLoweredToWhatIsDurable(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	leader := n.nodes[1]
	leader.slow = true
	durable := leader.r.durability.durableIndex
	n.drop = func(m raftpb.Message) bool {
		if m.From == 1 && m.Commit > durable {
			t.Fatalf("%s to %d carries commit %d, durable is %d", m.Type, m.To, m.Commit, durable)
		}
		return false
	}
	n.propose(1, "a")
	n.deliver()
	n.tick()
	n.deliver()
	if c := leader.r.rawNode.BasicStatus().Commit; c <= durable {
		t.Fatalf("raft's commit is %d, not above %d: nothing was lowered", c, durable)
	}
	if got := n.nodes[2].sm.list; len(got) != 0 {
		t.Fatalf("a follower applied %q, which the leader has not written", got)
	}
	n.drop = nil
	n.flush(1)
	n.tick()
	n.deliver()
	if got := n.nodes[2].sm.list; !slices.Equal(got, []string{"a"}) {
		t.Fatalf("a later heartbeat did not carry the rest: %q", got)
	}
}

// R2: in a group of one voter, raft commits an entry before it is written. It must not be
// applied or acknowledged before that.
func TestR2LoneVoterAcknowledgesAfterTheWrite(t *testing.T) {
	n := newTestNet(t, 1)
	n.elect(1)
	n.nodes[1].slow = true
	o := n.propose(1, "a")
	o.wantOpen(t, "proposal before the write")
	if len(n.nodes[1].sm.list) > 0 {
		t.Fatal("applied before the write")
	}
	n.flush(1)
	o.want(t, "proposal after the write", "a@3")
}

// R2: no message leaves before the write of a new term has returned. Otherwise the only
// voter could win the same term twice, before and after a crash.
// Covers a departure from raft's contract (R2): appends and heartbeats are sent before earlier Readys are written.
func TestR2NothingLeavesBesideAChangeOfTerm(t *testing.T) {
	n := newTestNet(t, 1)
	n.elect(1)
	learner := n.add(2, []NodeID{1})
	n.mustChange(1, addLearner(2))
	n.propose(1, "x") // the write also stores the commit index of the learner's entry
	n.deliver()
	n.tick()
	n.deliver()
	if learner.r.applied.Index != n.nodes[1].r.applied.Index {
		t.Fatalf("learner is at %d, leader at %d", learner.r.applied.Index, n.nodes[1].r.applied.Index)
	}
	n.start(n.nodes[1])
	n.nodes[1].slow = true
	for n.nodes[1].r.leadership.leadingTerm == 0 {
		n.tick(1)
	}
	n.propose(1, "y")
	n.tick(1)
	if sent := n.nodes[1].sent; len(sent) > 0 {
		t.Fatalf("%s left beside the write of term %d", sent[0].Type, sent[0].Term)
	}
	n.flush(1)
	if len(n.nodes[1].sent) == 0 {
		t.Fatal("nothing left after the write either")
	}
}

// R2: a vote leaves only after its write. Otherwise a node could vote twice in one term.
// Covers a departure from raft's contract (R2): Advance is called before the write returns.
func TestR2VoteLeavesAfterItsWrite(t *testing.T) {
	n := newTestNet(t, 3)
	n.drop = isolate(3)
	n.nodes[2].slow = true
	now := raftpb.Message{Type: raftpb.MsgTimeoutNow, From: 1, To: 1, Term: 1}
	n.turn(1, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{now}) })
	n.deliver()
	if n.nodes[1].r.leadership.leadingTerm != 0 {
		t.Fatal("elected by a vote that is not durable")
	}
	n.flush(2)
	n.deliver()
	if n.nodes[1].r.leadership.leadingTerm == 0 {
		t.Fatal("not elected by a vote that is")
	}
}

// R2: the same holds for a vote in a term that the node already knows.
func TestR2VoteInAKnownTermLeavesAfterItsWrite(t *testing.T) {
	n := newTestNet(t, 3)
	node := n.nodes[1]
	vote := func(from, index uint64) {
		n.turn(1, func(r *Replica) {
			r.handleMessages(n.now, []raftpb.Message{{Type: raftpb.MsgVote, From: from, To: 1, Term: 5, Index: index, LogTerm: index}})
		})
	}
	vote(2, 0) // the log of node 2 is behind, so it gets no vote
	if len(node.sent) != 1 || !node.sent[0].Reject {
		t.Fatalf("answered %+v", node.sent)
	}
	node.sent, node.slow = nil, true
	vote(3, 4)
	if len(node.sent) > 0 || len(node.pendingWrites) != 1 || !node.pendingWrites[0].Sync {
		t.Fatalf("sent %+v beside the writes %+v", node.sent, node.pendingWrites)
	}
	n.flush(1)
	if len(node.sent) != 1 || node.sent[0].Reject {
		t.Errorf("answered %+v", node.sent)
	}
}

// R2: a follower acknowledges an entry only after its write.
// Covers a departure from raft's contract (R2): Advance is called before the write returns.
func TestR2FollowerAcknowledgesAfterItsWrite(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.drop = isolate(3)
	n.nodes[2].slow = true
	o := n.propose(1, "a")
	n.deliver()
	o.wantOpen(t, "proposal that only its leader's disk has")
	n.flush(2)
	n.deliver()
	o.want(t, "proposal that a quorum has", "a@3")
}

func (n *testNet) changeMembers(leader NodeID, cc raftpb.ConfChange) {
	n.t.Helper()
	n.turn(leader, func(r *Replica) { n.must(r.rawNode.ProposeConfChange(cc)) })
	n.deliver()
}

// R5: only heartbeats that were sent after a query arrived can confirm it.
func TestR5QueryNeedsAFreshQuorum(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	o := n.query(1, "a")
	n.deliver()
	o.want(t, "query with a quorum", false)

	n.tick(1)
	early := n.nodes[1].sent // sent before the next query
	n.nodes[1].sent = nil
	o = n.query(1, "a")
	n.nodes[1].sent = early
	n.deliver()
	o.wantOpen(t, "query with answers to earlier heartbeats only")
}

// R5: if raft drops a request for a confirmation, it is repeated with a new context.
func TestR5ContextsAreNeverUsedTwice(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	seen := map[string]int{}
	n.drop = func(m raftpb.Message) bool {
		if m.Type == raftpb.MsgHeartbeat && len(m.Context) > 0 && m.To == 2 {
			seen[string(m.Context)]++
		}
		return len(m.Context) > 0
	}
	o := n.query(1, "a")
	for range 4 {
		n.deliver()
		o.wantOpen(t, "query while its heartbeats are lost")
		n.tick(1, 2, 3)
	}
	if len(seen) < 2 {
		t.Fatalf("%d contexts: the query was not asked again", len(seen))
	}
	n.drop = nil
	for range 4 {
		n.tick()
		n.deliver()
	}
	o.want(t, "query after the loss", false)
}

// R21: contexts are unique across nodes, restarts and groups.
func TestR21ContextsNameNodeBootAndGroup(t *testing.T) {
	seen := map[string]bool{}
	for _, c := range []readContexts{
		{node: 1, boot: 7, group: 3}, {node: 2, boot: 7, group: 3}, {node: 1, boot: 8, group: 3}, {node: 1, boot: 7, group: 4},
	} {
		for range 3 {
			seen[string(c.nextContext())] = true
		}
	}
	if len(seen) != 12 {
		t.Errorf("%d contexts, not 12", len(seen))
	}
}

// R5: the confirmation of one query does not confirm a later one.
func TestR5QueryDoesNotJoinARoundUnderWay(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	var late []raftpb.Message
	n.drop = func(m raftpb.Message) bool {
		if m.Type == raftpb.MsgHeartbeatResp {
			late = append(late, m)
			return true
		}
		return false
	}
	first := n.query(1, "a")
	n.deliver()
	second := n.query(1, "a")
	n.deliver()
	n.turn(1, func(r *Replica) { r.handleMessages(n.now, late) })
	first.want(t, "query whose heartbeats were answered", false)
	second.wantOpen(t, "query that came after those heartbeats had left")
	n.drop = nil
	n.deliver()
	second.want(t, "query with heartbeats of its own", false)
}

// R5, S6: a query runs after all entries that were committed before it arrived, even if
// the leader is the last to apply them.
func TestR5QueryWaitsForWhatIsCommitted(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	leader := n.nodes[1]
	leader.busy = true
	leader.sm.onApply = func() { n.now += testTick } // one entry for each turn
	var proposals []Proposal
	for i := range 50 {
		proposals = append(proposals, Proposal{Data: fmt.Append(nil, i), Done: new(outcome).set})
	}
	n.turn(1, func(r *Replica) { r.queueProposals(proposals) })
	n.deliver()
	q := n.query(1, "49")
	n.deliver()
	q.wantOpen(t, "query while an entry is committed and not applied")
	leader.busy = false
	n.turn(1, nil)
	q.want(t, "query after it was applied", true)
}

// R5: a leader that is cut off confirms no query. When it learns of a new leader, its
// queries fail.
func TestR5DeposedLeaderAnswersNothing(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.drop = isolate(1)
	q := n.query(1, "a")
	p := n.propose(1, "lost")
	n.elect(2)
	q.wantOpen(t, "query at a leader that is cut off")
	n.drop = nil
	n.tick(2)
	n.deliver()
	q.wantNotLeader(t, "query at a deposed leader")
	if n.nodes[1].sm.follows != 1 {
		t.Fatalf("the machine was told %d times that it follows", n.nodes[1].sm.follows)
	}
	o := n.propose(2, "b")
	n.deliver()
	o.want(t, "proposal at the new leader", "b@4")
	n.tick()
	n.deliver()
	p.wantNotLeader(t, "proposal whose index another entry took (R20)")
}

// R5: no query is confirmed before an entry of the leader's own term is applied.
func TestR5NoAnswerBeforeAnEntryOfTheTerm(t *testing.T) {
	n := newTestNet(t, 1)
	n.nodes[1].slow = true
	for n.nodes[1].r.rawNode.BasicStatus().RaftState.String() != "StateLeader" {
		n.tick(1)
	}
	o := n.query(1, "a")
	o.wantOpen(t, "query before the first entry is applied")
	if n.nodes[1].sm.leads != 0 {
		t.Fatal("the machine was told that it leads before the first entry was applied")
	}
	n.flush(1)
	n.turn(1, nil)
	o.want(t, "query after it", false)
}

// R5: a leader that is not a voter in its applied configuration stops leading.
func TestR5RemovedLeaderStopsLeading(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.changeMembers(1, raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode, NodeID: 1})
	if n.nodes[1].sm.follows != 1 {
		t.Fatal("the removed leader goes on")
	}
	n.query(1, "a").wantNotLeader(t, "query")
	n.propose(1, "a").wantNotLeader(t, "proposal")
}

// R20: a proposal is done if a later leader commits it, even though its own leader lost
// the leadership before.
func TestR20AbandonedProposalIsResolvedByTheLog(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.drop = func(m raftpb.Message) bool { return m.To == 1 || m.From == 1 && m.To == 3 }
	o := n.propose(1, "a")
	n.deliver() // node 2 has the entry, node 1 does not know that
	n.drop = isolate(1)
	n.elect(2)
	n.drop = nil
	n.tick(2)
	n.deliver()
	n.tick(2)
	n.deliver()
	o.want(t, "orphan", "a@3")
}

// R20: if the log does not show the outcome of an abandoned proposal, it becomes unknown
// after a time limit, and not before.
func TestR20AbandonedProposalBecomesUnknown(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.drop = isolate(1)
	o := n.propose(1, "a")
	for n.nodes[1].sm.leads != 0 {
		n.tick(1)
	}
	lost := n.now
	for n.now < lost+abandonedProposalTimeout {
		o.wantOpen(t, "abandoned proposal before its deadline")
		n.tick(1)
	}
	if !errors.Is(o.err, ErrOutcomeUnknown) {
		t.Fatalf("got %+v", *o)
	}
}

// R20: if a snapshot skips the index of a proposal, its outcome is unknown.
func TestR20SnapshotOverAProposalMakesItUnknown(t *testing.T) {
	n := startTestNet(t, 3, 1000)
	n.elect(1)
	n.drop = isolate(1)
	o := n.propose(1, "lost")
	n.elect(2)
	for i := range 2 * keptEntries / 10 {
		var many []Proposal
		for range 20 {
			many = append(many, Proposal{Data: []byte("a longer entry"), Done: func(any, error) {}})
		}
		_ = i
		n.turn(2, func(r *Replica) { r.queueProposals(many) })
		n.deliver()
	}
	if first := n.nodes[2].r.log.firstIndex; first < 10 {
		t.Fatalf("the log begins at %d: it was not compacted", first)
	}
	n.drop = nil
	for range 5 {
		n.tick(2)
		n.deliver()
	}
	if !errors.Is(o.err, ErrOutcomeUnknown) {
		t.Fatalf("got %+v", *o)
	}
	if a, b := n.nodes[1].sm.list, n.nodes[2].sm.list; !slices.Equal(a, b) {
		t.Fatalf("after the snapshot node 1 has %d entries, node 2 %d", len(a), len(b))
	}
}

func TestProposalOfAnOlderTermDoesNotHoldUpTheNext(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	var stale, next outcome
	n.turn(1, func(r *Replica) {
		r.queueProposals([]Proposal{
			{Data: []byte("x"), RequiredTerm: r.leadership.leadingTerm - 1, Done: stale.set},
			{Data: []byte("a"), Done: next.set},
		})
	})
	n.deliver()
	stale.wantNotLeader(t, "proposal of an older term")
	next.want(t, "next proposal", "a@3")
}

// R-time: queued proposals fail when the leadership ends, and a proposal with a
// RequiredTerm is not appended in another term.
func TestRTimeProposalsDoNotOutliveTheirTerm(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	o := &outcome{}
	n.turn(1, func(r *Replica) {
		r.queueProposals([]Proposal{{Data: []byte("x"), RequiredTerm: r.leadership.leadingTerm - 1, Done: o.set}})
	})
	o.wantNotLeader(t, "proposal of an older term")

	n.nodes[1].slow = true
	var held []*outcome
	for range maxPendingWrites + 3 {
		held = append(held, n.propose(1, "y")) // the last ones stay in the queue
	}
	n.drop = isolate(1)
	n.elect(2)
	n.drop = nil
	n.tick(2)
	n.deliver()
	held[len(held)-1].wantNotLeader(t, "proposal that waited in the queue")
}

// R-time: the state machine learns of a standstill in the next turn, and of a query
// before that query is confirmed.
func TestRTimeStateMachineGetsStandstillsAfterReceivedRequests(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	sm := n.nodes[1].sm
	n.now += 10 * testTick * testElection // only the group was busy
	n.nodes[1].r.ProcessInbox(n.now, &ReplicaInbox{})
	if sm.resumed != 0 {
		t.Fatalf("a process that ran went on at %s", sm.resumed)
	}
	var heard outcome
	n.nodes[1].r.ProcessInbox(n.now, &ReplicaInbox{ResumedAt: n.now, Queries: []Query{{MachineQuery: "a", ReceivedAt: n.now, Done: heard.set}}})
	if sm.resumed != n.now {
		t.Fatalf("the process went on at %s, its machine was told %s", n.now, sm.resumed)
	}
	heard.wantOpen(t, "query that no quorum has confirmed")
	if !slices.Equal(sm.expected, []any{"a"}) {
		t.Fatalf("the machine expects %v", sm.expected)
	}
}

// R21: a leader with a hung disk transfers the leadership and sends no other messages.
// Covers a departure from raft's contract (R2): MsgTimeoutNow is sent while the disk hangs.
func TestR21LeaderWithAHungDiskStepsAside(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.nodes[1].slow = true
	o := n.propose(1, "a")
	n.deliver()
	for i := 0; n.nodes[2].sm.leads == 0 && n.nodes[3].sm.leads == 0; i++ {
		if i > 2*testElection {
			t.Fatal("no node took over")
		}
		n.tick()
		n.deliver()
	}
	o.wantOpen(t, "proposal that is not durable at its leader")
	n.nodes[1].slow = false
	n.flush(1)
	for range 3 {
		n.tick()
		n.deliver()
	}
	o.want(t, "proposal once the disk works again", "a@3")
}

// R21: the disks of all nodes are slow. The leader stays, and is confirmed without them.
func TestR21LeaderStaysWhileAllDisksAreSlow(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	term := n.nodes[1].sm.leads
	for _, node := range n.nodes {
		node.slow = true
	}
	pass := func(ticks int) {
		for range ticks {
			n.tick()
			n.deliver()
		}
	}
	for range 3 {
		o, q := n.propose(1, "a"), n.query(1, "a")
		n.deliver()
		if !q.done || q.err != nil {
			t.Errorf("a query while all nodes write: %+v", *q)
		}
		pass(testElection)
		n.flush(2)
		n.flush(3)
		pass(testElection)
		o.wantOpen(t, "proposal that is not durable at its leader")
		n.flush(1)
		n.deliver()
		if !o.done || o.err != nil {
			t.Errorf("a proposal that all nodes have written: %+v", *o)
		}
	}
	if now := n.nodes[1].sm.leads; now != term {
		t.Errorf("the leader of term %d was replaced, and leads %d", term, now)
	}
}

// R21: a follower that is far behind gets a snapshot. After a restart, the replicas have
// the snapshot and the log behind it.
func TestR21SnapshotInstallAndRestart(t *testing.T) {
	n := startTestNet(t, 3, 1000)
	n.elect(1)
	n.drop = isolate(3)
	n.mustChange(1, addLearner(4))
	for range keptEntries/10 + 10 {
		var many []Proposal
		for range 20 {
			many = append(many, Proposal{Data: []byte("a longer entry"), Done: func(any, error) {}})
		}
		n.turn(1, func(r *Replica) { r.queueProposals(many) })
		n.deliver()
	}
	snapshot := false // the entries behind the snapshot come later
	n.drop = func(m raftpb.Message) bool {
		snapshot = snapshot || m.Type == raftpb.MsgSnap
		return snapshot && m.To == 3 && m.Type == raftpb.MsgApp
	}
	for range 5 {
		n.tick(1)
		n.deliver()
	}
	if r := n.nodes[3].r; r.log.snapshot.Index <= 1 {
		t.Fatal("no snapshot was installed")
	} else if r.durability.durableIndex != r.log.snapshot.Index || r.log.lastIndex != r.log.snapshot.Index {
		t.Errorf("with a snapshot at %d, the log ends at %d and is durable up to %d", r.log.snapshot.Index, r.log.lastIndex, r.durability.durableIndex)
	}
	n.drop = nil
	for range 5 {
		n.tick(1)
		n.deliver()
	}
	if got := n.nodes[3].r.members.confState.Learners; !slices.Equal(got, []uint64{4}) {
		t.Errorf("the snapshot brought learners %d, want 4", got)
	}
	for _, id := range n.order {
		n.nodes[id].store = n.nodes[id].store.Crash(0)
		n.start(n.nodes[id])
	}
	n.elect(2)
	n.tick(2)
	n.deliver()
	for _, id := range n.order {
		if got, want := len(n.nodes[id].sm.list), 20*(keptEntries/10+10); got != want {
			t.Errorf("node %d has %d entries after the restart, want %d", id, got, want)
		}
	}
}

// R21: a snapshot and the next append arrive in one turn. raft returns both in one Ready,
// with the committed entries of the append.
func TestR21SnapshotAndAppendInOneReady(t *testing.T) {
	n := startTestNet(t, 3, 1000)
	n.elect(1)
	n.drop = isolate(3)
	for range keptEntries/10 + 10 {
		var many []Proposal
		for range 20 {
			many = append(many, Proposal{Data: []byte("a longer entry"), Done: func(any, error) {}})
		}
		n.turn(1, func(r *Replica) { r.queueProposals(many) })
		n.deliver()
	}
	// Node 3 is connected again. Its MsgSnap is held back until the next append has
	// arrived.
	var late []raftpb.Message
	n.drop = func(m raftpb.Message) bool {
		if m.To != 3 {
			return false
		}
		if m.Type == raftpb.MsgSnap {
			n.copySnapshot(n.nodes[1], n.nodes[3], m)
			late = append(late, m)
			return true
		}
		if len(late) > 0 && m.Type == raftpb.MsgApp {
			late = append(late, m)
			return true
		}
		return false
	}
	for i := 0; len(late) < 2; i++ {
		if i > 20 {
			t.Fatalf("%d messages", len(late))
		}
		n.tick(1)
		n.deliver()
	}
	n.drop = nil
	n.turn(3, func(r *Replica) { r.handleMessages(n.now, late) })
	n.files(n.nodes[3])
	for range 5 {
		n.tick(1)
		n.deliver()
	}
	if a, b := len(n.nodes[1].sm.list), len(n.nodes[3].sm.list); a != b {
		t.Errorf("node 1 applied %d, node 3 %d", a, b)
	}
	defer func() {
		if p := recover(); p != nil {
			t.Errorf("the next entry stops the replica: %v", p)
		}
	}()
	n.propose(1, "next")
	n.deliver()
	n.tick(1)
	n.deliver()
}

// R6, S3: a leader with a hung disk has given up its term, and then its disk works again.
// If it led in the same term again, an Expire that it had appended before could still be
// applied, and end a lease that was renewed in between.
// Covers a departure from raft's contract (R2): messages are delayed, refused or dropped.
func TestR6SilentLeaderNeverLeadsItsTermAgain(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	leader := n.nodes[1]
	term := leader.r.leadership.leadingTerm
	leader.slow = true
	n.propose(1, "known") // the disks of the others work
	n.deliver()
	n.drop = func(m raftpb.Message) bool { return m.From == 1 && m.Type == raftpb.MsgApp }
	n.propose(1, "expire")
	for range testElection + 1 {
		n.tick(1)
		n.deliver()
	}
	if !leader.r.hasGivenUpTerm() || leader.sm.leads != 0 {
		t.Fatal("the leader did not fall silent")
	}
	leader.slow = false
	n.flush(1)
	q := n.query(1, "expire")
	n.deliver()
	if leader.sm.leads == term && q.done && q.err == nil && q.result == false {
		n.drop = nil
		for range 3 {
			n.tick(1)
			n.deliver()
		}
		t.Fatalf("a keepalive of term %d was answered while the Expire of term %d was open; it is applied now: %q", term, term, leader.sm.list)
	}
}

// R5: queries, and with them keepalives, are answered as long as a quorum answers, even
// slowly. A follower with an fsync of three ticks answers heartbeats three ticks late.
// Covers a departure from raft's contract (R2): heartbeat responses are sent before entries are written.
func TestR5QueriesSurviveSlowFollowers(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	const late = 3
	type post struct {
		at int
		m  raftpb.Message
	}
	var posts []post
	step := 0
	n.drop = func(m raftpb.Message) bool {
		if m.To == 1 {
			posts = append(posts, post{step + late, m})
			return true
		}
		return false
	}
	q := n.query(1, "a")
	for ; step < 60 && !q.done; step++ {
		n.deliver()
		n.tick(1)
		n.deliver()
		for len(posts) > 0 && posts[0].at <= step {
			m := posts[0].m
			posts = posts[1:]
			n.turn(1, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{m}) })
		}
	}
	if n.nodes[1].r.leadership.leadingTerm == 0 {
		t.Fatal("the leader stepped down: the test did not reach its intended case")
	}
	if !q.done {
		t.Fatalf("no answer in %d ticks", step)
	}
}

// R15: a group without new entries continues its heartbeats. Leases may depend on it that
// are only renewed, which writes no entry. If its leader is cut off, it soon stops
// leading.
func TestR15IdleGroupDoesNotQuiesce(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	const ticks = 50
	beats := map[uint64]int{}
	n.drop = func(m raftpb.Message) bool {
		if m.Type == raftpb.MsgHeartbeat && m.From == 1 {
			beats[m.To]++
		}
		return false
	}
	for range ticks {
		n.tick()
		n.deliver()
	}
	if beats[2] < ticks || beats[3] < ticks {
		t.Errorf("in %d ticks %v heartbeats were sent", ticks, beats)
	}
	n.drop = isolate(1)
	for range 2 * testElection {
		n.tick(1)
		n.deliver()
	}
	if n.nodes[1].sm.leads != 0 {
		t.Error("an idle leader that is cut off goes on leading")
	}
}

// A leader that is asked to transfer the leadership to a node far behind must continue to
// accept proposals.
func TestTransferToANodeFarBehind(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.deliver()
	n.drop = isolate(3)
	for range maxTransferLag + 10 {
		n.propose(1, "x")
	}
	n.tick(1)
	n.deliver()
	n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 3) })
	o := n.propose(1, "meanwhile")
	n.deliver()
	if !o.done || o.err != nil {
		t.Fatalf("a proposal beside the transfer: %+v", *o)
	}
	n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 2) })
	n.deliver()
	if n.nodes[2].sm.leads == 0 {
		t.Fatal("a node that is not behind did not come to lead")
	}
}

// R21: the log is compacted only when the snapshot is durable, and keeps the entries for
// followers that are a little behind.
func TestR21LogIsCutBehindADurableSnapshot(t *testing.T) {
	n := startTestNet(t, 1, 1000)
	n.elect(1)
	node := n.nodes[1]
	var many []Proposal
	for range keptEntries + 100 {
		many = append(many, Proposal{Data: []byte("an entry"), Done: func(any, error) {}})
	}
	n.turn(1, func(r *Replica) { r.queueProposals(many) })
	if node.snapshot == nil {
		t.Fatal("no snapshot is due")
	}
	index := node.snapshot.Meta.Index
	node.slow = true
	n.files(node)
	if node.r.log.firstIndex != 2 || node.r.log.snapshot.Index != 1 {
		t.Fatalf("the log begins at %d behind a snapshot at %d that is not durable", node.r.log.firstIndex, index)
	}
	n.flush(1)
	if node.r.log.snapshot.Index != index || node.r.log.firstIndex != index-keptEntries+1 {
		t.Errorf("the log begins at %d behind a snapshot at %d", node.r.log.firstIndex, node.r.log.snapshot.Index)
	}
	if term, err := node.r.log.Term(node.r.log.firstIndex - 1); err != nil || term != node.r.leadership.leadingTerm {
		t.Errorf("term of the entry before the log: %d, %v", term, err)
	}
}

// Only one snapshot is taken at a time, even if the next one is due already.
func TestOneSnapshotAtATime(t *testing.T) {
	n := startTestNet(t, 1, 1) // each applied entry makes a snapshot due
	n.elect(1)
	node := n.nodes[1]
	n.propose(1, "a")
	first := node.snapshot
	if first == nil {
		t.Fatal("no snapshot is due")
	}
	node.snapshot = nil
	n.propose(1, "b")
	if node.snapshot != nil {
		t.Fatal("a second snapshot was begun")
	}
	node.snapshot = first
	n.files(node)
	if node.snapshot == nil || node.snapshot.Meta.Index != node.r.applied.Index {
		t.Errorf("the next one is not begun when the first is there: %+v", node.snapshot)
	}
}

// A new format makes a snapshot due, however short the log is.
func TestNewFormatMakesASnapshotDue(t *testing.T) {
	n := startTestNet(t, 1, 1<<20)
	n.elect(1)
	node := n.nodes[1]
	if n.propose(1, "a"); node.snapshot != nil {
		t.Fatal("a snapshot is due already")
	}
	node.sm.hasNewFormat = true
	if n.propose(1, "b"); node.snapshot == nil {
		t.Error("no snapshot is due")
	}
}

// R21: a snapshot contains the applied entries, not all committed ones.
func TestR21SnapshotHasTheAppliedIndex(t *testing.T) {
	n := startTestNet(t, 3, 1) // each applied entry makes a snapshot due
	n.elect(1)
	node := n.nodes[1]
	n.files(node)
	node.slow = true
	n.propose(1, "a")
	n.propose(1, "b")
	n.deliver()
	w := node.pendingWrites[0]
	node.pendingWrites = node.pendingWrites[1:]
	n.must(node.store.Write([]storage.GroupWrite{w.GroupWrite}, w.Sync))
	n.turn(1, func(r *Replica) { r.handleDurableWrites(w.WriteNumber) })
	if commit := node.r.rawNode.BasicStatus().Commit; commit != node.r.applied.Index+1 {
		t.Fatalf("applied %d and committed %d: the test did not reach its intended case", node.r.applied.Index, commit)
	}
	take := node.snapshot
	if take == nil || take.Meta.Index != node.r.applied.Index || take.Meta.Term != node.r.applied.Term {
		t.Fatalf("at %d, snapshot %+v", node.r.applied.Index, take)
	}
	if got := take.State.(listSnapshot); !slices.Equal(got, []string{"a"}) {
		t.Errorf("the snapshot has %q", got)
	}
}

// R5, R-time: a replica loses its leadership and wins it again in one turn. Requests of
// the first leadership must fail.
func TestR5LeadershipLostAndWonInOneTurn(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	node := n.nodes[1]
	term := node.r.leadership.leadingTerm
	n.drop = isolate(1)
	q := n.query(1, "a")
	n.turn(1, func(r *Replica) {
		r.handleMessages(n.now, []raftpb.Message{
			{Type: raftpb.MsgHeartbeat, From: 2, To: 1, Term: term + 1},
			{Type: raftpb.MsgTimeoutNow, From: 2, To: 1, Term: term + 1},
			{Type: raftpb.MsgVoteResp, From: 3, To: 1, Term: term + 2},
		})
	})
	if node.r.leadership.leadingTerm != term+2 {
		t.Fatalf("it leads term %d: the test did not reach its intended case", node.r.leadership.leadingTerm)
	}
	q.wantNotLeader(t, "query of the lost leadership")
	if node.sm.follows != 1 || node.sm.leads != 0 {
		t.Errorf("the machine was told %d times that it follows, and leads %d", node.sm.follows, node.sm.leads)
	}
}

// A follower returns after a long time. The leader sends it a part of the log, and not all at once:
// its heartbeats would be late, and the queue of the link overflow.
func TestLongBacklogIsSentInParts(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.drop = isolate(3)
	for range 1000 {
		n.propose(1, strings.Repeat("x", 32<<10))
		n.deliver()
	}
	size, answered := 0, false
	n.drop = func(m raftpb.Message) bool {
		answered = answered || m.From == 3 && m.Type == raftpb.MsgAppResp && !m.Reject
		if !answered || m.To != 3 || m.Type != raftpb.MsgApp {
			return false
		}
		size += m.Size()
		return true
	}
	n.tick(1)
	n.deliver()
	if size == 0 || size > 20<<20 {
		t.Errorf("%d MiB were sent before the first answer", size>>20)
	}
}
