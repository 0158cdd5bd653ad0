package consensus

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/transport"
	"lockd/internal/testing/badraft"
	"lockd/internal/testing/soak"
)

// replicaState is the state that a refused message must not change.
type replicaState struct {
	hard     raftpb.HardState
	role     raft.StateType
	last     uint64
	applied  uint64
	proposed int
	conf     raftpb.ConfState
}

func stateOf(n *testNode) replicaState {
	st := n.r.rawNode.BasicStatus()
	return replicaState{st.HardState, st.RaftState, n.r.log.lastIndex, n.r.applied.Index, len(n.sm.list), n.r.members.confState}
}

// For each message between replicas, an invalid one is sent too. It must not change any
// state, and the group must continue to serve.
func TestMessagesThatNoReplicaSends(t *testing.T) {
	const seed = 1
	rng := rand.New(rand.NewPCG(seed, seed))
	n := startTestNet(t, 3, 1000)
	refused := uint64(0)
	n.drop = func(m raftpb.Message) bool {
		to := n.nodes[NodeID(m.To)]
		before := stateOf(to)
		bad := badraft.DistortMessage(rng, m)
		n.turn(to.id, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{bad}) })
		if after := stateOf(to); !reflect.DeepEqual(before, after) {
			t.Fatalf("%+v\nchanged\n%+v\nto\n%+v", bad, before, after)
		}
		refused++
		return false
	}
	n.elect(1)
	for i := range 200 {
		n.mustPropose(1+NodeID(i/100), "a")
		n.tick()
		if i == 99 {
			n.turn(1, func(r *Replica) { r.TransferLeader(n.now, 2) })
			n.deliver()
		}
	}
	n.settle(n.caughtUp(2, 1, 3), "all have the log")
	got := uint64(0)
	for _, id := range n.order {
		got += n.nodes[id].r.RefusedMessages()
	}
	if got < refused*9/10 || refused < 1000 { // responses to a former leader are ignored, not refused
		t.Errorf("%d of %d messages were refused", got, refused)
	}
}

// A replica without connections to the others gets random messages of every type. Some
// are valid, some contradict its log. None may make it panic.
func TestNoMessageEndsAReplica(t *testing.T) {
	for i := range soak.Size[uint64](100, 3000) {
		beset(t, soak.Seed(0)+i)
	}
}

func beset(t *testing.T, seed uint64) {
	t.Helper()
	defer func() {
		if p := recover(); p != nil {
			t.Errorf("seed %d", seed)
			panic(p)
		}
	}()
	rng := rand.New(rand.NewPCG(seed, seed))
	n := startTestNet(t, 3, 500)
	n.elect(1)
	n.mustPropose(1, "a")
	n.drop = func(raftpb.Message) bool { return true }
	n.join(4) // node 4 has no data yet
	victim := n.nodes[1+NodeID(rng.IntN(4))]
	for range 200 {
		victim.busy, victim.slow = rng.IntN(3) == 0, rng.IntN(3) == 0
		var m []raftpb.Message
		for range 1 + rng.IntN(3) {
			m = append(m, randomMessage(t, rng, victim))
		}
		n.turn(victim.id, func(r *Replica) { r.handleMessages(n.now, m) })
		if rng.IntN(4) == 0 {
			n.tick(victim.id)
		}
		n.deliver()
	}
}

// randomConfChange returns the data of a change of one member or several ones, or of the end of
// a joint configuration.
func randomConfChange(rng *rand.Rand) (data []byte) {
	single := func() raftpb.ConfChangeSingle {
		return raftpb.ConfChangeSingle{Type: raftpb.ConfChangeType(rng.IntN(5)), NodeID: rng.Uint64N(5)}
	}
	switch rng.IntN(3) {
	case 0:
		c := raftpb.ConfChange{Type: single().Type, NodeID: single().NodeID}
		data, _ = c.Marshal()
	case 1:
		c := raftpb.ConfChangeV2{Transition: raftpb.ConfChangeTransition(rng.IntN(4))}
		for range rng.IntN(4) {
			c.Changes = append(c.Changes, single())
		}
		data, _ = c.Marshal()
	}
	return data
}

