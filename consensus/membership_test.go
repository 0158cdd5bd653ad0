package consensus

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

func addLearner(nodes ...NodeID) (c MemberChange) {
	for _, n := range nodes {
		c.AddLearners = append(c.AddLearners, ReplicaID(n))
	}
	return c
}

func promote(nodes ...NodeID) MemberChange { return MemberChange{Promote: nodes} }
func remove(nodes ...NodeID) MemberChange  { return MemberChange{Remove: nodes} }

// changed is the result of a membership change.
type changed struct {
	done   bool
	err    error
	leader *Replica
	m      ReplicaStatus // of the leader, when the change was done
}

func (n *testNet) change(leader NodeID, change MemberChange) *changed {
	n.t.Helper()
	c := &changed{leader: n.nodes[leader].r}
	n.turn(leader, func(r *Replica) { r.queueMemberChanges([]MemberChangeRequest{c.request(change)}) })
	return c
}

func (c *changed) request(change MemberChange) MemberChangeRequest {
	return MemberChangeRequest{MemberChange: change, Done: func(err error) {
		if c.done {
			panic("answered twice")
		}
		if c.done, c.err = true, err; c.leader != nil {
			c.m = c.leader.Status()
		}
	}}
}

func (n *testNet) mustChange(leader NodeID, change MemberChange) ReplicaStatus {
	n.t.Helper()
	c := n.change(leader, change)
	n.settle(func() bool { return c.done }, change.String())
	if c.err != nil {
		n.t.Fatal(c.err)
	}
	return c.m
}

func (c *changed) want(t *testing.T, what string, err error) {
	t.Helper()
	if !c.done || !errors.Is(c.err, err) {
		t.Fatalf("%s: got %+v, want %v", what, *c, err)
	}
}

// settle delivers messages and ticks until so returns true.
func (n *testNet) settle(so func() bool, what string) {
	n.t.Helper()
	for range 100 {
		n.deliver()
		if so() {
			return
		}
		n.tick()
	}
	n.t.Fatalf("it does not come to pass: %s", what)
}

// caughtUp reports whether the named nodes have applied all entries of the leader.
func (n *testNet) caughtUp(leader NodeID, ids ...NodeID) func() bool {
	return func() bool {
		for _, id := range ids {
			if r := n.nodes[id].r; r.applied.Index != n.nodes[leader].r.log.lastIndex || !slices.Equal(n.nodes[id].sm.list, n.nodes[leader].sm.list) {
				return false
			}
		}
		return true
	}
}

// grow adds a node to the group as a voter.
func (n *testNet) grow(leader, id NodeID) {
	n.t.Helper()
	n.join(id)
	n.mustChange(leader, addLearner(id))
	n.settle(n.caughtUp(leader, id), fmt.Sprintf("learner %d catches up", id))
	n.mustChange(leader, promote(id))
}

// replace deletes the replica of a node, and starts its next one.
func (n *testNet) replace(id NodeID) {
	n.t.Helper()
	node := n.nodes[id]
	n.must(node.store.DropGroup(1))
	node.number++
	n.start(node)
}

// addPresent returns the change that adds the present replica of a node as a learner.
func (n *testNet) addPresent(id NodeID) MemberChange {
	return MemberChange{AddLearners: []ReplicaID{ReplicaID(n.nodes[id].r.id)}}
}

func (n *testNet) mustPropose(leader NodeID, data string) {
	n.t.Helper()
	o := n.propose(leader, data)
	n.settle(func() bool { return o.done }, data)
	if o.err != nil {
		n.t.Fatal(o.err)
	}
}

