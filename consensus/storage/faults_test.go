package storage_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.etcd.io/etcd/raft/v3/raftpb"

	. "lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/internal/testing/soak"
)

// step is one change of a store. A crash may lose it until a later synced step has
// returned.
type step struct {
	name   string
	synced bool
	do     func(s Store) error
}

func writing(name string, synced bool, writes ...GroupWrite) step {
	return step{name, synced, func(s Store) error { return s.Write(writes, synced) }}
}

// snapshotting writes a snapshot file with its cache, and then the GroupWrite that names it.
func snapshotting(name string, index uint64, w GroupWrite) step {
	return step{name, true, func(s Store) error {
		meta := &SnapshotMeta{Index: index, Term: 2, ConfState: raftpb.ConfState{Voters: []uint64{1, 2, 3}}}
		f, err := s.CreateSnapshot(w.Group, index)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(f, "state at %d", index); err != nil {
			return err
		}
		meta.SizeBytes, meta.Checksum = f.Sum()
		if err := f.Close(); err != nil {
			return err
		}
		if err := s.SetSnapshotCache(w.Group, *meta, fmt.Append(nil, "cache at ", index)); err != nil {
			return err
		}
		w.Snapshot = meta
		return s.Write([]GroupWrite{w}, true)
	}}
}

// flushing flushes the WAL, if the store has one.
func flushing(s Store) error {
	if flusher, ok := s.(WALFlusher); ok {
		return flusher.FlushWAL(context.Background())
	}
	return nil
}

// workload contains all kinds of changes. Its large entry makes Pebble start a new WAL.
var workload = []step{
	writing("first entries", true, GroupWrite{Group: 1, HardState: hard(1, 1, 0), Entries: entries(1, 1, 1, 1)}),
	writing("more, not synced", false, GroupWrite{Group: 1, Entries: entries(4, 1)}, GroupWrite{Group: 2, Entries: entries(1, 1)}),
	writing("a commit, not synced", false, GroupWrite{Group: 1, HardState: hard(1, 1, 2)}),
	writing("over the log's end", true, GroupWrite{Group: 1, HardState: hard(2, 3, 2), Entries: entries(4, 2, 2)}),
	{"a record", true, func(s Store) error { return s.SetNodeRecord("name", []byte("n1")) }},
	snapshotting("a snapshot", 2, GroupWrite{Group: 1}),
	writing("compaction", true, GroupWrite{Group: 1, CompactTo: 1, CompactToTerm: 1}),
	writing("a large entry", true, GroupWrite{Group: 2, Entries: []raftpb.Entry{{Index: 2, Term: 1, Data: make([]byte, 600<<10)}}}),
	{"a flush", false, flushing},
	snapshotting("an installed snapshot", 40, GroupWrite{Group: 1, HardState: hard(3, 0, 40), InstallSnapshot: true, Entries: entries(41, 3)}),
	snapshotting("a snapshot with compaction", 41, GroupWrite{Group: 1, HardState: hard(3, 0, 41), CompactTo: 41, CompactToTerm: 3}),
	{"a dropped group", true, func(s Store) error { return s.DropGroup(2) }},
	{"a replica that may come back", true, func(s Store) error { return s.DropGroup(1) }},
	writing("a term after the group was added again", true, GroupWrite{Group: 1, HardState: hard(4, 0, 0)}),
	snapshotting("its first snapshot", 40, GroupWrite{Group: 1, HardState: hard(4, 0, 40), InstallSnapshot: true, Entries: entries(41, 3)}),
	writing("the last entries", true, GroupWrite{Group: 1, Entries: entries(42, 3, 3)}, GroupWrite{Group: 3, Entries: entries(1, 3)}),
}

// The size of Pebble's first memtable decides this, and may change with Pebble.
func TestWorkloadStartsAWAL(t *testing.T) {
	var created atomic.Int64
	s := openPebble(t, beforeEach(vfs.NewMem(), func(_ uint64, op errorfs.Op) error {
		if (op.Kind == errorfs.OpCreate || op.Kind == errorfs.OpReuseForWrite) && strings.HasSuffix(op.Path, ".log") {
			created.Add(1)
		}
		return nil
	}))
	before := created.Load()
	must(t, new(progress).run(s, workload))
	if created.Load() == before {
		t.Error("the workload fits into one WAL, so no test has a fault while Pebble starts the next")
	}
	must(t, s.Close())
}

