package storage_test

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/raft/v3/raftpb"

	. "lockd/consensus/storage"
)

// openCheckedStore returns a store on the real file system that has files of all kinds, and has been checked once.
func openCheckedStore(t *testing.T) (s *PebbleStore, dir string) {
	cfg := PebbleConfig{FS: vfs.Default, Dir: filepath.Join(t.TempDir(), "data"), MemoryBytes: 1}
	s, err := OpenPebble(cfg)
	must(t, err)
	for _, step := range workload {
		must(t, step.do(s))
	}
	must(t, s.Close())
	s, err = OpenPebble(cfg) // turns the WAL into a table
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	s.AwaitRemovals() // or a file could vanish while a test moves or copies it
	must(t, s.CheckFiles())
	return s, cfg.Dir
}

func TestLostFilesAreNoticedUntilTheyReturn(t *testing.T) {
	for _, pattern := range []string{
		"", "*", "*.sst", "MANIFEST-*", "marker.manifest.*", "acknowledged",
		"wal", "wal/*", "snapshots", "snapshots/*",
	} {
		s, dir := openCheckedStore(t)
		paths, err := filepath.Glob(filepath.Join(dir, pattern))
		must(t, err)
		elsewhere := t.TempDir()
		for _, path := range paths {
			must(t, os.Rename(path, filepath.Join(elsewhere, filepath.Base(path))))
		}
		for range 2 {
			if err := s.CheckFiles(); !errors.Is(err, ErrDataLost) {
				t.Errorf("without %q: got %v", pattern, err)
			}
		}
		for _, path := range paths {
			must(t, os.Rename(filepath.Join(elsewhere, filepath.Base(path)), path))
		}
		if err := s.CheckFiles(); err != nil {
			t.Errorf("after the return of %q: %v", pattern, err)
		}
	}
}

func TestReplacedDirectoryIsNoticed(t *testing.T) {
	for name, replace := range map[string]func(dir, old string) error{
		"a copy":               func(dir, old string) error { return os.CopyFS(dir, os.DirFS(old)) },
		"an empty mount point": func(dir, _ string) error { return os.Mkdir(dir, 0o700) },
		"a file":               func(dir, _ string) error { return os.WriteFile(dir, nil, 0o600) },
	} {
		s, dir := openCheckedStore(t)
		must(t, os.Rename(dir, dir+".old"))
		must(t, replace(dir, dir+".old"))
		if err := s.CheckFiles(); !errors.Is(err, ErrDataLost) {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestFilesOfOthersAreNoData(t *testing.T) {
	s, dir := openCheckedStore(t)
	for _, name := range []string{"admin.token", "wal/audit.log", "MANIFEST-000000", "snapshots/unused.snap"} {
		must(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		must(t, s.CheckFiles())
		must(t, os.Remove(filepath.Join(dir, name)))
		must(t, s.CheckFiles())
	}
}

// The store recycles WALs, compacts tables and replaces snapshots while it is checked without a pause.
func TestOwnRemovalsAreNoLoss(t *testing.T) {
	s, _ := openCheckedStore(t)
	done := make(chan struct{})
	var checks sync.WaitGroup
	defer checks.Wait()
	defer close(done)
	checks.Go(func() {
		for {
			if err := s.CheckFiles(); err != nil {
				t.Error(err)
				return
			}
			select {
			case <-done:
				return
			default:
			}
		}
	})
	for index := uint64(1); index <= 80; index++ {
		entry := raftpb.Entry{Index: index, Term: 2, Data: make([]byte, 300<<10)}
		must(t, s.Write([]GroupWrite{{Group: 9, HardState: hard(2, 0, index), Entries: []raftpb.Entry{entry}}}, true))
		must(t, snapshotting("", index, GroupWrite{Group: 9, CompactTo: index, CompactToTerm: 2}).do(s))
	}
}

// A store that failed here would end the process, whose memory may have the last copy of the locks.
func TestNewFilesWaitForTheDirectory(t *testing.T) {
	growLog := func(s *PebbleStore) (err error) {
		for index := uint64(1); index <= 20 && err == nil; index++ {
			entry := raftpb.Entry{Index: index, Term: 2, Data: make([]byte, 300<<10)}
			err = s.Write([]GroupWrite{{Group: 9, HardState: hard(2, 0, index), Entries: []raftpb.Entry{entry}}}, true)
		}
		return err
	}
	takeSnapshot := func(s *PebbleStore) error {
		f, err := s.CreateSnapshot(9, 1)
		if err != nil {
			return err
		}
		return f.Close()
	}
	leaveCopy := func(dir, old string) error { return os.CopyFS(dir, os.DirFS(old)) }
	leaveNothing := func(_, _ string) error { return nil }
	for name, test := range map[string]struct {
		replace func(dir, old string) error
		write   func(*PebbleStore) error
	}{
		"a WAL":           {leaveNothing, growLog},
		"a snapshot":      {leaveNothing, takeSnapshot},
		"a WAL in a copy": {leaveCopy, growLog},
	} {
		t.Run(name, func(t *testing.T) {
			s, dir := openCheckedStore(t)
			must(t, os.Rename(dir, dir+".old"))
			must(t, test.replace(dir, dir+".old"))
			written := make(chan error, 1)
			go func() { written <- test.write(s) }()
			for s.StallTime() == 0 {
				select {
				case err := <-written:
					t.Fatalf("the write has not waited, and returned %v", err)
				case <-time.After(10 * time.Millisecond):
				}
			}
			must(t, os.RemoveAll(dir))
			must(t, os.Rename(dir+".old", dir))
			must(t, <-written)
			must(t, s.CheckFiles())
		})
	}
}

// A script that cleans up old *.log files takes the WALs that wait to be reused. Nobody will put them back.
func TestWritesContinueWithoutTheSpareWALs(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s, err := OpenPebble(PebbleConfig{FS: vfs.Default, Dir: dir, MemoryBytes: 1, StallLimit: 10 * time.Second})
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	must(t, s.CheckFiles())
	for index := uint64(1); index <= 40; index++ {
		entry := raftpb.Entry{Index: index, Term: 2, Data: make([]byte, 300<<10)}
		must(t, s.Write([]GroupWrite{{Group: 9, HardState: hard(2, 0, index), Entries: []raftpb.Entry{entry}}}, true))
		wals, err := filepath.Glob(filepath.Join(dir, "wal", "*.log"))
		must(t, err)
		for _, path := range wals[:len(wals)-1] {
			must(t, os.RemoveAll(path))
		}
	}
}