func TestGroupGrowsAndShrinks(t *testing.T) {
	n := newTestNet(t, 1)
	n.elect(1)
	for id := NodeID(2); id <= 5; id++ {
		n.mustPropose(1, fmt.Sprint("before ", id))
		n.grow(1, id)
	}
	if got := n.nodes[1].r.Status().Voters; !slices.Equal(got, []NodeID{1, 2, 3, 4, 5}) {
		t.Fatalf("voters %v", got)
	}
	n.mustPropose(1, "five")
	n.settle(n.caughtUp(1, 1, 2, 3, 4, 5), "all have all")
	n.drop = isolate(4, 5)
	n.mustPropose(1, "two may be away")
	n.drop = nil
	n.settle(n.caughtUp(1, 2, 3, 4, 5), "all have all")
	m := n.mustChange(1, remove(5))
	if !slices.Equal(m.Voters, []NodeID{1, 2, 3, 4}) {
		t.Fatalf("after the removal: %+v", m)
	}
	n.mustChange(1, remove(4))
	n.drop = isolate(4, 5)
	n.elect(2)
	n.mustPropose(2, "three")
	n.settle(n.caughtUp(2, 1, 2, 3), "the three have all")
	for _, id := range []NodeID{1, 2, 3} {
		if got := n.nodes[id].r.Status().Voters; !slices.Equal(got, []NodeID{1, 2, 3}) {
			t.Errorf("node %d has voters %v", id, got)
		}
	}
}

func TestDeadNodeIsReplaced(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.mustPropose(1, "before")
	n.drop = isolate(3)
	for range 2 * testElection { // until the leader notices that node 3 does not answer
		n.tick(1, 2)
		n.deliver()
	}
	n.change(1, remove(2)).want(t, "removal of one of the two that answer", ErrLosesQuorum)
	n.grow(1, 4)
	n.mustChange(1, remove(3))
	n.mustPropose(1, "after")
	n.drop = isolate(1, 3)
	n.elect(4)
	n.mustPropose(4, "without the first leader")
	n.settle(n.caughtUp(4, 2, 4), "the rest has all")
}

// R21: no group removes its own leader.
func TestR21LeaderIsNotRemoved(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.change(1, remove(1)).want(t, "removal of the leader", ErrRemovesLeader)
	n.elect(2)
	n.mustChange(2, remove(1))
}

// R21: a leader commits its own removal, which an earlier leader proposed. It must stop
// leading, or the group would have a leader that is not a member.
func TestR21RemovedLeaderStepsDown(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	own := n.nodes[1].sm.leads
	n.drop = func(m raftpb.Message) bool { return m.To == 1 || m.To == 3 }
	c := n.change(1, remove(2))
	n.deliver() // node 2 has the change in its log, and node 1 does not know that
	n.drop = isolate(1)
	now := raftpb.Message{Type: raftpb.MsgTimeoutNow, From: 1, To: 2, Term: n.nodes[2].r.rawNode.BasicStatus().Term}
	n.turn(2, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{now}) })
	n.settle(func() bool { return !n.nodes[2].r.isVoter() }, "node 2 leads and commits its own removal")
	n.drop = nil
	leader := NodeID(0)
	n.settle(func() bool {
		for _, id := range []NodeID{1, 3} {
			if n.nodes[id].sm.leads > own+1 { // node 2 led in term own+1
				leader = id
			}
		}
		return leader != 0
	}, "another one leads")
	n.drop = isolate(2)
	n.mustPropose(leader, "on with two")
	n.settle(func() bool { return c.done }, "node 1 learns of the end of its change")
	c.want(t, "the change that a later leader committed", ErrOutcomeUnknown)
	if got := n.nodes[1].r.Status().Voters; !slices.Equal(got, []NodeID{1, 3}) {
		t.Errorf("voters %v", got)
	}
}

// R21: the leadership is not transferred to a node that is being removed.
func TestR21NoTransferToARemovedVoter(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	canTakeOver := func(id NodeID) bool { return n.progressOf(1, id).CanTakeOver }
	n.settle(func() bool { return canTakeOver(2) && canTakeOver(3) }, "both followers can take over")
	n.drop = func(m raftpb.Message) bool { return m.To == 1 }
	c := n.change(1, remove(2))
	n.deliver()
	if !canTakeOver(3) {
		t.Error("node 3 cannot take over, although it stays")
	}
	n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 2) })
	if to := n.nodes[1].r.rawNode.BasicStatus().LeadTransferee; to != 0 {
		t.Errorf("it is handed to node %d", to)
	}
	n.drop = nil
	n.settle(func() bool { return c.done }, "the removal")
}