// statesOf returns the content of a store before the first step and after each step.
func statesOf(t *testing.T, steps []step) []string {
	t.Helper()
	s := memstore.New()
	states := []string{dump(t, s)}
	for _, step := range steps {
		must(t, step.do(s))
		states = append(states, dump(t, s))
	}
	return states
}

// progress counts the steps of a workload.
type progress struct {
	synced atomic.Int64 // steps that a crash must not lose
	begun  atomic.Int64 // steps that may be on disk, at least in part
}

// run applies steps to a store until the first error.
func (p *progress) run(s Store, steps []step) error {
	for i, step := range steps {
		p.begun.Store(int64(i + 1))
		if err := step.do(s); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		if step.synced {
			p.synced.Store(int64(i + 1))
		}
	}
	return nil
}

// verify opens the disk after a crash. The content must be that after the last synced
// step, after the last started step, or after a step between them.
func (p *progress) verify(t *testing.T, when string, fs vfs.FS, states []string) {
	t.Helper()
	low, high := p.synced.Load(), p.begun.Load()
	s, err := OpenPebble(PebbleConfig{FS: fs, Dir: dataDir, OnFatal: func(err error) { t.Errorf("%s: fatal: %v", when, err) }})
	if err != nil {
		t.Errorf("%s: %v", when, err)
		return
	}
	got, err := contents(s)
	if err := errors.Join(err, s.Close()); err != nil {
		t.Errorf("%s: %v", when, err)
	}
	if !slices.Contains(states[low:high+1], got) {
		t.Errorf("%s: after %d synced and %d begun steps there is\n%.2000s", when, low, high, got)
	}
}

// crashes returns two possible disks after a power loss: one with exactly the synced
// data, and one that also has some or all of the other writes.
func crashes(fs *vfs.MemFS, seed uint64) []vfs.FS {
	percent := 50
	if seed%2 == 0 {
		percent = 100 // like the end of the process alone
	}
	return []vfs.FS{
		fs.CrashClone(vfs.CrashCloneCfg{}),
		fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rand.New(rand.NewPCG(seed, 0))}),
	}
}

// beforeEach returns a file system that calls f before each operation that can change the
// disk. Calls of f do not overlap.
func beforeEach(fs vfs.FS, f func(n uint64, op errorfs.Op) error) vfs.FS {
	var mu sync.Mutex
	var n uint64
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsRead {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		n++
		return f(n, op)
	}))
}

// TestCrashAtEachOperation simulates a power loss before each disk operation of a
// workload. No acknowledged step may be missing after any of them.
func TestCrashAtEachOperation(t *testing.T) {
	states := statesOf(t, workload)
	disk := vfs.NewCrashableMem()
	var p progress
	fs := beforeEach(disk, func(n uint64, op errorfs.Op) error {
		if n%uint64(stride) != 0 {
			return nil
		}
		for _, left := range crashes(disk, n) {
			p.verify(t, fmt.Sprintf("before operation %d (%v of %s)", n, op.Kind, op.Path), left, states)
		}
		return nil
	})
	s := openPebble(t, fs)
	must(t, p.run(s, workload))
	must(t, s.Close())
	p.verify(t, "at the end", disk, states)
}

// TestCrashLoop simulates repeated power losses while the store opens, so that recovery
// itself is interrupted.
func TestCrashLoop(t *testing.T) {
	seed := soak.Seed(1)
	rng := rand.New(rand.NewPCG(seed, 0))
	states := statesOf(t, workload)
	disk := vfs.NewCrashableMem()
	var p progress
	s := openPebble(t, disk)
	must(t, p.run(s, workload))
	for i := range sampleOf(100) {
		left := crashes(disk, rng.Uint64())
		disk = left[rng.IntN(len(left))].(*vfs.MemFS)
		at := 1 + rng.Uint64N(60)
		var next *vfs.MemFS
		fs := beforeEach(disk, func(n uint64, op errorfs.Op) error {
			if n == at {
				next = crashes(disk, rng.Uint64())[rng.IntN(2)].(*vfs.MemFS)
			}
			return nil
		})
		p.verify(t, fmt.Sprintf("seed %d, loop %d, crash at %d", seed, i, at), fs, states)
		if next != nil {
			disk = next
		}
	}
	p.verify(t, "at the end", disk, states)
}

