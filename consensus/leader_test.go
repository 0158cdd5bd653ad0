package consensus

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

// A leader goes on if it is asked to transfer the leadership to a node that is dead, or that
// dies before it takes over.
func TestTransferToADeadNode(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.tick(1)
	n.deliver()
	if p := n.progressOf(1, 3); !p.CanTakeOver {
		t.Fatalf("%+v: the test did not reach its intended case", p)
	}
	n.drop = isolate(3)
	n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 3) })
	var not *NotLeaderError
	if o := n.propose(1, "a"); !errors.As(o.err, &not) {
		t.Fatalf("%+v: the test did not reach its intended case", *o)
	}
	n.turn(1, func(r *Replica) { r.PeerDisconnected(n.now, 3) })
	goesOn := func(what string) {
		t.Helper()
		o := n.propose(1, "b")
		n.deliver()
		if !o.done || o.err != nil {
			t.Errorf("%s: a proposal gets %+v", what, *o)
		}
	}
	goesOn("the node was killed")
	n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 3) })
	goesOn("it is asked again")

	n.drop = nil
	n.tick(1)
	n.deliver()
	n.drop = isolate(3) // node 3 hangs, and its connections stay open
	for range maxTransferSilence + 1 {
		n.tick(1, 2)
		n.deliver()
	}
	n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 3) })
	goesOn("the node is silent")
}

func TestTransfer(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.tick(1)
	n.deliver() // the answers to the heartbeats show that node 3 can take over
	n.turn(2, func(r *Replica) { r.TransferLeader(n.now, 3) })
	if sent := n.nodes[2].sent; len(sent) > 0 {
		t.Fatalf("a follower sent %s", sent[0].Type)
	}
	n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 3) })
	if got := n.nodes[1].r.notLeaderError(); got.Leader != 3 {
		t.Errorf("while it hands over, the leader names %d", got.Leader)
	}
	o := n.propose(1, "a")
	var not *NotLeaderError
	if !errors.As(o.err, &not) || not.Leader != 3 {
		t.Errorf("while it hands over, a proposal gets %+v", *o)
	}
	n.deliver()
	if n.nodes[3].sm.leads == 0 {
		t.Error("node 3 does not lead")
	}
}

// The leader's process has ended, and its connections have closed. Another node leads at once, or a
// heartbeat later if the first candidate lacks an entry.
func TestFollowersNoticeAStoppedLeader(t *testing.T) {
	fastest := time.Hour
	for _, behind := range []NodeID{2, 3} {
		n := newTestNet(t, 3)
		n.elect(1)
		n.tick()
		n.deliver()
		n.drop = isolate(behind)
		n.mustPropose(1, "a")
		n.drop = isolate(1)
		for _, id := range []NodeID{2, 3} {
			n.turn(id, func(r *Replica) { r.PeerDisconnected(n.now, 1) })
		}
		began := n.now
		for n.nodes[2].sm.leads == 0 && n.nodes[3].sm.leads == 0 {
			if n.now += testTick / 10; n.now > began+2*testTick {
				t.Fatalf("no node leads after two heartbeats, if node %d is behind", behind)
			}
			n.turn(2, nil)
			n.turn(3, nil)
			n.deliver()
		}
		fastest = min(fastest, n.now-began)
	}
	if fastest > testTick/5 {
		t.Errorf("the first candidate leads after %v", fastest)
	}
}

// A follower whose turn comes while it writes committed entries campaigns when it has applied them.
func TestFollowerCampaignsAfterItsWrite(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.nodes[3].slow = true
	n.mustPropose(1, "a")
	n.mustPropose(1, "b") // its append tells node 3 that "a" is committed
	n.drop = isolate(1)
	for _, id := range []NodeID{2, 3} {
		n.turn(id, func(r *Replica) { r.PeerDisconnected(n.now, 1) })
	}
	n.now += 2 * testTick
	if n.turn(3, nil); n.nodes[3].r.mayCampaign() {
		t.Fatal("node 3 has applied all committed entries: the test did not reach its intended case")
	}
	n.nodes[3].slow = false
	n.flush(3)
	if st := n.nodes[3].r.rawNode.BasicStatus(); st.RaftState != raft.StatePreCandidate {
		t.Errorf("node 3 is %s", st.RaftState)
	}
}

