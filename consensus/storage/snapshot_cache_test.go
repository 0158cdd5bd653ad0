package storage_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"go.etcd.io/etcd/raft/v3/raftpb"

	. "lockd/consensus/storage"
)

// installWithCache gives a group a snapshot with a cache.
func installWithCache(t *testing.T, s Store, group, index uint64) SnapshotMeta {
	t.Helper()
	meta := snapshot(t, s, group, index, 1, "state")
	must(t, s.SetSnapshotCache(group, *meta, []byte("events")))
	write(t, s, GroupWrite{Group: group, HardState: hard(1, 0, index), Snapshot: meta, InstallSnapshot: true})
	return *meta
}

func cacheFiles(t *testing.T, fs vfs.FS) (paths []string) {
	t.Helper()
	dir := fs.PathJoin(dataDir, "snapshots")
	names, err := fs.List(dir)
	must(t, err)
	for _, name := range names {
		if strings.HasSuffix(name, ".cache") {
			paths = append(paths, fs.PathJoin(dir, name))
		}
	}
	slices.Sort(paths)
	return paths
}

func TestCacheIsDeletedWithItsSnapshot(t *testing.T) {
	for name, remove := range map[string]func(*testing.T, *PebbleStore){
		"a received snapshot": func(t *testing.T, s *PebbleStore) {
			meta := snapshot(t, s, 1, 9, 1, "newer")
			write(t, s, GroupWrite{Group: 1, HardState: hard(1, 0, 9), Snapshot: meta, InstallSnapshot: true})
		},
		"a dropped group": func(t *testing.T, s *PebbleStore) { must(t, s.DropGroup(1)) },
		"a cleared store": func(t *testing.T, s *PebbleStore) { must(t, s.Clear()) },
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			s := openPebble(t, fs)
			installWithCache(t, s, 1, 5)
			if files := cacheFiles(t, fs); len(files) != 1 {
				t.Fatalf("the caches are %v", files)
			}
			remove(t, s)
			if files := cacheFiles(t, fs); len(files) != 0 {
				t.Errorf("%v is left", files)
			}
			must(t, s.Close())
		})
	}
}

func TestOpenDeletesTheCacheOfAnUnusedSnapshot(t *testing.T) {
	fs := vfs.NewMem()
	s := openPebble(t, fs)
	installWithCache(t, s, 1, 5)
	want := cacheFiles(t, fs)
	must(t, s.SetSnapshotCache(1, *snapshot(t, s, 1, 9, 1, "never named"), []byte("more events")))
	must(t, s.Close())
	must(t, openPebble(t, fs).Close())
	if got := cacheFiles(t, fs); !slices.Equal(got, want) {
		t.Errorf("the caches are %v, want %v", got, want)
	}
}

// No damage of a cache may pass for damage of the store, whose message advises to give up the data.
func TestDamagedCacheIsRefusedAlone(t *testing.T) {
	fs := vfs.NewMem()
	s := openPebble(t, fs)
	meta := installWithCache(t, s, 1, 5)
	installWithCache(t, s, 2, 5)
	must(t, s.Close())
	files := cacheFiles(t, fs)
	read := func(path string) []byte {
		f, err := fs.Open(path)
		must(t, err)
		content, err := io.ReadAll(f)
		must(t, errors.Join(err, f.Close()))
		return content
	}
	sound := read(files[0])
	damaged := [][]byte{read(files[1])} // the same content, but of another group
	for i := range sound {
		flipped := bytes.Clone(sound)
		flipped[i] ^= 1
		damaged = append(damaged, flipped, bytes.Clone(sound[:i]))
	}
	for _, content := range damaged {
		f, err := fs.Create(files[0], vfs.WriteCategoryUnspecified)
		must(t, err)
		_, err = f.Write(bytes.Clone(content))
		must(t, errors.Join(err, f.Close()))
		s := openPebble(t, fs)
		if cache, err := s.SnapshotCache(1, meta); cache != nil || err == nil || errors.Is(err, ErrCorrupt) {
			t.Errorf("a file with %x gives %q, %v", content, cache, err)
		}
		must(t, s.Write(nil, true))
		must(t, s.Close())
	}
}

func TestDeletedCacheIsNoLossOfData(t *testing.T) {
	fs := vfs.NewMem()
	s := openPebble(t, fs)
	meta := installWithCache(t, s, 1, 5)
	must(t, s.CheckFiles())
	must(t, fs.Remove(cacheFiles(t, fs)[0]))
	must(t, s.CheckFiles())
	if cache, err := s.SnapshotCache(1, meta); cache != nil || err != nil {
		t.Errorf("got %q, %v", cache, err)
	}
	must(t, s.Close())
}

func TestFlushWAL(t *testing.T) {
	begun, resumed := make(chan struct{}, 1), make(chan struct{})
	s := openPebble(t, errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") {
			begun <- struct{}{}
			<-resumed
		}
		return nil
	})))
	must(t, s.FlushWAL(t.Context())) // a short WAL needs no flush, which would hang
	write(t, s, GroupWrite{Group: 1, Entries: []raftpb.Entry{{Index: 1, Term: 1, Data: make([]byte, 300<<10)}}})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-begun
		cancel()
	}()
	if err := s.FlushWAL(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("a flush that hangs returns %v", err)
	}
	close(resumed)
	must(t, s.Close())
}