// mustSurface are the operations after whose failure the store must report an error.
var mustSurface = []errorfs.OpKind{
	errorfs.OpCreate, errorfs.OpLink, errorfs.OpRename, errorfs.OpReuseForWrite, errorfs.OpMkdirAll,
	errorfs.OpFileWrite, errorfs.OpFileWriteAt, errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo,
}

// TestErrorAtEachOperation makes each disk operation fail once. The store must report the
// error and refuse all later writes, and the next process must find all acknowledged
// steps.
func TestErrorAtEachOperation(t *testing.T) {
	states := statesOf(t, workload)
	faults := []error{syscall.EIO, syscall.ENOSPC}
	for at := uint64(1); errorAt(t, at, faults[at%2], states); at += uint64(stride) {
	}
}

// errorAt makes one disk operation fail. It returns false if the workload has fewer
// operations.
func errorAt(t *testing.T, at uint64, fault error, states []string) bool {
	t.Helper()
	disk := vfs.NewCrashableMem()
	var failed atomic.Pointer[errorfs.Op]
	fs := beforeEach(disk, func(n uint64, op errorfs.Op) error {
		if n != at {
			return nil
		}
		failed.Store(&op)
		return fault
	})
	var p progress
	var fatals atomic.Int32
	var told atomic.Pointer[error]
	s, err := OpenPebble(PebbleConfig{FS: fs, Dir: "/var/./lockd//data/", OnFatal: func(err error) {
		fatals.Add(1)
		told.Store(&err)
	}})
	if err == nil {
		if err = p.run(s, workload); err == nil && failed.Load() != nil && told.Load() != nil {
			err = *told.Load() // a background write has failed
		}
		if err != nil {
			again := s.Write([]GroupWrite{{Group: 99, HardState: hard(1, 1, 0)}}, true)
			if again == nil {
				t.Errorf("operation %d: a write after %v went through", at, err)
			}
			if n := fatals.Load(); n != 1 {
				t.Errorf("operation %d: %d fatal errors, want 1", at, n)
			}
		}
		err = errors.Join(err, s.Close())
	}
	op := failed.Load()
	if op == nil {
		must(t, err)
		return false
	}
	when := fmt.Sprintf("operation %d (%v of %s) failed", at, op.Kind, op.Path)
	if slices.Contains(mustSurface, op.Kind) {
		if !errors.Is(err, fault) {
			t.Errorf("%s: got error %v", when, err)
		} else if !strings.Contains(err.Error(), dataDir) && !strings.Contains(err.Error(), op.Path) {
			t.Errorf("%s: the error names no file: %v", when, err)
		}
	}
	for _, left := range crashes(disk, at) {
		p.verify(t, when, left, states)
	}
	return true
}

// TestNothingRunsAfterAnError makes each disk operation of an open store fail once. Close
// must always end all goroutines of the store; otherwise synctest reports a deadlock.
func TestNothingRunsAfterAnError(t *testing.T) {
	failures := int64(0)
	for failed := true; failed; failures += int64(stride) {
		synctest.Test(t, func(t *testing.T) {
			var opened atomic.Bool
			var operations atomic.Int64
			fs := beforeEach(vfs.NewCrashableMem(), func(_ uint64, op errorfs.Op) error {
				if opened.Load() && operations.Add(1) == failures+1 {
					return syscall.EIO
				}
				return nil
			})
			s, err := OpenPebble(PebbleConfig{FS: fs, Dir: dataDir, OnFatal: func(error) {}})
			must(t, err)
			opened.Store(true)
			var p progress
			err = errors.Join(p.run(s, workload), s.Close())
			failed = operations.Load() > failures
			if err != nil && (!failed || !errors.Is(err, syscall.EIO)) {
				t.Errorf("operation %d failed: %v", failures+1, err)
			}
		})
	}
	if failures < 50 {
		t.Errorf("only %d operations failed", failures)
	}
}

