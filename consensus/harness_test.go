package consensus

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

const (
	testTick     = 100 * time.Millisecond
	testElection = 5
	keptEntries  = defaultKeptEntries
)

const undecodableEntry = "\xff"

// listMachine is a StateMachine that keeps the list of the applied entries.
type listMachine struct {
	list     []string
	leads    uint64 // term of the last StartLeading, 0 after StopLeading
	follows  int
	resumed  time.Duration
	expected []any      // queries that ExpectQuery got
	proposes []Proposal // returned by the next CollectProposals
	onApply  func()     // may be nil
	// hasNewFormat is cleared by Snapshot.
	hasNewFormat bool
}

// CheckEntry refuses the data of undecodableEntry.
func (m *listMachine) CheckEntry(data []byte) error {
	if string(data) == undecodableEntry {
		return errors.New("not decodable")
	}
	return nil
}

func (m *listMachine) Apply(_ time.Duration, e Entry) any {
	m.list = append(m.list, string(e.Data))
	if m.onApply != nil {
		m.onApply()
	}
	if e.DropsResult {
		return nil
	}
	return fmt.Sprintf("%s@%d", e.Data, e.Index)
}
func (m *listMachine) Query(_, _ time.Duration, q any) any {
	return slices.Contains(m.list, q.(string))
}
func (m *listMachine) StartLeading(_ time.Duration, term uint64) { m.leads = term }
func (m *listMachine) StopLeading()                              { m.leads = 0; m.follows++ }
func (m *listMachine) ExpectQuery(_ time.Duration, q any)        { m.expected = append(m.expected, q) }
func (m *listMachine) CollectProposals(_, resumed time.Duration) ([]Proposal, time.Duration) {
	m.resumed = resumed
	p := m.proposes
	m.proposes = nil
	return p, 0
}
func (m *listMachine) HasNewFormat() bool { return m.hasNewFormat }
func (m *listMachine) Snapshot() Snapshot {
	m.hasNewFormat = false
	return listSnapshot(slices.Clone(m.list))
}
func (m *listMachine) Restore(r io.Reader) (func(), error) {
	b, err := io.ReadAll(r)
	if err != nil {
		return nil, err
	}
	var list []string
	for len(b) > 0 {
		if len(b) < 4 || uint64(len(b)-4) < uint64(binary.BigEndian.Uint32(b)) {
			return nil, errors.New("not a list")
		}
		n := binary.BigEndian.Uint32(b)
		list = append(list, string(b[4:4+n]))
		b = b[4+n:]
	}
	return func() { m.list = list }, nil
}

type listSnapshot []string

func (s listSnapshot) Encode(w io.Writer) error {
	var b bytes.Buffer
	for _, x := range s {
		b.Write(binary.BigEndian.AppendUint32(nil, uint32(len(x))))
		b.WriteString(x)
	}
	_, err := w.Write(b.Bytes())
	return err
}

// testNode is one replica with a store that the test can slow down.
type testNode struct {
	id            NodeID
	number        uint32 // of the replica
	r             *Replica
	sm            *listMachine
	store         *memstore.Store
	slow          bool // writes wait for flush
	busy          bool // each event gives the replica one turn only, even if HasMoreWork is set
	pendingWrites []ReplicaWrite
	sent          []raftpb.Message
	snapshot      *SnapshotRequest
	install       *storage.SnapshotMeta
}

// testNet runs the replicas of one group without goroutines: a replica has a turn when
// the test calls turn, deliver moves messages, and tick advances the time.
type testNet struct {
	t     *testing.T
	now   time.Duration
	nodes map[NodeID]*testNode
	order []NodeID
	// drop reports whether the network loses a message.
	drop     func(m raftpb.Message) bool
	snapshot uint64 // snapshotBytes of the replicas
	replay   ReplayBounds
}

func newTestNet(t *testing.T, voters int) *testNet {
	return startTestNet(t, voters, 1<<40)
}