// Connections also close after a silence. On bad links, that can be before the election
// timeout, and must not depose the leader.
func TestSilentLeaderIsNotGone(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.tick()
	n.deliver()
	n.drop = isolate(1)
	for range 3 {
		n.tick(2, 3)
		n.deliver()
	}
	for _, id := range []NodeID{2, 3} {
		n.turn(id, func(r *Replica) { r.PeerDisconnected(n.now, 1) })
	}
	n.deliver()
	for _, id := range []NodeID{2, 3} {
		if st := n.nodes[id].r.Status(); st.Leader != 1 {
			t.Errorf("node %d has given up a leader that was silent for three heartbeats: %+v", id, st)
		}
	}
}

// A leader continues to lead if only one follower takes it for dead, and that follower
// follows it again.
// Covers a departure from raft's contract (R2): TickQuiesced replaces Tick.
func TestLeaderThatIsNotGone(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	term := n.nodes[1].r.leadership.leadingTerm
	for range 3 * testElection {
		n.tick()
		n.deliver()
		n.turn(2, func(r *Replica) { r.PeerDisconnected(n.now, 1) })
		n.turn(2, func(r *Replica) { r.PeerDisconnected(n.now, 3) })
		n.deliver()
	}
	n.tick()
	n.deliver()
	if st := n.nodes[2].r.Status(); n.nodes[1].sm.leads != term || st.Leader != 1 || st.Term != term {
		t.Errorf("node 1 led in term %d, and now there is %+v", term, st)
	}
}

func TestStatusAndHints(t *testing.T) {
	n := newTestNet(t, 3)
	if got := n.nodes[1].r.Status(); got.Leader != 0 || got.IsLeading || !slices.Equal(got.Voters, []NodeID{1, 2, 3}) {
		t.Errorf("before there is a leader: %+v", got)
	}
	n.elect(1)
	term := n.nodes[1].r.leadership.leadingTerm
	for _, id := range n.order {
		if got := n.nodes[id].r.Status(); got.Leader != 1 || got.IsLeading != (id == 1) || got.Term != term {
			t.Errorf("node %d: %+v", id, got)
		}
	}
	var not *NotLeaderError
	if o := n.propose(2, "a"); !errors.As(o.err, &not) || not.Leader != 1 || not.Term != term || not.Group != 1 {
		t.Errorf("the hint of a follower: %+v", *o)
	}
	n.changeMembers(1, raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode, NodeID: 1})
	if got := n.nodes[1].r.Status(); got.Leader == 1 || got.IsLeading {
		t.Errorf("a leader that was removed: %+v", got)
	}
	if o := n.propose(1, "a"); !errors.As(o.err, &not) || not.Leader == 1 {
		t.Errorf("the hint of a leader that was removed: %+v", *o)
	}
}

// A stale read reports how old it may be: the time since its replica has heard from a
// leader, or as a leader from a quorum.
func TestHeard(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	heard := func(id NodeID, want time.Duration, why string) {
		t.Helper()
		if got := n.nodes[id].r.LastContact(); got != want {
			t.Fatalf("node %d has heard at %v, want %v: %s", id, got, want, why)
		}
	}
	n.tick(1)
	n.deliver()
	n.tick(1)
	heard(1, n.now-testTick, "all have answered the last heartbeat")
	heard(3, n.now-testTick, "it got the last heartbeat")
	n.drop = isolate(2)
	n.deliver()
	n.tick(1)
	heard(1, n.now-testTick, "one of two has answered")
	heard(2, n.now-2*testTick, "nothing reaches it")
	n.drop = isolate(1)
	last := n.now - testTick
	n.deliver()
	n.tick(1)
	n.deliver()
	heard(1, last, "no peer answers")
	n.tick(3)
	heard(3, last, "a follower without messages from the others")

	n.drop = nil
	n.tick(1)
	q := n.query(1, "a")
	n.deliver()
	q.want(t, "query", false)
	heard(1, n.now, "a quorum has confirmed it")
}

