// Package memstore implements storage.Store in memory, for tests and for the simulator.
// The lockd server does not import it.
package memstore

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"testing/iotest"

	"github.com/cespare/xxhash/v2"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// Failpoint is a point at which a Store can be made to fail or to wait.
type Failpoint int

const (
	BeforeWrite    Failpoint = iota // before any change
	BeforeSync                      // after the change, before it is durable
	BeforeSnapshot                  // before a snapshot file or its cache is durable
	BeforeRead                      // before entries or a snapshot are read
)

// Store is a storage.Store without goroutines and clocks, so the same calls give the same
// results. It knows which writes are synced, and can simulate a crash.
type Store struct {
	mu            sync.Mutex
	failpointHook func(Failpoint) error
	fatalError    error
	// images has the durable content, and then the content after each later commit.
	images        []diskImage
	snapshotFiles map[snapshotFileID]snapshotFile
	peerCommits   map[uint64]storage.StoreCommitID // survives Crash
}

var errClosed = errors.New("memstore: closed")

type snapshotFile struct {
	state, cache []byte
}

type snapshotFileID struct {
	group, index, checksum uint64
}

// diskImage is the readable content of a disk after one commit. Later images share its maps and
// slices, so a change copies them first, or appends.
type diskImage struct {
	commitNumber uint64 // number of the last commit
	groups       map[uint64]groupImage
	nodeRecords  map[string][]byte
}

type groupImage struct {
	state   storage.GroupState
	entries []raftpb.Entry // from state.FirstIndex to state.LastIndex
}

var _ storage.Store = (*Store)(nil)

// New returns an empty store.
func New() *Store {
	empty := Store{images: []diskImage{{nodeRecords: make(map[string][]byte)}}, peerCommits: make(map[uint64]storage.StoreCommitID)}
	return empty.copyDurable()
}

func (s *Store) durableImage() *diskImage { return &s.images[0] }
func (s *Store) currentImage() *diskImage { return &s.images[len(s.images)-1] }

// InjectFaults makes the store call hook at every Failpoint. No lock is held, so a hook
// that waits simulates a slow disk. An error of hook fails the operation, and except at
// BeforeRead also all later ones. After a failure at BeforeSync, Crash decides whether
// the changes are lost.
func (s *Store) InjectFaults(hook func(Failpoint) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failpointHook = hook
}

// UnsyncedChanges returns how many changes a crash may lose.
func (s *Store) UnsyncedChanges() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.images) - 1
}

// DurableState returns the state of a group that survives a crash.
func (s *Store) DurableState(group uint64) storage.GroupState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.durableImage().groupState(group)
}

// DurableEntries returns the entries of a group that survive a crash. Later writes do not change
// the result, and neither may the caller.
func (s *Store) DurableEntries(group uint64) []raftpb.Entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clip(s.durableImage().groups[group].entries)
}

// DurableTerm returns the term of the durable entry at index, 0 if there is none. known
// is false if the entry was compacted.
func (s *Store) DurableTerm(group, index uint64) (term uint64, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.durableImage().groups[group]
	switch {
	case index > g.state.LastIndex:
		return 0, true
	case index < g.state.FirstIndex:
		return 0, false
	}
	return g.entries[index-g.state.FirstIndex].Term, true
}

// Crash simulates a loss of power. It returns the store for the next process, with the
// synced changes and the first kept ones of the unsynced changes. The old store refuses
// all later writes.
func (s *Store) Crash(kept int) *Store {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fatalError = errClosed
	s.images = []diskImage{s.images[min(kept, len(s.images)-1)]}
	return s.copyDurable()
}

// CopyDurable returns a copy of the disk with all writes that are durable now. The store
// stays usable.
func (s *Store) CopyDurable() *Store {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.copyDurable()
}

func (s *Store) copyDurable() *Store {
	image, files := *s.durableImage(), make(map[snapshotFileID]snapshotFile)
	image.groups = make(map[uint64]groupImage)
	for group, g := range s.durableImage().groups {
		image.groups[group] = groupImage{g.state, slices.Clip(g.entries)} // both stores may append
		id := snapshotFileIDOf(group, g.state.Snapshot)
		if f, ok := s.snapshotFiles[id]; ok {
			files[id] = f
		}
	}
	return &Store{images: []diskImage{image}, snapshotFiles: files, peerCommits: maps.Clone(s.peerCommits)}
}

