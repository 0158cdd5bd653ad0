package storage_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/raft/v3/raftpb"
	"pgregory.net/rapid"

	. "lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

// TestPebbleAgainstModel applies random writes, restarts and power losses to a
// PebbleStore and to a memstore.Store. Their contents must always be the same. After a
// power loss, the PebbleStore must have a state that the model allows.
func TestPebbleAgainstModel(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		m := &model{disk: vfs.NewCrashableMem(), mem: memstore.New()}
		m.open(t, rt)
		rt.Repeat(map[string]func(*rapid.T){
			"write":   m.write,
			"drop":    m.drop,
			"restart": func(rt *rapid.T) { m.restart(t, rt) },
			"crash":   func(rt *rapid.T) { m.crash(t, rt) },
			"":        m.same,
		})
		if err := m.pebble.Close(); err != nil {
			rt.Fatal(err)
		}
	})
}

type model struct {
	disk   *vfs.MemFS
	pebble *PebbleStore
	mem    *memstore.Store
}

func (m *model) open(t *testing.T, rt *rapid.T) {
	var err error
	m.pebble, err = OpenPebble(PebbleConfig{FS: m.disk, Dir: dataDir, OnFatal: func(err error) { t.Errorf("fatal: %v", err) }})
	if err != nil {
		rt.Fatal(err)
	}
}

func (m *model) same(rt *rapid.T) {
	want, err := contents(m.mem)
	if err != nil {
		rt.Fatal(err)
	}
	got, err := contents(m.pebble)
	if err != nil || got != want {
		rt.Fatalf("Pebble has (%v)\n%s\nwant\n%s", err, got, want)
	}
}

func (m *model) restart(t *testing.T, rt *rapid.T) {
	if err := m.pebble.Close(); err != nil {
		rt.Fatal(err)
	}
	m.open(t, rt)
	if err := m.mem.Close(); err != nil {
		rt.Fatal(err)
	}
	m.mem = m.mem.Crash(0)
}

func (m *model) crash(t *testing.T, rt *rapid.T) {
	m.disk = m.disk.CrashClone(vfs.CrashCloneCfg{
		UnsyncedDataPercent: rapid.SampledFrom([]int{0, 30, 70, 100}).Draw(rt, "unsynced percent"),
		RNG:                 rand.New(rand.NewPCG(rapid.Uint64().Draw(rt, "seed"), 0)),
	})
	m.open(t, rt)
	got, err := contents(m.pebble)
	if err != nil {
		rt.Fatal(err)
	}
	// memstore needs to know how many unsynced writes survive the crash. The PebbleStore
	// tells that by the term of the group counter.
	kept := 0
	if states, err := m.pebble.GroupStates(); err != nil {
		rt.Fatal(err)
	} else if i := slices.IndexFunc(states, func(g GroupState) bool { return g.Group == counter }); i >= 0 {
		kept = int(states[i].HardState.Term)
	}
	kept -= m.synced()
	if kept < 0 || kept > m.mem.UnsyncedChanges() {
		rt.Fatalf("%d of %d unsynced writes are there", kept, m.mem.UnsyncedChanges())
	}
	m.mem = m.mem.Crash(kept)
	if want, err := contents(m.mem); err != nil || got != want {
		rt.Fatalf("after the crash Pebble has\n%s\nwant (%v)\n%s", got, err, want)
	}
}

// counter is a group with one more term for each write.
const counter = 1000

// written returns the number of writes.
func (m *model) written() int { return int(m.state(counter).HardState.Term) }

// synced returns the number of writes that a crash must not lose.
func (m *model) synced() int { return m.written() - m.mem.UnsyncedChanges() }

func (m *model) state(group uint64) GroupState {
	states, err := m.mem.GroupStates()
	if err != nil {
		panic(err)
	}
	for _, g := range states {
		if g.Group == group {
			return g
		}
	}
	return GroupState{Group: group, FirstIndex: 1}
}