func TestStaleQueryIsAnsweredAnywhereAtOnce(t *testing.T) {
	n := newTestNet(t, 3)
	n.drop = isolate(1, 2, 3)
	o := &outcome{}
	n.turn(2, func(r *Replica) { r.handleQueries(n.now, []Query{{MachineQuery: "a", AllowStale: true, Done: o.set}}) })
	o.want(t, "stale query without a leader", false)
}

func TestStopAnswersEverybody(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	n.drop = isolate(1)
	appended := n.propose(1, "a")
	asked := n.query(1, "a")
	var queued, late outcome
	r := n.nodes[1].r
	r.queueProposals([]Proposal{{Data: []byte("b"), Done: queued.set}})
	r.handleQueries(n.now, []Query{{MachineQuery: "a", Done: late.set}})
	r.Stop(n.now)
	if !errors.Is(appended.err, ErrOutcomeUnknown) {
		t.Errorf("appended proposal: %+v", *appended)
	}
	if !errors.Is(queued.err, ErrStopped) {
		t.Errorf("queued proposal: %+v", queued)
	}
	asked.wantNotLeader(t, "query before the stop")
	late.wantNotLeader(t, "query after the stop")
	if n.nodes[1].sm.follows != 1 {
		t.Error("the state machine still leads")
	}
}

// A turn applies a bounded number of entries, and asks for another turn.
func TestReplayLeavesRoomForTicks(t *testing.T) {
	n := newTestNet(t, 1)
	n.elect(1)
	node := n.nodes[1]
	var many []Proposal
	for i := range 2*defaultAppliedPerTurn + 1 {
		many = append(many, Proposal{Data: fmt.Append(nil, i), Done: func(any, error) {}})
	}
	node.slow = true
	n.turn(1, func(r *Replica) { r.queueProposals(many) })
	for len(node.pendingWrites) > 0 {
		w := node.pendingWrites[0]
		node.pendingWrites = node.pendingWrites[1:]
		n.must(node.store.Write([]storage.GroupWrite{w.GroupWrite}, w.Sync))
		before := len(node.sm.list)
		out := node.r.ProcessInbox(n.now, &ReplicaInbox{LastDurableWrite: w.WriteNumber})
		node.pendingWrites = append(node.pendingWrites, out.Writes...)
		if got := len(node.sm.list) - before; got > defaultAppliedPerTurn {
			t.Fatalf("%d entries were applied in one turn", got)
		}
		for out.HasMoreWork {
			before := len(node.sm.list)
			out = node.r.ProcessInbox(n.now, &ReplicaInbox{})
			node.pendingWrites = append(node.pendingWrites, out.Writes...)
			if got := len(node.sm.list) - before; got > defaultAppliedPerTurn {
				t.Fatalf("%d entries were applied in one turn", got)
			}
		}
	}
	if got := len(node.sm.list); got != len(many) {
		t.Errorf("%d of %d entries are applied", got, len(many))
	}
}

