package consensus

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
)

// testCachedLog is so small that most ranges begin in the store.
const testCachedLog = 1000

// TestLogConformsToMemoryStorage appends, overwrites, trims, compacts and installs at
// random. A replicaLog must return the same results as raft's own MemoryStorage.
func TestLogConformsToMemoryStorage(t *testing.T) {
	const seed = 1
	rng := rand.New(rand.NewPCG(seed, seed))
	crossed := 0
	for range 40 {
		store := memstore.New()
		st, err := CreateInitialState(1, []NodeID{1}, (&listMachine{}).Snapshot(), store)
		if err != nil {
			t.Fatal(err)
		}
		l := newReplicaLog(store, st, testCachedLog)
		want := raft.NewMemoryStorage()
		installSnapshot(t, want, st.Snapshot)
		for range 50 {
			changeLog(t, rng, store, l, want)
			crossed += compareLog(t, rng, l, want)
		}
	}
	if crossed < 1000 {
		t.Errorf("%d ranges went from the store into memory: this tests little", crossed)
	}
}

func installSnapshot(t *testing.T, ms *raft.MemoryStorage, meta storage.SnapshotMeta) {
	t.Helper()
	if err := ms.ApplySnapshot(snapshotMessage(meta)); err != nil {
		t.Fatal(err)
	}
}

func changeLog(t *testing.T, rng *rand.Rand, store storage.Store, l *replicaLog, want *raft.MemoryStorage) {
	t.Helper()
	write := func(part storage.GroupWrite) {
		t.Helper()
		part.Group = 1
		if err := store.Write([]storage.GroupWrite{part}, true); err != nil {
			t.Fatal(err)
		}
	}
	first, last := bounds(t, want)
	switch rng.IntN(12) {
	case 0:
		if first > last {
			return
		}
		upTo := first + rng.Uint64N(last-first+1)
		term, err := want.Term(upTo)
		if err := errors.Join(err, want.Compact(upTo)); err != nil {
			t.Fatal(err)
		}
		meta := snapshotAt(t, store, upTo, term)
		write(storage.GroupWrite{Snapshot: &meta, CompactTo: upTo, CompactToTerm: term})
		l.snapshot = meta
		l.compactTo(upTo, term)
	case 1:
		meta := snapshotAt(t, store, last+1+rng.Uint64N(3), 9)
		write(storage.GroupWrite{Snapshot: &meta, InstallSnapshot: true})
		l.resetToSnapshot(meta)
		installSnapshot(t, want, meta)
	default:
		at := last + 1
		if rng.IntN(4) == 0 {
			at = first + rng.Uint64N(last-first+2)
		}
		var ents []raftpb.Entry
		for i := range 1 + rng.Uint64N(12) {
			ents = append(ents, raftpb.Entry{Index: at + i, Term: 1 + rng.Uint64N(8), Data: make([]byte, rng.IntN(testCachedLog/6))})
		}
		if err := want.Append(ents); err != nil {
			t.Fatal(err)
		}
		before := l.firstCachedIndex()
		l.appendEntries(ents)
		write(storage.GroupWrite{Entries: ents})
		// Entries that are not durable stay in memory, even if the cache is over its
		// bound.
		l.trimCache(before - 1)
		if l.firstCachedIndex() > max(before, first) {
			t.Fatalf("entries up to %d left the memory before they were durable", l.firstCachedIndex())
		}
		had := l.cachedBytes
		l.trimCache(ents[len(ents)-1].Index)
		if had <= testCachedLog && l.cachedBytes != had || had > testCachedLog && l.cachedBytes > testCachedLog/2 {
			t.Fatalf("%d bytes are kept of %d", l.cachedBytes, had)
		}
	}
}

// snapshotAt writes a snapshot file for a compaction or an installation.
func snapshotAt(t *testing.T, store storage.Store, index, term uint64) storage.SnapshotMeta {
	t.Helper()
	meta := storage.SnapshotMeta{Index: index, Term: term}
	if err := WriteSnapshot(store, 1, &meta, listSnapshot{}); err != nil {
		t.Fatal(err)
	}
	return meta
}

func bounds(t *testing.T, s raft.Storage) (first, last uint64) {
	t.Helper()
	first, err := s.FirstIndex()
	last, err2 := s.LastIndex()
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	return first, last
}