func TestPromotionWaitsForTheLearner(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.change(1, promote(4)).want(t, "promotion of a node that is no member", ErrNoLearner)
	n.mustChange(1, addLearner(4))
	n.tick(1)
	n.change(1, promote(4)).want(t, "promotion of a learner that does not run", ErrNotCaughtUp)
	n.join(4)
	n.drop = func(m raftpb.Message) bool { return m.To == 4 && m.Type == raftpb.MsgSnap }
	for range 2 {
		n.tick(1)
		n.deliver()
	}
	if p := n.progressOf(1, 4); !p.RecentlyActive || p.IsReplicating {
		t.Fatalf("%+v: the test did not reach its intended case", p)
	}
	n.change(1, promote(4)).want(t, "promotion of a learner without entries", ErrNotCaughtUp)
	n.drop = nil
	n.turn(1, func(r *Replica) { r.ReportSnapshot(4, false) })
	n.settle(n.caughtUp(1, 4), "the learner catches up")
	n.drop = func(m raftpb.Message) bool { return m.To == 4 && m.Type == raftpb.MsgApp }
	for range maxPromotionLag + 1 {
		n.propose(1, "x")
	}
	n.deliver()
	c := n.change(1, promote(4))
	c.want(t, "promotion of a learner that is behind", ErrNotCaughtUp)
	if p := n.progressOf(1, 4); p.EntriesBehind <= maxPromotionLag {
		t.Fatalf("%+v: the test did not reach its intended case", p)
	}
	n.drop = nil
	n.settle(n.caughtUp(1, 4), "the learner catches up again")
	n.mustChange(1, promote(4))
}

func (n *testNet) progressOf(leader, id NodeID) PeerProgress {
	for _, p := range n.nodes[leader].r.Progress(n.now) {
		if p.Node == id {
			return p
		}
	}
	return PeerProgress{}
}

func TestOneChangeAtATime(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	first, second := &changed{leader: n.nodes[1].r}, &changed{}
	n.drop = isolate(2, 3)
	n.turn(1, func(r *Replica) {
		r.queueMemberChanges([]MemberChangeRequest{first.request(addLearner(4)), second.request(addLearner(5))})
	})
	second.want(t, "a second change in the same turn", ErrChangeUnderWay)
	n.change(1, addLearner(5)).want(t, "one while the first is not committed", ErrChangeUnderWay)
	if first.done {
		t.Fatalf("the first has ended: %+v", *first)
	}
	// raft replaces a change that it refuses by an empty entry. The change must not be
	// reported as done when that entry is applied.
	n.nodes[1].r.members.pendingIndex = 0
	n.change(1, addLearner(5)).want(t, "one that raft has made empty", ErrChangeUnderWay)
	n.drop = nil
	n.settle(func() bool { return first.done }, "the first change")
	if first.err != nil || !slices.Equal(first.m.Learners, []NodeID{4}) {
		t.Fatalf("the first change: %+v", *first)
	}
	n.mustChange(1, addLearner(5))
}

func TestChangeWithoutEffect(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.mustChange(1, addLearner(4))
	last := n.nodes[1].r.log.lastIndex
	for _, c := range []MemberChange{addLearner(4), promote(2), remove(9)} {
		o := n.change(1, c)
		o.want(t, c.String(), nil)
		if !slices.Equal(o.m.Voters, []NodeID{1, 2, 3}) || !slices.Equal(o.m.Learners, []NodeID{4}) {
			t.Errorf("%s: %+v", c, o.m)
		}
	}
	n.change(1, addLearner(0)).want(t, "node 0", ErrUnknownChange)
	n.change(1, MemberChange{}).want(t, "nobody", ErrUnknownChange)
	n.change(1, MemberChange{Promote: []NodeID{4}, Remove: []NodeID{4}}).want(t, "a node that is named twice", ErrUnknownChange)
	if n.nodes[1].r.log.lastIndex != last {
		t.Error("the refused change was written to the log")
	}
	n.mustChange(1, remove(4)) // a learner can be removed even if it does not answer
}

