// Package memstore implements storage.Store in memory, for tests and for the simulator.
// The lockd server does not import it.
package memstore

import (
	"bytes"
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
	BeforeSnapshot                  // before a snapshot file is durable
	BeforeRead                      // before entries or a snapshot are read
)

// Store is a storage.Store without goroutines and clocks, so the same calls give the same
// results. It knows which writes are synced, and can simulate a crash.
type Store struct {
	mu            sync.Mutex
	failpointHook func(Failpoint) error
	fatalError    error
	currentImage  diskImage
	durableImage  diskImage
	// unsyncedChanges are the changes that currentImage has and durableImage has not, one
	// for each commit.
	unsyncedChanges []func(*diskImage)
	snapshotFiles   map[snapshotFileID][]byte
	peerCommits     map[uint64]storage.StoreCommitID // survives Crash
}

var errClosed = errors.New("memstore: closed")

type snapshotFileID struct {
	group, index, checksum uint64
}

// diskImage is the readable content of a disk.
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
	empty := Store{durableImage: diskImage{nodeRecords: make(map[string][]byte)}, peerCommits: make(map[uint64]storage.StoreCommitID)}
	return empty.copyDurable()
}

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
	return len(s.unsyncedChanges)
}

// DurableState returns the state of a group that survives a crash.
func (s *Store) DurableState(group uint64) storage.GroupState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.durableImage.groupState(group)
}

// DurableTerm returns the term of the durable entry at index, 0 if there is none. known
// is false if the entry was compacted.
func (s *Store) DurableTerm(group, index uint64) (term uint64, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.durableImage.groups[group]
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
	for _, change := range s.unsyncedChanges[:min(kept, len(s.unsyncedChanges))] {
		change(&s.durableImage)
	}
	s.unsyncedChanges = nil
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
	next := &Store{currentImage: s.durableImage.clone(), durableImage: s.durableImage.clone(), snapshotFiles: make(map[snapshotFileID][]byte), peerCommits: maps.Clone(s.peerCommits)}
	for id, g := range next.currentImage.groups {
		id := snapshotFileIDOf(id, g.state.Snapshot)
		if f, ok := s.snapshotFiles[id]; ok {
			next.snapshotFiles[id] = f
		}
	}
	return next
}

func snapshotFileIDOf(group uint64, meta storage.SnapshotMeta) snapshotFileID {
	return snapshotFileID{group, meta.Index, meta.Checksum}
}

func (m *diskImage) clone() diskImage {
	c := diskImage{commitNumber: m.commitNumber, groups: make(map[uint64]groupImage), nodeRecords: maps.Clone(m.nodeRecords)}
	for id, g := range m.groups {
		c.groups[id] = groupImage{state: g.state, entries: slices.Clone(g.entries)}
	}
	return c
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
	if err != nil && op != BeforeRead {
		return s.failPermanently(err)
	}
	return err
}

func (s *Store) failPermanently(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fatalError == nil {
		s.fatalError = fmt.Errorf("memstore: %w", err)
	}
	return s.fatalError
}

// applyChange makes a change to currentImage, and if sync is set also makes it and all
// earlier ones durable.
func (s *Store) applyChange(write func(*diskImage), sync bool) error {
	f := func(m *diskImage) {
		m.commitNumber++
		write(m)
	}
	s.mu.Lock()
	f(&s.currentImage)
	s.unsyncedChanges = append(s.unsyncedChanges, f)
	s.mu.Unlock()
	if !sync {
		return nil
	}
	if err := s.reachFailpoint(BeforeSync); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fatalError != nil { // Crash was called while the hook waited
		return s.fatalError
	}
	for _, f := range s.unsyncedChanges {
		f(&s.durableImage)
	}
	s.unsyncedChanges = nil
	return nil
}