// randomMessage returns a message with random numbers. Most are close to those of the
// receiver.
func randomMessage(t *testing.T, rng *rand.Rand, to *testNode) raftpb.Message {
	t.Helper()
	st := to.r.rawNode.BasicStatus()
	near := func(v uint64) uint64 {
		switch rng.IntN(100) {
		case 0:
			return rng.Uint64()
		case 1:
			return 0
		case 2:
			return math.MaxUint64
		case 3:
			return 1<<48 - 1
		}
		return max(v, 1) + rng.Uint64N(3) - 1
	}
	term, last := st.Term, to.r.log.lastIndex
	if rng.IntN(8) == 0 {
		term = near(term)
	}
	m := raftpb.Message{
		Type: raftpb.MessageType(rng.IntN(21) - 1), To: uint64(to.id), From: 1 + rng.Uint64N(5),
		Term: term, LogTerm: near(st.Term), Index: near(last), Commit: near(st.Commit),
		Reject: rng.IntN(3) == 0, RejectHint: near(last),
	}
	if rng.IntN(4) > 0 { // the message fits the log
		m.Index = min(st.Commit, last) + rng.Uint64N(last-min(st.Commit, last)+1)
		m.LogTerm, _ = to.r.log.Term(m.Index)
	}
	if rng.IntN(4) == 0 {
		m.Context = []byte("CampaignTransfer")
	}
	for i := range rng.Uint64N(4) {
		e := raftpb.Entry{Index: m.Index + 1 + i, Term: term, Data: []byte("x")}
		if rng.IntN(8) == 0 {
			e.Index, e.Term = near(last), near(term)
		}
		if rng.IntN(4) == 0 {
			e.Type, e.Data = raftpb.EntryType(rng.IntN(4)), randomConfChange(rng)
		}
		m.Entries = append(m.Entries, e)
	}
	if m.Type == raftpb.MsgSnap {
		meta := storage.SnapshotMeta{Index: near(last), Term: near(term)}
		for range rng.IntN(4) {
			meta.ConfState.Voters = append(meta.ConfState.Voters, rng.Uint64N(5))
			if rng.IntN(2) == 0 {
				meta.ConfState.VotersOutgoing = append(meta.ConfState.VotersOutgoing, rng.Uint64N(5))
			}
		}
		if err := WriteSnapshot(to.store, 1, &meta, listSnapshot{}); err != nil { // the file always arrives before the message
			t.Fatal(err)
		}
		m.Snapshot = snapshotMessage(meta)
	}
	return m
}

// A node gets invalid messages from its peers, messages with a wrong sender, and
// snapshots without a file. It must refuse them, and the cluster must continue to serve.
func TestNodeRefusesWhatNoReplicaSends(t *testing.T) {
	const seed = 1
	rng := rand.New(rand.NewPCG(seed, seed))
	c := newLiveCluster(t, 3) // the test fails if a node ends
	c.mustPropose(1, "before")
	term := c.leader(1).Status().Term
	types := []raftpb.MessageType{raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap, raftpb.MsgVote, raftpb.MsgAppResp}
	for i := range 3000 {
		to := 1 + NodeID(i%3)
		from := uint64(to%3 + 1)
		g := c.nodes[to].Group(1)
		m := raftpb.Message{Type: types[rng.IntN(len(types))], From: from, To: uint64(to), Term: g.Status().Term, Index: g.CommitIndex(), LogTerm: 1}
		m.Snapshot = snapshotMessage(storage.SnapshotMeta{Index: 1 << 20, Term: 1, ConfState: raftpb.ConfState{Voters: []uint64{1, 2, 3}}})
		h := (*transportHandler)(c.nodes[to].Node)
		switch before := g.RefusedMessages(); {
		case m.Type == raftpb.MsgSnap && rng.IntN(2) == 0:
			head := transport.SnapshotHeader{Group: 1, Message: badraft.DistortMessage(rng, m)}
			if err := h.ReceiveSnapshot(from, head, strings.NewReader("")); err == nil || g.RefusedMessages() == before {
				t.Fatalf("a snapshot with %+v was taken", head)
			}
		case m.Type == raftpb.MsgSnap:
			h.ReceiveMessages(from, []transport.GroupMessage{{Group: 1, Message: m}}) // without its file
			if g.RefusedMessages() == before {
				t.Fatal("a snapshot without its file was taken")
			}
		case rng.IntN(4) == 0:
			h.ReceiveMessages(from%3+1, []transport.GroupMessage{{Group: 1, Message: m}})
			if g.RefusedMessages() == before {
				t.Fatal("a message under another name was taken")
			}
		case m.Type != raftpb.MsgHeartbeat || g.Status().Leader == NodeID(from):
			h.ReceiveMessages(from, []transport.GroupMessage{{Group: 1, Message: badraft.DistortMessage(rng, m)}})
		}
	}
	c.mustPropose(1, "after")
	if got := c.leader(1).Status().Term; got > term+100 {
		t.Errorf("the term went from %d to %d", term, got)
	}
	if c.refusals.Load() == 0 {
		t.Error("no refusal was reported")
	}
}