// R20: a membership change has the same three outcomes as any proposal.
func TestR20ChangeOfALostLeadership(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	o := n.change(2, addLearner(4))
	var not *NotLeaderError
	if !o.done || !errors.As(o.err, &not) {
		t.Fatalf("at a follower: %+v", *o)
	}
	n.drop = isolate(1)
	o = n.change(1, addLearner(4))
	n.elect(2)
	n.mustPropose(2, "another entry")
	n.drop = nil
	n.settle(func() bool { return o.done }, "the end of the change")
	if !errors.As(o.err, &not) {
		t.Errorf("a change whose index another entry took: %+v", *o)
	}
	n.elect(1)
	n.drop = isolate(1)
	o = n.change(1, addLearner(5))
	for range 100 {
		n.tick(1)
	}
	o.want(t, "one of which the log tells nothing", ErrOutcomeUnknown)
}

// A new leader's log may have a membership change that is not applied there yet. So its
// own changes wait until an entry of its term is applied.
func TestChangeWaitsForAnEntryOfTheTerm(t *testing.T) {
	n := newTestNet(t, 3)
	n.drop = func(m raftpb.Message) bool { return m.Type == raftpb.MsgAppResp }
	now := raftpb.Message{Type: raftpb.MsgTimeoutNow, From: 1, To: 1, Term: 1}
	n.turn(1, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{now}) })
	n.deliver()
	if n.nodes[1].r.leadership.leadingTerm == 0 || n.nodes[1].r.leadership.isAnnounced {
		t.Fatal("the test did not reach its intended case")
	}
	o := n.change(1, addLearner(4))
	n.deliver()
	if last := n.nodes[1].r.log.lastIndex; o.done || last != 2 {
		t.Fatalf("%+v, and the log ends at %d", *o, last)
	}
	n.drop = nil
	n.settle(func() bool { return o.done }, "the change")
	o.want(t, "the change", nil)
}

// R5: a learner neither leads nor answers queries.
func TestR5LearnerNeitherLeadsNorAnswers(t *testing.T) {
	n := newTestNet(t, 1)
	n.elect(1)
	n.join(2)
	n.mustChange(1, addLearner(2))
	n.settle(n.caughtUp(1, 2), "the learner catches up")
	n.drop = isolate(1)
	now := raftpb.Message{Type: raftpb.MsgTimeoutNow, From: 1, To: 2, Term: n.nodes[2].r.rawNode.BasicStatus().Term}
	n.turn(2, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{now}) })
	for range 10 * testElection {
		n.tick(2)
	}
	if st := n.nodes[2].r.rawNode.BasicStatus(); st.RaftState != raft.StateFollower || n.nodes[2].sm.leads != 0 {
		t.Errorf("%s of term %d", st.RaftState, st.Term)
	}
	n.query(2, "a").wantNotLeader(t, "query at a learner")
	n.propose(2, "a").wantNotLeader(t, "proposal at a learner")
	if len(n.nodes[2].sent) > 0 {
		t.Errorf("it sends %+v", n.nodes[2].sent)
	}
	n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 2) })
	n.tick(1)
	if n.nodes[1].sm.leads == 0 {
		t.Error("a leader makes way for a learner")
	}
}