// compareLog compares the results of both logs. It returns how many ranges began in the
// store and ended in memory.
func compareLog(t *testing.T, rng *rand.Rand, l *replicaLog, want *raft.MemoryStorage) (crossed int) {
	t.Helper()
	first, last := bounds(t, want)
	if f, n := bounds(t, l); f != first || n != last {
		t.Fatalf("the log is from %d to %d, want %d to %d", f, n, first, last)
	}
	for i := first - min(first, 3); i <= last+2; i++ {
		got, err := l.Term(i)
		if term, wantErr := want.Term(i); got != term || err != wantErr {
			t.Fatalf("term of %d: %d, %v, want %d, %v", i, got, err, term, wantErr)
		}
	}
	var bytes uint64
	for i := range l.cachedEntries {
		bytes += uint64(l.cachedEntries[i].Size())
	}
	if bytes != l.cachedBytes {
		t.Fatalf("%d bytes in memory are counted as %d", bytes, l.cachedBytes)
	}
	if first > last {
		return 0
	}
	if _, err := l.Entries(last, last+2, 1); err != raft.ErrUnavailable { // a MemoryStorage panics here
		t.Fatalf("entry behind the end: %v", err)
	}
	for range 10 {
		lo := first - 1 + rng.Uint64N(last-first+2)
		hi := lo + 1 + rng.Uint64N(last-lo+1)
		limit := []uint64{0, rng.Uint64N(testCachedLog), rng.Uint64N(10 * testCachedLog), math.MaxUint64}[rng.IntN(4)]
		got, err := l.Entries(lo, hi, limit)
		ents, wantErr := want.Entries(lo, hi, limit)
		if err != wantErr || !slices.EqualFunc(got, ents, func(a, b raftpb.Entry) bool {
			return a.Index == b.Index && a.Term == b.Term && string(a.Data) == string(b.Data)
		}) {
			t.Fatalf("entries from %d to before %d in %d bytes, of which those from %d on are in memory: %d, %v, want %d, %v",
				lo, hi, limit, l.firstCachedIndex(), len(got), err, len(ents), wantErr)
		}
		if n := uint64(len(got)); n > 0 && lo < l.firstCachedIndex() && lo+n > l.firstCachedIndex() {
			crossed++
		}
	}
	return crossed
}

func TestLimitSize(t *testing.T) {
	ents := make([]raftpb.Entry, 4)
	size := uint64(ents[0].Size())
	for limit, want := range map[uint64]int{0: 1, size: 1, 2*size - 1: 1, 2 * size: 2, 3*size + 1: 3, 4 * size: 4, 100 * size: 4} {
		if got := len(storage.LimitSize(ents, limit)); got != want {
			t.Errorf("%d entries in %d bytes, want %d", got, limit, want)
		}
	}
}

// An append that leaves a hole, or that begins before the first entry, is a bug, and must
// not be written.
func TestLogRefusesHoles(t *testing.T) {
	for _, at := range []uint64{1, 5} {
		store := memstore.New()
		st, err := CreateInitialState(1, []NodeID{1}, (&listMachine{}).Snapshot(), store)
		if err != nil {
			t.Fatal(err)
		}
		l := newReplicaLog(store, st, defaultCachedLogBytes)
		l.appendEntries([]raftpb.Entry{{Index: 2, Term: 1}, {Index: 3, Term: 1}})
		func() {
			defer func() {
				if why := fmt.Sprint(recover()); !strings.Contains(why, "append at") {
					t.Errorf("an append at %d to a log of 2 to 3: %s", at, why)
				}
			}()
			l.appendEntries([]raftpb.Entry{{Index: at, Term: 2}})
		}()
	}
}

func TestTermReportsAFailedRead(t *testing.T) {
	store := memstore.New()
	st, err := CreateInitialState(1, []NodeID{1}, (&listMachine{}).Snapshot(), store)
	if err != nil {
		t.Fatal(err)
	}
	st.LastIndex++ // an entry that only the store has
	l := newReplicaLog(store, st, defaultCachedLogBytes)
	failure := errors.New("the disk fails")
	store.InjectFaults(func(memstore.Failpoint) error { return failure })
	if term, err := l.Term(st.LastIndex); !errors.Is(err, failure) {
		t.Errorf("term %d, error %v, want %v", term, err, failure)
	}
}

// Without an error, raft would take the missing entries for an empty range.
func TestEntriesThatTheStoreLacksAreUnavailable(t *testing.T) {
	store := memstore.New()
	st, err := CreateInitialState(1, []NodeID{1}, (&listMachine{}).Snapshot(), store)
	if err != nil {
		t.Fatal(err)
	}
	st.LastIndex++ // an entry that is neither in memory nor in the store
	l := newReplicaLog(store, st, defaultCachedLogBytes)
	if ents, err := l.Entries(st.LastIndex, st.LastIndex+1, 1); !errors.Is(err, raft.ErrUnavailable) {
		t.Errorf("entries %v, error %v, want %v", ents, err, raft.ErrUnavailable)
	}
}