// TestBackgroundErrors makes a flush fail, which no method of the store waits for.
// OnFatal must report the error.
func TestBackgroundErrors(t *testing.T) {
	tests := []struct {
		name string
		kind errorfs.OpKind
		file string
	}{
		{"fsync of a table", errorfs.OpFileSyncData, ".sst"},
		{"write of the manifest", errorfs.OpFileWrite, "MANIFEST"},
		{"fsync of the manifest", errorfs.OpFileSync, "MANIFEST"},
	}
	for _, tt := range tests[:sampleOf(len(tests))] {
		t.Run(tt.name, func(t *testing.T) {
			// synctest fails if a goroutine of the store still runs after Close.
			synctest.Test(t, func(t *testing.T) { errorUnderLoad(t, dataDir, tt.kind, tt.file) })
		})
	}
}

// Pebble starts a new WAL in the middle of a commit. If it saw an error there, the process would crash.
func TestErrorWhileStartingAWAL(t *testing.T) {
	tests := []struct {
		name string
		kind errorfs.OpKind
		file string
	}{
		{"create", errorfs.OpCreate, ".log"},
		{"reuse", errorfs.OpReuseForWrite, ".log"},
		{"stat", errorfs.OpFileStat, ".log"},
		{"fsync of the directory", errorfs.OpFileSync, "/wal"},
	}
	// For the root, as for ".", Pebble's path of the WALs is not clean.
	for _, dir := range []string{dataDir, "/"} {
		for _, tt := range tests {
			t.Run(tt.name+" in "+dir, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { errorUnderLoad(t, dir, tt.kind, tt.file) })
			})
		}
	}
}

// errorUnderLoad fills several memtables, and makes the first operation of this kind on the file fail.
func errorUnderLoad(t *testing.T, dir string, kind errorfs.OpKind, file string) {
	disk := vfs.NewCrashableMem()
	var armed atomic.Bool
	fs := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == kind && strings.Contains(op.Path, file) && armed.CompareAndSwap(true, false) {
			return syscall.EIO
		}
		return nil
	}))
	fatal := make(chan error, 10)
	s, err := OpenPebble(PebbleConfig{FS: fs, Dir: dir, OnFatal: func(err error) { fatal <- err }})
	must(t, err)
	write(t, s, GroupWrite{Group: 1, Entries: entries(1, 1)})
	written := uint64(1)
	armed.Store(true)
	// 64 MiB fill at least two memtables. The error may occur earlier.
	data := make([]byte, 1<<20)
	for range 64 {
		if s.Write([]GroupWrite{{Group: 1, Entries: []raftpb.Entry{{Index: written + 1, Term: 1, Data: data}}}}, true) != nil {
			break
		}
		written++
	}
	var told error
	select {
	case told = <-fatal:
	case <-time.After(time.Minute):
	}
	if !errors.Is(told, syscall.EIO) || !strings.Contains(told.Error(), file) {
		t.Fatalf("got fatal error %v, want %v of a file %s", told, syscall.EIO, file)
	}
	if err := s.Write(nil, true); !errors.Is(err, syscall.EIO) {
		t.Errorf("a write after it got %v", err)
	}
	if _, err := s.NodeRecord("name"); !errors.Is(err, syscall.EIO) {
		t.Errorf("reading a record, which might not be durable, got %v", err)
	}
	if err := s.Close(); !errors.Is(err, syscall.EIO) {
		t.Errorf("Close got %v", err)
	}
	s, err = OpenPebble(PebbleConfig{FS: disk.CrashClone(vfs.CrashCloneCfg{}), Dir: dir})
	must(t, err)
	states, err := s.GroupStates()
	must(t, err)
	if last := states[0].LastIndex; last < written {
		t.Errorf("%d entries are there, %d were acknowledged", last, written)
	}
	must(t, s.Close())
}