// A replica that joins takes no part in elections before it has a snapshot. Before that,
// it may not even be a member.
func TestNonMemberDoesNotCampaign(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	stranger := n.join(4)
	for range 5 * testElection {
		n.tick()
		n.deliver()
	}
	if st := stranger.r.Status(); st.Term != 0 || len(st.Voters)+len(st.Learners) != 0 {
		t.Errorf("%+v", st)
	}
	if states, err := stranger.store.GroupStates(); err != nil || len(states) != 0 {
		t.Errorf("it has stored %+v (%v)", states, err)
	}
	n.query(4, "a").wantNotLeader(t, "query at a replica that is no member")
}

// The snapshot for a learner must name that learner, or the learner refuses it. The
// initial snapshot of the group does not.
func TestJoiningReplicaGetsASnapshotThatNamesIt(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.mustPropose(1, "before")
	if got := n.nodes[1].r.log.snapshot.Index; got != 1 {
		t.Fatalf("there is a snapshot at %d: the test did not reach its intended case", got)
	}
	n.join(4)
	n.mustChange(1, addLearner(4))
	addedAt := n.nodes[1].r.log.confChangeIndex
	n.settle(n.caughtUp(1, 4), "the learner catches up")
	meta := n.nodes[4].r.log.snapshot
	if meta.Index < addedAt || !slices.Equal(meta.ConfState.Learners, []uint64{4}) {
		t.Errorf("snapshot at %d with learners %v; it was added at %d", meta.Index, meta.ConfState.Learners, addedAt)
	}
	if p := n.progressOf(1, 4); !p.IsReplicating || !p.RecentlyActive || p.EntriesBehind != 0 {
		t.Errorf("%+v", p)
	}
	if got := n.nodes[1].r.Status(); !slices.Equal(got.Learners, []NodeID{4}) {
		t.Errorf("%+v", got)
	}
	if n.nodes[2].r.Progress(n.now) != nil {
		t.Error("a follower reports progress")
	}
}

// A joining replica causes one snapshot, even if raft asks for it several times while it
// is being written.
func TestJoiningReplicaCostsOneSnapshot(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.join(4)
	n.change(1, addLearner(4))
	leader := n.nodes[1]
	var taken *SnapshotRequest
	for range 10 {
		for _, id := range n.order { // like deliver, but the leader's snapshot is not written
			messages := n.nodes[id].sent
			n.nodes[id].sent = nil
			for _, m := range messages {
				n.turn(NodeID(m.To), func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{m}) })
			}
		}
		if leader.snapshot != nil {
			taken, leader.snapshot = leader.snapshot, nil
		}
		n.tick()
	}
	if taken == nil {
		t.Fatal("no snapshot is taken")
	}
	leader.snapshot = taken
	n.files(leader)
	if leader.snapshot != nil {
		t.Errorf("another snapshot is taken at %d, after the one at %d", leader.snapshot.Meta.Index, taken.Meta.Index)
	}
	n.settle(n.caughtUp(1, 4), "the learner catches up")
}

// A joining replica can crash before and after each of its writes.
func TestJoiningReplicaCrashes(t *testing.T) {
	for writes := 0; ; writes++ {
		n := newTestNet(t, 3)
		n.elect(1)
		for i := range 20 {
			n.mustPropose(1, fmt.Sprint("entry ", i))
		}
		node := n.join(4)
		node.slow = true
		crash := func() {
			node.store = node.store.Crash(0)
			n.start(node)
			node.slow = false
		}
		if writes == 0 {
			crash()
		}
		n.mustChange(1, addLearner(4))
		written := 0
		for i := range 40 {
			n.tick()
			n.deliver()
			if i < 20 {
				n.propose(1, fmt.Sprint("meanwhile ", i))
			}
			if node.slow && len(node.pendingWrites) > 0 {
				w := node.pendingWrites[0]
				node.pendingWrites = node.pendingWrites[1:]
				n.must(node.store.Write([]storage.GroupWrite{w.GroupWrite}, w.Sync))
				if written++; written == writes {
					crash()
					continue
				}
				n.turn(4, func(r *Replica) { r.handleDurableWrites(w.WriteNumber) })
			}
		}
		n.settle(n.caughtUp(1, 4), "it catches up")
		n.mustChange(1, promote(4))
		node.slow = false
		n.flush(4)
		n.drop = isolate(2)
		n.mustPropose(1, "with its vote")
		if written < writes {
			if writes < 4 {
				t.Fatalf("it joins with %d writes: the test did not reach its intended case", written)
			}
			return
		}
	}
}

