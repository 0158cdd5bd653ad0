package storage_test

import (
	"maps"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	. "lockd/consensus/storage"
)

// LastSyncedCommit must not decrease after a power loss. Otherwise a peer would take the
// node for one with an old copy of its disk, and a number would stand for two commits.
func TestSyncedNeverGoesBack(t *testing.T) {
	for _, d := range disks {
		t.Run(d.name, func(t *testing.T) {
			disk := d.new()
			last := uint64(0)
			for range 3 {
				s := disk.open(t)
				if now := s.LastSyncedCommit(); now < last {
					t.Errorf("it opens at %d, and had told of %d", now, last)
				}
				for _, change := range []func() error{
					func() error { return s.SetNodeRecord("key", []byte("value")) },
					func() error { return s.Write([]GroupWrite{{Group: 7, HardState: hard(1, 1, 0)}}, true) },
					func() error { return s.DropGroup(7) },
				} {
					before := s.LastSyncedCommit()
					if err := change(); err != nil {
						t.Fatal(err)
					}
					if last = s.LastSyncedCommit(); last <= before {
						t.Errorf("commit %d after %d", last, before)
					}
				}
				if err := s.Write([]GroupWrite{{Group: 8, HardState: hard(1, 0, 0)}}, false); err != nil {
					t.Fatal(err)
				}
				if now := s.LastSyncedCommit(); now != last {
					t.Errorf("%d is told, and only %d is durable", now, last)
				}
				disk.crash()
			}
		})
	}
}

// The commits of peers must survive the end of the process. A damaged file must be
// ignored.
func TestCommitsOfPeers(t *testing.T) {
	fs := vfs.NewMem()
	s := openPebble(t, fs)
	if got := s.PeerCommits(); len(got) != 0 {
		t.Errorf("a new store has %v", got)
	}
	want := map[uint64]StoreCommitID{2: {CommitNumber: 5, Boot: 1 << 63}, 300: {CommitNumber: 6, Boot: 7}}
	for _, commits := range []map[uint64]StoreCommitID{{1: {}, 2: {}, 3: {}, 4: {}}, want} {
		if err := s.SetPeerCommits(commits); err != nil {
			t.Fatal(err)
		}
	}
	again := func() map[uint64]StoreCommitID {
		t.Helper()
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		s = openPebble(t, fs)
		return s.PeerCommits()
	}
	if got := again(); !maps.Equal(got, want) {
		t.Errorf("%v became %v", want, got)
	}
	f, err := fs.OpenReadWrite(dataDir+"/peers", vfs.WriteCategoryUnspecified)
	if err == nil {
		_, err = f.WriteAt([]byte{1}, 20)
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := again(); len(got) != 0 {
		t.Errorf("a torn file has %v", got)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
}
