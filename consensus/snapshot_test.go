package consensus

import (
	"errors"
	"io"
	"reflect"
	"testing"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

var errBroken = errors.New("broken disk")

// brokenStore fails when a snapshot file is created or closed.
type brokenStore struct {
	storage.Store
	create, close bool
	aborted       bool
}

func (s *brokenStore) CreateSnapshot(group, index uint64) (storage.SnapshotWriter, error) {
	if s.create {
		return nil, errBroken
	}
	w, err := s.Store.CreateSnapshot(group, index)
	return &brokenWriter{w, s}, err
}

type brokenWriter struct {
	storage.SnapshotWriter
	store *brokenStore
}

func (w *brokenWriter) Close() error {
	if w.store.close {
		return errBroken
	}
	return w.SnapshotWriter.Close()
}

func (w *brokenWriter) Abort() {
	w.store.aborted = true
	w.SnapshotWriter.Abort()
}

// brokenState cannot be encoded.
type brokenState struct{}

func (brokenState) Encode(io.Writer) error { return errBroken }

func TestSnapshotErrorsAreReported(t *testing.T) {
	for _, c := range []struct {
		name    string
		store   brokenStore
		state   Snapshot
		aborted bool
	}{
		{"no file", brokenStore{create: true}, listSnapshot{"a"}, false},
		{"a state that cannot be encoded", brokenStore{}, brokenState{}, true},
		{"a file that is not durable", brokenStore{close: true}, listSnapshot{"a"}, false},
	} {
		c.store.Store = memstore.New()
		meta := storage.SnapshotMeta{Index: 5, Term: 2}
		if err := WriteSnapshot(&c.store, 1, &meta, c.state); !errors.Is(err, errBroken) {
			t.Errorf("%s: %v", c.name, err)
		}
		if c.store.aborted != c.aborted {
			t.Errorf("%s: the file was dropped: %v", c.name, c.store.aborted)
		}
		if _, err := CreateInitialState(1, []NodeID{1}, (&brokenMachine{state: c.state}).Snapshot(), &c.store); !errors.Is(err, errBroken) {
			t.Errorf("%s: a new group begins all the same: %v", c.name, err)
		}
	}
}

// brokenMachine returns any given snapshot, and reads no byte of those that it restores.
type brokenMachine struct {
	listMachine
	state Snapshot
}

func (m *brokenMachine) Snapshot() Snapshot { return m.state }

func (m *brokenMachine) Restore(io.Reader) (func(), error) { return func() {}, nil }

// A snapshot that is missing, damaged or unreadable is not restored, even if the state
// machine does not read it to the end.
func TestDamagedSnapshotIsNotRestored(t *testing.T) {
	store := memstore.New()
	meta := storage.SnapshotMeta{Index: 5, Term: 2}
	if err := WriteSnapshot(store, 1, &meta, listSnapshot{"a", "b"}); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadSnapshot(store, 1, meta, &brokenMachine{}); err != nil {
		t.Fatalf("a sound one: %v", err)
	}
	damaged, missing := meta, meta
	damaged.Checksum++
	missing.Index++
	for name, m := range map[string]storage.SnapshotMeta{"damaged": damaged, "missing": missing} {
		if install, err := ReadSnapshot(store, 1, m, &brokenMachine{}); err == nil || install != nil {
			t.Errorf("%s: restored, %v", name, err)
		}
	}
	if install, err := ReadSnapshot(store, 1, meta, &unreadable{}); !errors.Is(err, errBroken) || install != nil {
		t.Errorf("a snapshot that the state machine refuses: %v", err)
	}
}

// unreadable is a state machine that refuses every snapshot.
type unreadable struct{ listMachine }

func (m *unreadable) Restore(io.Reader) (func(), error) { return nil, errBroken }

// The initial state of a new group is the one that the store returns when the group is
// opened again.
func TestInitialStateIsWhatTheStoreHas(t *testing.T) {
	store := memstore.New()
	st, err := CreateInitialState(3, []NodeID{1, 2}, (&listMachine{}).Snapshot(), store)
	if err != nil {
		t.Fatal(err)
	}
	stored, err := store.GroupStates()
	if err != nil || len(stored) != 1 || !reflect.DeepEqual(stored[0], st) {
		t.Errorf("begins with %+v, stored %+v, %v", st, stored, err)
	}
}

// DecodeSnapshotMeta returns the metadata that snapshotMessage has encoded.
func TestSnapshotMessage(t *testing.T) {
	meta := storage.SnapshotMeta{Index: 7, Term: 3, SizeBytes: 1 << 40, Checksum: 5}
	meta.ConfState.Voters = []uint64{1, 2}
	message := snapshotMessage(meta)
	if got, err := DecodeSnapshotMeta(message); err != nil || !reflect.DeepEqual(got, meta) {
		t.Errorf("read %+v, %v", got, err)
	}
	message.Data = message.Data[1:]
	if _, err := DecodeSnapshotMeta(message); err == nil {
		t.Error("a message that is cut off is read")
	}
}

// A follower that is away while a snapshot is taken gets the entries that it lacks, and not the
// whole state.
func TestFollowerThatBlinksNeedsNoSnapshot(t *testing.T) {
	n := startTestNet(t, 3, 20_000)
	n.elect(1)
	for _, node := range n.nodes {
		node.r.config.KeptEntries = 10
	}
	snapshots := 0
	lose := func(m raftpb.Message) bool { return false }
	n.drop = func(m raftpb.Message) bool {
		if m.Type == raftpb.MsgSnap {
			snapshots++
		}
		return lose(m)
	}
	leader := n.nodes[1].r
	for taken := 0; taken < 3; {
		before := leader.log.snapshot.Index
		if leader.snapshotSchedule.bytesSinceLast > max(20_000, leader.log.snapshot.SizeBytes)*9/10 {
			lose = isolate(3)
		}
		n.mustPropose(1, "an entry")
		if leader.log.snapshot.Index > before {
			taken++
			lacks := leader.log.lastIndex - n.nodes[3].r.log.lastIndex
			if lacks < 20 {
				t.Fatalf("node 3 lacks %d entries: the test did not reach its intended case", lacks)
			}
			lose = func(raftpb.Message) bool { return false }
			n.settle(n.caughtUp(1, 2, 3), "node 3 catches up")
		}
	}
	if snapshots > 0 {
		t.Errorf("%d snapshots were sent", snapshots)
	}
	if kept, all := leader.log.snapshot.Index-leader.log.firstIndex, leader.log.snapshot.Index; kept > all/3 {
		t.Errorf("%d of %d entries stay in the log", kept, all)
	}
}

// sizedMachine reports the length of its list.
type sizedMachine struct {
	*listMachine
	isUnknown bool
}

func (m *sizedMachine) EstimateSize() (int64, bool) { return int64(len(m.list)), !m.isUnknown }

// A restart loads the last snapshot and replays the log behind it. Both follow the size of the state, also downwards,
// and a large state is not written more often than its log outgrows it.
func TestSnapshotsFollowTheSizeOfTheState(t *testing.T) {
	const threshold, entries = 1000, 2000
	n := startTestNet(t, 1, threshold)
	n.elect(1)
	r, machine := n.nodes[1].r, &sizedMachine{listMachine: n.nodes[1].sm}
	r.stateMachine = machine
	var written uint64
	for range entries {
		before := r.log.snapshot.Index
		n.mustPropose(1, "an entry")
		if r.log.snapshot.Index > before {
			written += r.log.snapshot.SizeBytes
		}
	}
	large := r.log.snapshot
	if large.SizeBytes < 10*threshold || written > 4*large.SizeBytes {
		t.Fatalf("snapshots of %d bytes were written for a state of %d", written, large.SizeBytes)
	}
	for _, step := range []struct {
		left                    int
		isUnknown, wantSnapshot bool
	}{{entries / 2, false, false}, {10, true, false}, {10, false, true}, {0, false, false}} {
		before := r.log.snapshot.Index
		machine.list, machine.isUnknown = machine.list[:step.left], step.isUnknown
		n.mustPropose(1, "an entry")
		if isTaken := r.log.snapshot.Index > before; isTaken != step.wantSnapshot {
			t.Errorf("%+v: a snapshot was taken: %v", step, isTaken)
		}
	}
}