// R21: a new replica neither votes, nor follows, nor takes a snapshot in place of the deleted one.
func TestR21MessagesForAnEarlierReplicaAreIgnored(t *testing.T) {
	n := newTestNet(t, 3)
	n.replace(3)
	node := n.nodes[3]
	for _, kind := range []raftpb.MessageType{raftpb.MsgPreVote, raftpb.MsgVote, raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgTimeoutNow} {
		n.pass(n.nodes[1], raftpb.Message{Type: kind, From: 1, To: 3, Term: 9, Index: 9, LogTerm: 8, Commit: 9, Snapshot: snapshotMessage(n.nodes[1].r.log.snapshot)})
		if st := node.r.Status(); len(node.sent) > 0 || st.Term != 0 || node.r.RefusedMessages() > 0 {
			t.Fatalf("%s: the replica has %+v, has refused %d messages, and sends %+v", kind, st, node.r.RefusedMessages(), node.sent)
		}
	}
}

// R21: nodes 4 and 5 are removed, and start again with empty logs. Node 3 does not know
// of the removal. With their votes, it would lead without a committed entry.
func TestR21RemovedReplicasDoNotForgetWhatTheyAcknowledged(t *testing.T) {
	for _, back := range []bool{false, true} { // true: they are already learners again
		n := newTestNet(t, 5)
		n.elect(1)
		n.mustPropose(1, "known to 3")
		n.settle(n.caughtUp(1, 2, 3, 4, 5), "all have all")
		n.drop = isolate(3)
		n.mustPropose(1, "committed")
		n.settle(n.caughtUp(1, 2, 4, 5), "the others have all")
		n.mustChange(1, remove(5))
		n.mustChange(1, remove(4))
		for _, id := range []NodeID{4, 5} {
			n.tick(1)
			n.deliver()
			n.replace(id)
			n.drop = isolate(3, 4, 5)
			if back {
				n.mustChange(1, n.addPresent(id))
			}
		}
		n.drop = isolate(1, 2)
		for range 20 * testElection {
			n.tick(3, 4, 5)
			n.deliver()
		}
		for _, id := range []NodeID{3, 4, 5} {
			if leads := n.nodes[id].r.rawNode.BasicStatus().RaftState == raft.StateLeader; leads {
				t.Fatalf("node %d leads without the committed entries", id)
			}
		}
		if term := n.nodes[3].r.Status().Term; term > n.nodes[1].r.leadership.leadingTerm {
			t.Errorf("node 3 got as far as term %d", term)
		}
		n.drop = nil
		for _, id := range []NodeID{4, 5} {
			n.mustChange(1, n.addPresent(id))
			n.settle(n.caughtUp(1, id), "it catches up")
			n.mustChange(1, promote(id))
		}
		n.mustPropose(1, "five again")
		n.settle(n.caughtUp(1, 2, 3, 4, 5), "all have all again")
		n.drop = isolate(1, 2)
		n.elect(4) // the new log has caught up, so node 4 may lead
	}
}