func (s *Store) GroupStates() ([]storage.GroupState, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var states []storage.GroupState
	for _, g := range s.currentImage.groups {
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
	if err := s.reachFailpoint(BeforeWrite); err != nil {
		return err
	}
	writes, err := s.checkAndCopy(writes)
	if err != nil {
		return s.failPermanently(fmt.Errorf("write refused: %w", err))
	}
	if err := s.applyChange(func(m *diskImage) { m.applyWrites(writes) }, sync); err != nil {
		return err
	}
	if sync {
		s.removeUnusedFiles()
	}
	return nil
}

// checkAndCopy checks writes, and copies the memory that the caller may reuse.
func (s *Store) checkAndCopy(writes []storage.GroupWrite) ([]storage.GroupWrite, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	staged := make(map[uint64]storage.GroupState)
	writes = slices.Clone(writes)
	for i := range writes {
		w := &writes[i]
		st, ok := staged[w.Group]
		if !ok {
			st = s.currentImage.groupState(w.Group)
		}
		next, err := st.AfterWrite(w)
		if err != nil {
			return nil, err
		}
		staged[w.Group] = next
		w.Entries = slices.Clone(w.Entries)
		for j, e := range w.Entries {
			w.Entries[j].Data = bytes.Clone(e.Data)
		}
		if w.Snapshot != nil {
			meta := *w.Snapshot
			w.Snapshot = &meta
			if f, ok := s.snapshotFiles[snapshotFileIDOf(w.Group, meta)]; !ok || uint64(len(f)) != meta.SizeBytes {
				return nil, fmt.Errorf("snapshot of group %d at %d with %d bytes is missing", w.Group, meta.Index, meta.SizeBytes)
			}
		}
	}
	return writes, nil
}

func (m *diskImage) groupState(group uint64) storage.GroupState {
	if g, ok := m.groups[group]; ok {
		return g.state
	}
	return storage.NewGroupState(group)
}

func (m *diskImage) applyWrites(writes []storage.GroupWrite) {
	for i := range writes {
		w := &writes[i]
		g := m.groups[w.Group]
		g.state = m.groupState(w.Group)
		next, err := g.state.AfterWrite(w)
		if err != nil {
			panic(fmt.Sprintf("memstore: a write that was accepted: %v", err))
		}
		first := g.state.FirstIndex
		if w.InstallSnapshot {
			g.entries, first = nil, w.Snapshot.Index+1
		}
		if len(w.Entries) > 0 {
			if n := w.Entries[0].Index - first; n < uint64(len(g.entries)) {
				g.entries = slices.Clip(g.entries[:n]) // readers may still use the entries that are cut off
			}
			g.entries = append(g.entries, w.Entries...)
		}
		if next.FirstIndex > first {
			g.entries = slices.Clone(g.entries[next.FirstIndex-first:])
		}
		m.groups[w.Group] = groupImage{state: next, entries: g.entries}
	}
}

// removeUnusedFiles deletes snapshot files that no later Write can name.
func (s *Store) removeUnusedFiles() {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.snapshotFiles, func(id snapshotFileID, _ []byte) bool {
		return id.index <= s.currentImage.groupState(id.group).Snapshot.Index && id != snapshotFileIDOf(id.group, s.currentImage.groupState(id.group).Snapshot)
	})
}

func (s *Store) Entries(group, lo, hi, maxBytes uint64) ([]raftpb.Entry, error) {
	if err := s.reachFailpoint(BeforeRead); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g, ok := s.currentImage.groups[group]
	if !ok {
		return nil, storage.ErrUnavailable
	}
	if err := g.state.CheckBounds(lo, hi); err != nil || lo >= hi {
		return nil, err
	}
	return slices.Clip(storage.LimitSize(g.entries[lo-g.state.FirstIndex:hi-g.state.FirstIndex], maxBytes)), nil
}

func (s *Store) DropGroup(group uint64) error {
	if err := s.reachFailpoint(BeforeWrite); err != nil {
		return err
	}
	if err := s.applyChange(func(m *diskImage) { delete(m.groups, group) }, true); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.snapshotFiles, func(id snapshotFileID, _ []byte) bool { return id.group == group })
	return nil
}

func (s *Store) NodeRecord(key string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return bytes.Clone(s.currentImage.nodeRecords[key]), nil
}

func (s *Store) SetNodeRecord(key string, value []byte) error {
	if err := s.reachFailpoint(BeforeWrite); err != nil {
		return err
	}
	value = append([]byte{}, value...)
	return s.applyChange(func(m *diskImage) { m.nodeRecords[key] = value }, true)
}

func (s *Store) LastSyncedCommit() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.durableImage.commitNumber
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
	return storage.SizeOf(s.currentImage.groups[group].entries)
}

// Close makes all writes durable. The store then refuses later writes; Crash returns a
// store that continues with its data.
func (s *Store) Close() error {
	if err := s.applyChange(func(*diskImage) {}, true); err != nil && !errors.Is(err, errClosed) {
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
	f, ok := s.snapshotFiles[snapshotFileIDOf(group, meta)]
	if !ok {
		return nil, fmt.Errorf("snapshot of group %d at %d was replaced: %w", group, meta.Index, storage.ErrUnavailable)
	}
	if uint64(len(f)) != meta.SizeBytes { // the checksum is right, because it is part of the file's id
		err := fmt.Errorf("snapshot of group %d at %d has %d bytes, not %d: %w", group, meta.Index, len(f), meta.SizeBytes, storage.ErrCorrupt)
		return io.NopCloser(iotest.ErrReader(err)), nil
	}
	return io.NopCloser(bytes.NewReader(f)), nil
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
	w.store.snapshotFiles[w.id] = w.Bytes()
	return nil
}

func (*snapshotWriter) Abort() {}