// A turn that applies expensive entries ends in time for the next heartbeat.
func TestExpensiveEntriesLeaveRoomForHeartbeats(t *testing.T) {
	n := newTestNet(t, 1)
	n.elect(1)
	node := n.nodes[1]
	node.sm.onApply = func() { n.now += testTick / 10 }
	var many []Proposal
	for i := range 100 {
		many = append(many, Proposal{Data: fmt.Append(nil, i), Done: func(any, error) {}})
	}
	node.slow = true
	n.turn(1, func(r *Replica) { r.queueProposals(many) })
	w := node.pendingWrites[0]
	n.must(node.store.Write([]storage.GroupWrite{w.GroupWrite}, w.Sync))
	in := &ReplicaInbox{LastDurableWrite: w.WriteNumber}
	for more := true; more; in = new(ReplicaInbox) {
		began := n.now
		more = node.r.ProcessInbox(n.now, in).HasMoreWork
		if took := n.now - began; took >= testTick {
			t.Fatalf("a turn took %v", took)
		}
	}
	if got := len(node.sm.list); got != len(many) {
		t.Errorf("%d of %d entries are applied", got, len(many))
	}
}

// One turn handles all its input: the write, the tick, the query and the task.
func TestTurnHandlesAllReceivedEvents(t *testing.T) {
	n := newTestNet(t, 1)
	n.elect(1)
	node := n.nodes[1]
	node.slow = true
	o := n.propose(1, "a")
	w := node.pendingWrites[0]
	node.pendingWrites = nil
	n.must(node.store.Write([]storage.GroupWrite{w.GroupWrite}, w.Sync))
	told := false
	var q outcome
	n.now += testTick
	node.r.ProcessInbox(n.now, &ReplicaInbox{
		LastDurableWrite: w.WriteNumber, Ticks: 1,
		Queries:     []Query{{MachineQuery: "a", ReceivedAt: n.now, Done: q.set}},
		PostedTasks: []func(time.Duration){func(now time.Duration) { told = now == n.now }},
	})
	o.want(t, "proposal whose write has returned", "a@3")
	q.want(t, "query behind it", true)
	if !told {
		t.Error("the event of the turn was not reported")
	}
	var late outcome
	out := node.r.ProcessInbox(n.now, &ReplicaInbox{Proposals: []Proposal{{Data: []byte("b"), Done: late.set}}})
	if len(out.Writes) != 1 || out.Writes[0].GroupWrite.Entries[0].Index != 4 {
		t.Errorf("the proposal makes the writes %+v", out.Writes)
	}
	late.wantOpen(t, "proposal whose write is open")
}

func TestOpenReplica(t *testing.T) {
	store := memstore.New()
	open := func(store storage.Store) (*Replica, error) {
		return OpenReplica(ReplicaConfig{
			ID: 1, Group: 4, InitialVoters: []NodeID{1, 2, 3}, StateMachine: &listMachine{}, Store: store,
			Heartbeat: testTick, ElectionTimeout: testElection * testTick, SnapshotBytes: 1 << 20, Now: func() time.Duration { return 0 }, Logger: zerolog.Nop(),
		})
	}
	r, err := open(store)
	if err != nil || r.group != 4 || r.AppliedIndex() != 1 || !slices.Equal(r.Status().Voters, []NodeID{1, 2, 3}) {
		t.Fatalf("a new group: %+v, %v", r, err)
	}
	if r.electionTicks() != testElection || r.config.Heartbeat != testTick {
		t.Errorf("ticks of %v, %d to an election", r.config.Heartbeat, r.electionTicks())
	}
	other := storage.GroupState{}
	if other, err = CreateInitialState(9, []NodeID{1}, (&listMachine{}).Snapshot(), store); err != nil || other.Group != 9 {
		t.Fatal(err)
	}
	if r, err := open(store); err != nil || r.group != 4 {
		t.Errorf("a group that is there: %+v, %v", r, err)
	}
	if _, err := open(&brokenStore{Store: memstore.New(), create: true}); !errors.Is(err, errBroken) {
		t.Errorf("a store that cannot write: %v", err)
	}
	if _, err := open(unreadableStore{store}); !errors.Is(err, errBroken) {
		t.Errorf("a store that cannot be read: %v", err)
	}
}

// unreadableStore cannot list its groups.
type unreadableStore struct{ storage.Store }

func (unreadableStore) GroupStates() ([]storage.GroupState, error) { return nil, errBroken }