// TestHungSync blocks an fsync. Reads must not wait for it, and must not return entries
// that are not durable yet.
func TestHungSync(t *testing.T) {
	disk := vfs.NewCrashableMem()
	var hang atomic.Bool
	hangs, release := make(chan struct{}), make(chan struct{})
	fs := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSyncData && strings.HasSuffix(op.Path, ".log") && hang.CompareAndSwap(true, false) {
			close(hangs)
			<-release
		}
		return nil
	}))
	s := openPebble(t, fs)
	write(t, s, GroupWrite{Group: 1, Entries: entries(1, 1, 1, 1)})
	want := dump(t, s)
	hang.Store(true)
	written := make(chan error)
	go func() {
		written <- s.Write([]GroupWrite{{Group: 1, Entries: entries(4, 1)}, {Group: 2, Entries: entries(1, 1)}}, true)
	}()
	<-hangs
	expect(t, "while the sync hangs", s, want)
	snapshot(t, s, 1, 2, 1, "snapshots are written meanwhile")
	close(release)
	must(t, <-written)
	expect(t, "afterwards", s, lines(`
		group 1: term 0 vote 0 commit 0, log [1, 4] behind term 0: 1:1 2:1 3:1 4:1
		group 2: term 0 vote 0 commit 0, log [1, 1] behind term 0: 1:1`))
	must(t, s.Close())
}

// TestReadsBesideWrites reads a log while another goroutine truncates and compacts it. A
// reader must get existing entries, ErrCompacted or ErrUnavailable, but never ErrCorrupt.
func TestReadsBesideWrites(t *testing.T) {
	s := openPebble(t, vfs.NewMem())
	stop := make(chan struct{})
	var readers sync.WaitGroup
	for seed := range uint64(2) {
		readers.Go(func() {
			rng := rand.New(rand.NewPCG(seed, 0))
			for {
				select {
				case <-stop:
					return
				default:
				}
				states, err := s.GroupStates()
				if err != nil || len(states) == 0 {
					continue
				}
				lo := states[0].FirstIndex + rng.Uint64N(3)
				es, err := s.Entries(1, lo, states[0].LastIndex+1, 1<<20)
				if err != nil && !errors.Is(err, ErrCompacted) && !errors.Is(err, ErrUnavailable) {
					t.Errorf("entries from %d on: %v", lo, err)
					return
				}
				if len(es) > 0 && es[0].Index != lo {
					t.Errorf("asked for entry %d, got %d", lo, es[0].Index)
					return
				}
			}
		})
	}
	rng := rand.New(rand.NewPCG(1, 1))
	first, last := uint64(1), uint64(0)
	for range 2000 {
		at := max(first, last-min(last, rng.Uint64N(4))) + 1
		if last < first {
			at = last + 1
		}
		es := entries(at, slices.Repeat([]uint64{1}, 1+rng.IntN(6))...)
		last = es[len(es)-1].Index
		w := GroupWrite{Group: 1, Entries: es}
		if rng.IntN(20) == 0 {
			first = last
			w.Snapshot, w.CompactTo, w.CompactToTerm = snapshot(t, s, 1, last-1, 1, "s"), last-1, 1
		}
		mustWrite(t, s, false, w)
	}
	close(stop)
	readers.Wait()
	must(t, s.Close())
}

// TestSameDirectoryTwice opens a store that is already open. Two stores would overwrite
// each other's files.
func TestSameDirectoryTwice(t *testing.T) {
	for name, fs := range map[string]vfs.FS{"on disk": vfs.Default, "in memory": vfs.NewMem()} {
		t.Run(name, func(t *testing.T) {
			dir := fs.PathJoin(t.TempDir(), "data")
			s, err := OpenPebble(PebbleConfig{FS: fs, Dir: dir})
			must(t, err)
			_, err = OpenPebble(PebbleConfig{FS: fs, Dir: dir})
			if want := "data directory " + dir + " is in use by another lockd"; err == nil || err.Error() != want {
				t.Errorf("got %v, want %s", err, want)
			}
			must(t, s.Close())
			s, err = OpenPebble(PebbleConfig{FS: fs, Dir: dir})
			must(t, err)
			must(t, s.Close())
		})
	}
}