func startTestNet(t *testing.T, voters int, snapshotBytes uint64) *testNet {
	n := &testNet{t: t, now: time.Second, nodes: map[NodeID]*testNode{}, snapshot: snapshotBytes}
	var ids []NodeID
	for i := range voters {
		ids = append(ids, NodeID(i+1))
	}
	for _, id := range ids {
		n.add(id, ids)
	}
	return n
}

func (n *testNet) add(id NodeID, voters []NodeID) *testNode {
	node := &testNode{id: id, store: memstore.New()}
	n.nodes[id] = node
	n.order = append(n.order, id)
	sm := &listMachine{}
	_, err := CreateInitialState(1, voters, (sm).Snapshot(), node.store)
	n.must(err)
	n.start(node)
	return node
}

// join starts a node with an empty store that is not a member yet.
func (n *testNet) join(id NodeID) *testNode {
	n.t.Helper()
	node := &testNode{id: id, store: memstore.New()}
	n.nodes[id] = node
	n.order = append(n.order, id)
	n.start(node)
	return node
}

// start opens the replica on the node's store.
func (n *testNet) start(node *testNode) {
	n.t.Helper()
	var err error
	node.sm = &listMachine{}
	node.r, err = OpenReplica(ReplicaConfig{
		ID: NewReplicaID(node.id, node.number), Boot: 7, Group: 1, StateMachine: node.sm, Store: node.store,
		Heartbeat: testTick, ElectionTimeout: testElection * testTick, SnapshotBytes: n.snapshot, KeptEntries: keptEntries, ReplayBounds: n.replay,
		Now: func() time.Duration { return n.now }, Logger: zerolog.Nop(),
	})
	n.must(err)
	node.pendingWrites, node.sent, node.snapshot, node.install = nil, nil, nil, nil
}

func (n *testNet) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// turn calls event on a replica, and runs its turns until there is no more work.
func (n *testNet) turn(id NodeID, event func(r *Replica)) {
	n.t.Helper()
	node := n.nodes[id]
	for more := true; more; {
		node.r.beginTurn(n.now)
		if event != nil {
			event(node.r)
			event = nil
		}
		out := node.r.finishTurn(n.now)
		node.sent = append(node.sent, out.Messages...)
		node.pendingWrites = append(node.pendingWrites, out.Writes...)
		if out.TakeSnapshot != nil {
			node.snapshot = out.TakeSnapshot
		}
		if out.InstallSnapshot != nil {
			node.install = out.InstallSnapshot
		}
		_, err := node.r.CheckMembers()
		n.must(err)
		more = out.HasMoreWork && !node.busy
	}
	if !node.slow {
		n.flush(id)
	}
}

// flush carries out the pending writes of a node.
func (n *testNet) flush(id NodeID) {
	n.t.Helper()
	node := n.nodes[id]
	for len(node.pendingWrites) > 0 {
		w := node.pendingWrites[0]
		node.pendingWrites = node.pendingWrites[1:]
		n.must(node.store.Write([]storage.GroupWrite{w.GroupWrite}, w.Sync))
		n.turn(id, func(r *Replica) { r.handleDurableWrites(w.WriteNumber) })
	}
}

// deliver moves messages until there are none left.
func (n *testNet) deliver() {
	n.t.Helper()
	for moved := true; moved; {
		moved = false
		for _, id := range n.order {
			node := n.nodes[id]
			messages := node.sent
			node.sent = nil
			for _, m := range messages {
				moved = n.pass(node, m) || moved
			}
			n.files(node)
		}
	}
}

// pass delivers one message. It returns false if the message is lost.
func (n *testNet) pass(from *testNode, m raftpb.Message) bool {
	n.t.Helper()
	to := n.nodes[NodeOf(m.To)]
	if to == nil || n.drop != nil && n.drop(m) {
		return false
	}
	if m.Type == raftpb.MsgSnap {
		n.copySnapshot(from, to, m)
	}
	// Encode and decode the message, as the transport does.
	raw, err := m.Marshal()
	n.must(err)
	var got raftpb.Message
	n.must(got.Unmarshal(raw))
	n.turn(to.id, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{got}) })
	n.files(to)
	return true
}