func snapshotFileIDOf(group uint64, meta storage.SnapshotMeta) snapshotFileID {
	return snapshotFileID{group, meta.Index, meta.Checksum}
}

// reachFailpoint calls the hook. It returns an error if the operation must fail.
func (s *Store) reachFailpoint(op Failpoint) error {
	s.mu.Lock()
	hook, failed := s.failpointHook, s.fatalError
	s.mu.Unlock()
	if failed != nil || hook == nil {
		return failed
	}
	err := hook(op)
	if err == nil || op == BeforeRead {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fatalError = cmp.Or(s.fatalError, fmt.Errorf("memstore: %w", err))
	return s.fatalError
}

// commit adds an image with a change, and if sync is set also makes it durable. change runs with the
// lock held. Its error refuses this write and all later ones.
func (s *Store) commit(sync bool, change func(*diskImage) error) error {
	if err := s.reachFailpoint(BeforeWrite); err != nil {
		return err
	}
	if err := s.addImage(change); err != nil || !sync {
		return err
	}
	if err := s.reachFailpoint(BeforeSync); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fatalError == nil { // else Crash was called while the hook waited
		s.images = slices.Delete(s.images, 0, len(s.images)-1)
		s.removeUnusedFiles()
	}
	return s.fatalError
}

func (s *Store) addImage(change func(*diskImage) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fatalError != nil {
		return s.fatalError
	}
	last := s.currentImage()
	next := diskImage{last.commitNumber + 1, maps.Clone(last.groups), last.nodeRecords}
	if err := change(&next); err != nil {
		s.fatalError = fmt.Errorf("memstore: write refused: %w", err)
		return s.fatalError
	}
	s.images = append(s.images, next)
	return nil
}

func (s *Store) GroupStates() ([]storage.GroupState, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var states []storage.GroupState
	for _, g := range s.currentImage().groups {
		states = append(states, g.state)
	}
	return storage.SortStates(states), nil
}

func (s *Store) Write(writes []storage.GroupWrite, sync bool) error {
	return s.applyWrites(writes, sync || storage.NeedsSync(writes))
}

// WriteUnsynced writes without a sync. A crash may lose the changes until the next synced
// Write has returned.
func (s *Store) WriteUnsynced(writes []storage.GroupWrite) error { return s.applyWrites(writes, false) }

func (s *Store) applyWrites(writes []storage.GroupWrite, sync bool) error {
	return s.commit(sync, func(image *diskImage) error {
		for i := range writes {
			if err := s.applyWrite(image, &writes[i]); err != nil {
				return err
			}
		}
		return nil
	})
}

func (image *diskImage) groupState(group uint64) storage.GroupState {
	if g, ok := image.groups[group]; ok {
		return g.state
	}
	return storage.NewGroupState(group)
}

// applyWrite checks a write and adds it to an image.
func (s *Store) applyWrite(image *diskImage, w *storage.GroupWrite) error {
	state, entries := image.groupState(w.Group), image.groups[w.Group].entries
	next, err := state.AfterWrite(w)
	if err != nil {
		return err
	}
	if meta := w.Snapshot; meta != nil {
		if f, ok := s.snapshotFiles[snapshotFileIDOf(w.Group, *meta)]; !ok || uint64(len(f.state)) != meta.SizeBytes {
			return fmt.Errorf("snapshot of group %d at %d with %d bytes is missing", w.Group, meta.Index, meta.SizeBytes)
		}
	}
	first := state.FirstIndex
	if w.InstallSnapshot {
		entries, first = nil, w.Snapshot.Index+1
	}
	for _, e := range w.Entries {
		if n := e.Index - first; n < uint64(len(entries)) {
			entries = slices.Clip(entries[:n]) // readers and earlier images still use the entries that are cut off
		}
		e.Data = bytes.Clone(e.Data) // the caller may reuse its memory
		entries = append(entries, e)
	}
	image.groups[w.Group] = groupImage{state: next, entries: entries[next.FirstIndex-first:]}
	return nil
}

// removeUnusedFiles deletes snapshot files that no later Write can name.
func (s *Store) removeUnusedFiles() {
	maps.DeleteFunc(s.snapshotFiles, func(id snapshotFileID, _ snapshotFile) bool {
		newest := s.currentImage().groupState(id.group).Snapshot
		return id.index <= newest.Index && id != snapshotFileIDOf(id.group, newest)
	})
}

func (s *Store) Entries(group, lo, hi, maxBytes uint64) ([]raftpb.Entry, error) {
	if err := s.reachFailpoint(BeforeRead); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g, ok := s.currentImage().groups[group]
	if !ok {
		return nil, storage.ErrUnavailable
	}
	if err := g.state.CheckBounds(lo, hi); err != nil || lo >= hi {
		return nil, err
	}
	return slices.Clip(storage.LimitSize(g.entries[lo-g.state.FirstIndex:hi-g.state.FirstIndex], maxBytes)), nil
}

func (s *Store) DropGroup(group uint64) error {
	err := s.commit(true, func(image *diskImage) error {
		delete(image.groups, group)
		return nil
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.snapshotFiles, func(id snapshotFileID, _ snapshotFile) bool { return id.group == group })
	return nil
}

func (s *Store) NodeRecord(key string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return bytes.Clone(s.currentImage().nodeRecords[key]), nil
}

func (s *Store) SetNodeRecord(key string, value []byte) error {
	return s.commit(true, func(image *diskImage) error {
		image.nodeRecords = maps.Clone(image.nodeRecords)
		image.nodeRecords[key] = append([]byte{}, value...)
		return nil
	})
}

func (s *Store) LastSyncedCommit() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.durableImage().commitNumber
}

func (s *Store) PeerCommits() map[uint64]storage.StoreCommitID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.peerCommits)
}