// A complete snapshot arrives, but the state machine cannot read it. The node must refuse
// it and keep its state.
func TestNodeRefusesASnapshotThatItsMachineCannotRead(t *testing.T) {
	c := newLiveCluster(t, 3) // the test fails if a node ends
	c.mustPropose(1, "before")
	leader := c.leader(1)
	from := leader.Status().Leader
	to := from%3 + 1
	g := c.nodes[to].Group(1)
	const content = "no list"
	meta := storage.SnapshotMeta{
		Index: g.CommitIndex() + 1000, Term: leader.Status().Term, ConfState: raftpb.ConfState{Voters: []uint64{1, 2, 3}},
		SizeBytes: uint64(len(content)), Checksum: xxhash.Sum64String(content),
	}
	m := raftpb.Message{Type: raftpb.MsgSnap, From: uint64(from), To: uint64(to), Term: meta.Term, Snapshot: snapshotMessage(meta)}
	head := transport.SnapshotHeader{Group: 1, Message: m, SizeBytes: meta.SizeBytes, Checksum: meta.Checksum}
	if err := (*transportHandler)(c.nodes[to].Node).ReceiveSnapshot(uint64(from), head, strings.NewReader(content)); err == nil {
		t.Error("the snapshot was taken")
	}
	c.mustPropose(1, "after")
}

// An entry that the state machine cannot decode would end the process at each start, if a
// replica took it into its log.
func TestReplicaRefusesEntriesThatItsMachineCannotDecode(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	two := n.nodes[2]
	last := two.r.log.lastIndex
	term := two.r.Status().Term
	for _, data := range []string{undecodableEntry, "a"} {
		m := raftpb.Message{
			Type: raftpb.MsgApp, From: 1, To: 2, Term: term, LogTerm: term, Index: last,
			Entries: []raftpb.Entry{{Index: last + 1, Term: term, Data: []byte(data)}},
		}
		n.turn(2, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{m}) })
		if taken := two.r.log.lastIndex > last; taken != (data == "a") {
			t.Errorf("%q: taken: %v", data, taken)
		}
	}
	if got := two.r.RefusedMessages(); got != 1 {
		t.Errorf("%d messages were refused", got)
	}
}

// A leader hears of a new leader, and is asked to transfer the leadership in the same
// turn. It must not forward that request to the new leader.
func TestTransferOfALostLeadership(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	beat := raftpb.Message{Type: raftpb.MsgHeartbeat, From: 3, To: 1, Term: n.nodes[1].r.Status().Term + 1}
	n.turn(1, func(r *Replica) {
		r.handleMessages(n.now, []raftpb.Message{beat})
		r.TransferLeader(n.now, 2)
	})
	for _, m := range n.nodes[1].sent {
		if m.Type != raftpb.MsgHeartbeatResp {
			t.Errorf("it sends %s to node %d", m.Type, m.To)
		}
	}
}

// A message with a term just below maxTerm must not prevent all later elections.
func TestGroupGoesOnFromTheGreatestTerm(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	beat := raftpb.Message{Type: raftpb.MsgHeartbeat, From: 3, To: 2, Term: maxTerm}
	n.turn(2, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{beat}) })
	if got := n.nodes[2].r.Status().Term; got >= maxTerm {
		t.Fatalf("a heartbeat has raised the term to %d", got)
	}
	beat.Term--
	n.turn(2, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{beat}) })
	n.settle(func() bool {
		for _, node := range n.nodes {
			if node.sm.leads >= maxTerm {
				return true
			}
		}
		return false
	}, "a node leads in a later term")
}

// A candidate may be a member that this replica does not know yet (raft thesis, section
// 4.1).
func TestVoteForACandidateThatIsNotNamedYet(t *testing.T) {
	n := newTestNet(t, 3)
	n.elect(1)
	two := n.nodes[2]
	ask := raftpb.Message{
		Type: raftpb.MsgVote, From: 4, To: 2, Term: two.r.Status().Term + 1, LogTerm: two.r.Status().Term, Index: two.r.log.lastIndex + 1,
		Context: []byte("CampaignTransfer"),
	}
	n.turn(2, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{ask}) })
	if len(two.sent) != 1 || two.sent[0].Type != raftpb.MsgVoteResp || two.sent[0].To != 4 || two.sent[0].Reject {
		t.Errorf("node 4 gets %+v", two.sent)
	}
}

// A panic does not prove that the data are damaged, so the error must advise to keep
// them. Only an error of the store does, and it has its own advice.
func TestPanicDoesNotCondemnTheData(t *testing.T) {
	const keep = "Keep the data directory"
	for name, c := range map[string]struct {
		panics any
		keep   bool
	}{
		"a text":              {"tocommit(7) is out of range", true},
		"an error":            {errBroken, true},
		"a damaged store":     {fmt.Errorf("entry 7: %w", storage.ErrCorrupt), false},
		"an outdated program": {&OutdatedError{errBroken}, false},
	} {
		var got error
		n := &Node{cfg: Config{Fatal: func(err error) { got = err }}, log: zerolog.Nop()}
		func() {
			defer n.failOnPanic(1)
			panic(c.panics)
		}()
		if got == nil || strings.Contains(got.Error(), keep) != c.keep || strings.Contains(got.Error(), "aside") {
			t.Errorf("%s: the node ends with %v", name, got)
		}
	}
}