// R21: acknowledgements of the removed replica arrive late. The leader must not take them for
// those of the new one.
func TestR21LateAnswersOfARemovedReplica(t *testing.T) {
	for _, late := range []raftpb.MessageType{raftpb.MsgAppResp, raftpb.MsgHeartbeatResp} {
		n := newTestNet(t, 3)
		n.elect(1)
		n.settle(n.caughtUp(1, 2, 3), "all have all")
		var kept []raftpb.Message
		n.drop = func(m raftpb.Message) bool {
			if m.From == 3 && m.Type == late {
				kept = append(kept, m)
			}
			return false
		}
		for i := range 10 {
			n.mustPropose(1, fmt.Sprint("entry ", i))
		}
		n.tick()
		n.deliver()
		n.drop = nil
		n.mustChange(1, remove(3))
		n.replace(3)
		n.drop = isolate(3)
		n.mustChange(1, n.addPresent(3))
		n.turn(1, func(r *Replica) { r.handleMessages(n.now, kept) })
		if p := n.progressOf(1, 3); len(kept) == 0 || p.MatchIndex > 0 || p.RecentlyActive {
			t.Fatalf("%+v after %d late answers", p, len(kept))
		}
		n.drop = nil
		n.mustPropose(1, "after")
		n.settle(n.caughtUp(1, 3), "it catches up")
		n.mustChange(1, promote(3))
		n.drop = isolate(2)
		n.mustPropose(1, "with its vote")
	}
}

// R21: v0.2.0 has deleted a log that ended at entry 2, and has started the replica again under the
// same id. A late snapshot has made it a voter.
func TestR21TombstoneOfFormat4StillBinds(t *testing.T) {
	n := newTestNet(t, 3)
	node := n.nodes[3]
	st := node.store.DurableState(1)
	st.TombstoneEntry = storage.EntryID{Index: 2, Term: 2}
	var err error
	node.r, err = newReplica(node.r.config, st)
	n.must(err)
	n.drop = isolate(3)
	n.elect(1)
	for range 10 * testElection {
		n.tick(3)
	}
	n.drop = nil
	for _, kind := range []raftpb.MessageType{raftpb.MsgPreVote, raftpb.MsgVote} {
		n.pass(n.nodes[2], raftpb.Message{Type: kind, From: 2, To: 3, Term: 2, Index: 1, LogTerm: 1})
	}
	if len(node.sent) > 0 {
		t.Fatalf("the replica campaigns or votes: %+v", node.sent)
	}
	n.drop = isolate(1)
	n.elect(2) // its log is as good as the deleted one
	n.settle(n.caughtUp(2, 3), "it catches up")
	n.elect(3)
}

// A replica can be removed and added again several times.
func TestReplicaIsAddedAndRemovedRepeatedly(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	for i := range 3 {
		n.mustPropose(1, fmt.Sprint("round ", i))
		n.mustChange(1, remove(3))
		if i == 1 { // the node has missed the removal, and still has the log
			n.nodes[3].number++
			n.start(n.nodes[3])
		} else {
			n.replace(3)
		}
		n.mustChange(1, n.addPresent(3))
		n.settle(n.caughtUp(1, 3), "it catches up")
		n.mustChange(1, promote(3))
		n.change(1, addLearner(3)).want(t, "a second replica on the node", ErrOtherReplica)
		n.tick(1)
		n.deliver()
		n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 3) })
		n.settle(func() bool { return n.nodes[1].r.Status().Leader == 3 }, "it takes over")
		n.mustPropose(3, "another term")
		n.elect(1)
	}
}

func TestLeaderForgetsTheAnswersOfARemovedMember(t *testing.T) {
	n := startTestNet(t, 3, 1000)
	n.elect(1)
	n.tick()
	n.deliver()
	contacts := &n.nodes[1].r.contacts
	remembered := func() (response, caughtUp bool) {
		_, response = contacts.lastResponseAt[3]
		_, caughtUp = contacts.caughtUpAt[3]
		return response, caughtUp
	}
	if response, caughtUp := remembered(); !response || !caughtUp {
		t.Fatal("node 3 has not answered: this tests nothing")
	}
	n.drop = isolate(3)
	n.mustChange(1, remove(3))
	if response, caughtUp := remembered(); response || caughtUp {
		t.Errorf("the leader remembers that node 3 has answered: %v, and had caught up: %v", response, caughtUp)
	}
}