// files writes and reads snapshot files, as a Group does in the background.
func (n *testNet) files(node *testNode) {
	if t := node.snapshot; t != nil {
		node.snapshot = nil
		meta := t.Meta
		n.must(WriteSnapshot(node.store, 1, &meta, t.State))
		n.turn(node.id, func(r *Replica) { r.SnapshotWritten(n.now, meta) })
	}
	if meta := node.install; meta != nil {
		node.install = nil
		install, err := ReadSnapshot(node.store, 1, *meta, node.sm)
		n.must(err)
		n.turn(node.id, func(r *Replica) { r.SnapshotRestored(n.now, *meta, install) })
	}
}

func (n *testNet) copySnapshot(from, to *testNode, m raftpb.Message) {
	meta, err := DecodeSnapshotMeta(m.Snapshot)
	n.must(err)
	src, err := from.store.OpenSnapshot(1, meta)
	n.must(err)
	dst, err := to.store.CreateSnapshot(1, meta.Index)
	n.must(err)
	_, err = io.Copy(dst, src)
	n.must(err)
	n.must(dst.Close())
	n.turn(from.id, func(r *Replica) { r.ReportSnapshot(ReplicaID(m.To), true) })
}

// tick advances the time by one heartbeat interval, and ticks the named nodes, or all if
// none is named.
func (n *testNet) tick(ids ...NodeID) {
	if len(ids) == 0 {
		ids = n.order
	}
	n.now += testTick
	for _, id := range ids {
		n.turn(id, func(r *Replica) { r.handleTick(n.now) })
	}
}

// elect makes a node the leader, as by a transfer of the leadership.
func (n *testNet) elect(id NodeID) {
	n.t.Helper()
	for range 3 {
		node := n.nodes[id]
		now := raftpb.Message{Type: raftpb.MsgTimeoutNow, From: node.r.id, To: node.r.id, Term: node.r.rawNode.BasicStatus().Term}
		n.turn(id, func(r *Replica) { r.handleMessages(n.now, []raftpb.Message{now}) })
		n.deliver()
		if node.sm.leads != 0 {
			return
		}
	}
	n.t.Fatalf("node %d does not come to lead", id)
}

// outcome is the result of a proposal or query.
type outcome struct {
	done   bool
	result any
	err    error
}

func (o *outcome) set(result any, err error) {
	if o.done {
		panic("answered twice")
	}
	*o = outcome{true, result, err}
}

func (n *testNet) propose(id NodeID, data string) *outcome {
	o := &outcome{}
	n.turn(id, func(r *Replica) { r.queueProposals([]Proposal{{Data: []byte(data), Done: o.set}}) })
	return o
}

func (n *testNet) query(id NodeID, q string) *outcome {
	o := &outcome{}
	n.turn(id, func(r *Replica) { r.handleQueries(n.now, []Query{{MachineQuery: q, ReceivedAt: n.now, Done: o.set}}) })
	return o
}

// isolate drops all messages from and to the named nodes.
func isolate(ids ...NodeID) func(m raftpb.Message) bool {
	return func(m raftpb.Message) bool {
		return slices.Contains(ids, NodeOf(m.From)) || slices.Contains(ids, NodeOf(m.To))
	}
}

func (o *outcome) want(t *testing.T, what string, result any) {
	t.Helper()
	if !o.done || o.err != nil || o.result != result {
		t.Fatalf("%s: got %+v, want %v", what, *o, result)
	}
}

func (o *outcome) wantNotLeader(t *testing.T, what string) {
	t.Helper()
	var not *NotLeaderError
	if !o.done || !errors.As(o.err, &not) {
		t.Fatalf("%s: got %+v, want a NotLeaderError", what, *o)
	}
}

func (o *outcome) wantOpen(t *testing.T, what string) {
	t.Helper()
	if o.done {
		t.Fatalf("%s: answered %+v already", what, *o)
	}
}