// write changes several groups in one Write, possibly one group more than once.
func (m *model) write(rt *rapid.T) {
	count := uint64(m.written() + 1)
	writes := []GroupWrite{{Group: counter, HardState: raftpb.HardState{Term: count}}}
	states := make(map[uint64]GroupState)
	for range rapid.IntRange(0, 4).Draw(rt, "parts") {
		group := rapid.Uint64Range(1, 3).Draw(rt, "group")
		g, ok := states[group]
		if !ok {
			g = m.state(group)
		}
		w := m.draw(rt, &g)
		states[group] = g
		writes = append(writes, w)
	}
	sync := rapid.Bool().Draw(rt, "sync")
	for _, s := range []Store{m.mem, m.pebble} {
		if err := s.Write(writes, sync); err != nil {
			rt.Fatal(err)
		}
	}
}

// drop removes a group.
func (m *model) drop(rt *rapid.T) {
	group := rapid.Uint64Range(1, 3).Draw(rt, "group")
	for _, s := range []Store{m.mem, m.pebble} {
		if err := s.DropGroup(group); err != nil {
			rt.Fatal(err)
		}
	}
}

// draw returns a random write that is valid in state g, and updates g.
func (m *model) draw(rt *rapid.T, g *GroupState) GroupWrite {
	w := GroupWrite{Group: g.Group}
	kind := rapid.SampledFrom([]string{"append", "append", "append", "commit", "snapshot", "compact", "install"}).Draw(rt, "kind")
	if kind == "install" {
		index := max(g.HardState.Commit, g.Snapshot.Index) + rapid.Uint64Range(1, 5).Draw(rt, "ahead")
		w.InstallSnapshot, w.Snapshot = true, m.snapshot(rt, g.Group, index)
		g.FirstIndex, g.LastIndex, g.Snapshot = index+1, index, *w.Snapshot
		kind = rapid.SampledFrom([]string{"", "append", "commit"}).Draw(rt, "with")
	}
	switch kind {
	case "append":
		first := rapid.Uint64Range(max(g.FirstIndex, g.HardState.Commit+1, g.Snapshot.Index+1), g.LastIndex+1).Draw(rt, "first")
		n := rapid.IntRange(1, 6).Draw(rt, "entries")
		term := rapid.Uint64Range(1, 5).Draw(rt, "term")
		for i := range n {
			w.Entries = append(w.Entries, entries(first+uint64(i), term)...)
		}
		g.LastIndex = first + uint64(n) - 1
	case "commit":
		g.HardState = raftpb.HardState{Term: 1, Commit: rapid.Uint64Range(max(g.HardState.Commit, g.FirstIndex-1), g.LastIndex).Draw(rt, "commit")}
		w.HardState = g.HardState
	case "snapshot":
		if index := rapid.Uint64Range(g.FirstIndex-1, g.LastIndex).Draw(rt, "at"); index > g.Snapshot.Index {
			w.Snapshot = m.snapshot(rt, g.Group, index)
			g.Snapshot = *w.Snapshot
		}
	case "compact":
		if g.FirstIndex <= g.Snapshot.Index {
			w.CompactTo, w.CompactToTerm = rapid.Uint64Range(g.FirstIndex, g.Snapshot.Index).Draw(rt, "to"), 1
			g.FirstIndex = w.CompactTo + 1
		}
	}
	return w
}

// snapshot writes the same snapshot file to both stores.
func (m *model) snapshot(rt *rapid.T, group, index uint64) *SnapshotMeta {
	meta := &SnapshotMeta{Index: index, Term: 1, ConfState: raftpb.ConfState{Voters: []uint64{1, 2, 3}}}
	data := fmt.Appendf(nil, "snapshot %d", rapid.IntRange(0, 3).Draw(rt, "data"))
	for _, s := range []Store{m.mem, m.pebble} {
		w, err := s.CreateSnapshot(group, index)
		if err != nil {
			rt.Fatal(err)
		}
		if _, err := w.Write(data); err != nil {
			rt.Fatal(err)
		}
		meta.SizeBytes, meta.Checksum = w.Sum()
		if err := w.Close(); err != nil {
			rt.Fatal(err)
		}
	}
	return meta
}