func (s *Store) SetPeerCommits(commits map[uint64]storage.StoreCommitID) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fatalError != nil {
		return s.fatalError
	}
	s.peerCommits = maps.Clone(commits)
	return nil
}

// LogBytes returns the size of the stored entries of a group.
func (s *Store) LogBytes(group uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return storage.SizeOf(s.currentImage().groups[group].entries)
}

// Close makes all writes durable. The store then refuses later writes; Crash returns a
// store that continues with its data.
func (s *Store) Close() error {
	if err := s.Write(nil, true); err != nil && !errors.Is(err, errClosed) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fatalError = errClosed
	return nil
}

func (s *Store) CreateSnapshot(group, index uint64) (storage.SnapshotWriter, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fatalError != nil {
		return nil, s.fatalError
	}
	return &snapshotWriter{store: s, id: snapshotFileID{group: group, index: index}}, nil
}

func (s *Store) OpenSnapshot(group uint64, meta storage.SnapshotMeta) (io.ReadCloser, error) {
	if err := s.reachFailpoint(BeforeRead); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	file, ok := s.snapshotFiles[snapshotFileIDOf(group, meta)]
	f := file.state
	if !ok {
		return nil, fmt.Errorf("snapshot of group %d at %d was replaced: %w", group, meta.Index, storage.ErrUnavailable)
	}
	if uint64(len(f)) != meta.SizeBytes { // the checksum is right, because it is part of the file's id
		err := fmt.Errorf("snapshot of group %d at %d has %d bytes, not %d: %w", group, meta.Index, len(f), meta.SizeBytes, storage.ErrCorrupt)
		return io.NopCloser(iotest.ErrReader(err)), nil
	}
	return io.NopCloser(bytes.NewReader(f)), nil
}

func (s *Store) SetSnapshotCache(group uint64, meta storage.SnapshotMeta, cache []byte) error {
	if err := s.reachFailpoint(BeforeSnapshot); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	id := snapshotFileIDOf(group, meta)
	if file, ok := s.snapshotFiles[id]; ok && s.fatalError == nil {
		s.snapshotFiles[id] = snapshotFile{state: file.state, cache: bytes.Clone(cache)}
	}
	return s.fatalError
}

func (s *Store) SnapshotCache(group uint64, meta storage.SnapshotMeta) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return bytes.Clone(s.snapshotFiles[snapshotFileIDOf(group, meta)].cache), nil
}

type snapshotWriter struct {
	bytes.Buffer
	store *Store
	id    snapshotFileID
}

func (w *snapshotWriter) Sum() (size, checksum uint64) {
	return uint64(w.Len()), xxhash.Sum64(w.Bytes())
}

func (w *snapshotWriter) Close() error {
	if err := w.store.reachFailpoint(BeforeSnapshot); err != nil {
		return err
	}
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	if w.store.fatalError != nil {
		return w.store.fatalError
	}
	w.id.checksum = xxhash.Sum64(w.Bytes())
	w.store.snapshotFiles[w.id] = snapshotFile{state: w.Bytes(), cache: w.store.snapshotFiles[w.id].cache}
	return nil
}

func (*snapshotWriter) Abort() {}