func TestStopAnswersChanges(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.nodes[1].slow = true
	for range maxPendingWrites {
		n.propose(1, "x")
	}
	waits := n.change(1, addLearner(4))
	if waits.done {
		t.Fatalf("%+v: the test did not reach its intended case", *waits)
	}
	n.nodes[1].r.Stop(n.now)
	waits.want(t, "a change that waits", ErrStopped)
}

func TestChangesHaveNames(t *testing.T) {
	c := MemberChange{AddLearners: []ReplicaID{NewReplicaID(6, 1)}, Promote: []NodeID{4, 5}, Remove: []NodeID{3}}
	if got, want := c.String(), "add node 6 as a learner, promote node 4, promote node 5, remove node 3"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A learner with the whole log was unreachable for a moment. It can be promoted even if
// no new entry is written.
func TestLearnerOfAnIdleGroupIsPromoted(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.join(4)
	n.mustChange(1, addLearner(4))
	n.settle(n.caughtUp(1, 4), "the learner has everything")
	n.tick()
	n.deliver()
	n.turn(1, func(r *Replica) { r.ReportUnreachable(4) })
	n.mustChange(1, promote(4))
}

// A node is removed and deletes its replica. Then the leader dies, and the others crash
// before the next write. If they had forgotten the removal, two of four voters would
// never be a quorum.
// Covers a departure from raft's contract (R2): a new commit index waits for the next write.
func TestRemovalIsKnownAfterACrash(t *testing.T) {
	n := newTestNet(t, 4)
	n.elect(2)
	// The write of any entry behind the change would make the commit index durable too.
	n.drop = func(m raftpb.Message) bool {
		return slices.ContainsFunc(m.Entries, func(e raftpb.Entry) bool { return e.Type == raftpb.EntryNormal })
	}
	n.change(2, remove(1))
	n.settle(func() bool { return !n.nodes[3].r.names(1) && !n.nodes[4].r.names(1) }, "all have applied it")
	n.drop = isolate(1, 2)
	for _, id := range []NodeID{3, 4} {
		node := n.nodes[id]
		node.store = node.store.Crash(0)
		n.start(node)
	}
	n.settle(func() bool { return n.nodes[3].sm.leads+n.nodes[4].sm.leads > 0 }, "one of the two that are left leads")
}

// names reports whether node is a voter in this replica's configuration.
func (r *Replica) names(node NodeID) bool { return slices.Contains(r.members.voters, node) }

// R21: a removed member learns of its removal, even if the leader's disk is slower than those
// of the others, or the last messages are lost.
func TestRemovedMemberLearnsOfItsRemoval(t *testing.T) {
	for _, lost := range []bool{false, true} {
		n := newTestNet(t, 3)
		n.elect(1)
		n.nodes[1].slow = true
		c := n.change(1, remove(3))
		n.deliver()
		n.nodes[1].slow = false
		if lost {
			n.drop = isolate(3)
		}
		n.flush(1)
		n.tick(1) // an append without entries may be delayed for a moment
		n.deliver()
		if lost == !n.nodes[3].r.isVoter() {
			t.Errorf("messages lost: %t, node 3 is a voter: %t", lost, n.nodes[3].r.isVoter())
		}
		n.drop = nil
		n.settle(func() bool { return c.done && !n.nodes[3].r.isVoter() }, "node 3 learns of its removal")
	}
}

// A node that has missed its removal starts its next replica on the old log, which still names the node.
func TestReplicaOnAnEarlierLogIsNoMember(t *testing.T) {
	n := newTestNet(t, 3)
	node := n.nodes[3]
	config := node.r.config
	config.ID = NewReplicaID(3, 1)
	next, err := newReplica(config, node.store.DurableState(1))
	n.must(err)
	if node.r.Status().IsReplacement || !next.Status().IsReplacement {
		t.Errorf("the first replica has %+v, the next one %+v", node.r.Status(), next.Status())
	}
}
