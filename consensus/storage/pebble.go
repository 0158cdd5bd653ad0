package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"
	"go.etcd.io/etcd/raft/v3"
)

// PebbleConfig configures a PebbleStore.
type PebbleConfig struct {
	// FS is the file system; vfs.Default in production.
	FS vfs.FS
	// Dir is the data directory. OpenPebble creates it if it does not exist.
	Dir string
	// NewestFormat is the newest DataFormat that this version of lockd reads. OpenPebble refuses newer data.
	NewestFormat uint64
	// MaxOpenFiles limits the number of open tables; 0 means Pebble's default.
	MaxOpenFiles int
	// MemoryBytes limits the size of all memtables together, within 4 MiB and 32 MiB; 0 means the most.
	MemoryBytes int64
	// StallLimit is how long one disk operation may take before the store fails with ErrStalled;
	// 0 means no limit.
	StallLimit time.Duration
	// Logger receives the messages of Pebble.
	Logger zerolog.Logger
	// OnFatal is called once when the store fails for good: a write or an fsync has
	// failed or stalled, or data are corrupt (ErrCorrupt). The store then refuses all changes, and
	// the process should report the error and exit. Any goroutine may call OnFatal, even
	// within Write with locks held, so OnFatal must not block or call the store. A Write
	// that waits for a failed flush never returns.
	OnFatal func(error)
}

// PebbleStore is a Store on disk. All groups share one write-ahead log.
//
// It avoids these traps of Pebble v2.1.7:
//   - Pebble distinguishes corruption from a torn tail only in WALs that were started in
//     pebbleFormat. The first WAL of a new store has an older format, so a new store is
//     closed and opened again (openPebbleDB).
//   - An error while Pebble starts a new WAL crashes the process (walFS).
//   - Failed flushes are retried forever (failStopFS).
//   - A commit of an empty batch returns at once, even with Sync, so no batch is empty
//     (beginCommit).
//   - A loss at the end of a WAL often looks like a torn tail (lastSyncedFileName).
//   - Pebble creates the marker of a new manifest before the manifest's name is durable,
//     and panics if the fsync of a directory fails (failStopFS).
//   - A store with an absolute WALDir cannot be moved (pebbleOptions).
//   - vfs.File.Write may change the bytes that it gets (snapshotWriter).
//   - EventListener.DataCorruption calls Logger.Fatalf unless it is set.
type PebbleStore struct {
	db               *pebble.DB
	failStopFS       *failStopFS
	stopStallWatch   func()
	dataDirLock      io.Closer
	dataDir          string
	snapshotDir      *snapshotDir
	lastSyncedFile   vfs.File
	peerCommitsFile  vfs.File
	peerCommits      map[uint64]StoreCommitID // at the start
	lastSyncedCommit atomic.Uint64            // number of the last durable commit

	// groups has the states that readers see, without entries that are not on disk: Write hides
	// removed entries before the commit, and shows new ones after it.
	mu       sync.RWMutex // guards groups and removals
	groups   map[uint64]GroupState
	removals uint64 // how often entries were hidden, in any group

	// writeMutex is held during each change of the store. It guards the fields below.
	writeMutex   sync.Mutex
	batch        *pebble.Batch
	commitNumber uint64                // number of the last commit
	stagedGroups map[uint64]GroupState // states after the GroupWrites that are in the batch
	closed       bool
}

var _ Store = (*PebbleStore)(nil)

// errClosed is returned by all changes after Close.
var errClosed = errors.New("storage: closed")

func (s *PebbleStore) groupState(id uint64) GroupState {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if g, ok := s.groups[id]; ok {
		return g
	}
	return NewGroupState(id)
}

func (s *PebbleStore) GroupStates() ([]GroupState, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return SortStates(slices.Collect(maps.Values(s.groups))), nil
}

func (s *PebbleStore) Write(writes []GroupWrite, sync bool) error {
	s.writeMutex.Lock()
	defer s.writeMutex.Unlock()
	if err := s.checkUsable(); err != nil {
		return err
	}
	// Pebble can also block a commit while no single file operation is slow.
	defer s.failStopFS.stalls.end(s.failStopFS.stalls.begin("commit in", s.dataDir))
	if err := s.stageWrites(writes); err != nil {
		err = fmt.Errorf("storage: write refused: %w", err)
		s.failStopFS.failPermanently(err)
		return err
	}
	for i := range writes {
		s.hideRemoved(&writes[i])
	}
	if err := s.commitBatch(sync || NeedsSync(writes)); err != nil {
		return err
	}
	for _, g := range s.stagedGroups {
		s.showGroup(g)
	}
	for i := range writes {
		if w := &writes[i]; w.Snapshot != nil {
			now := s.stagedGroups[w.Group].Snapshot
			s.snapshotDir.removeReplaced(w.Group, now.Index, s.snapshotDir.snapshotPath(w.Group, now.Index, now.Checksum))
		}
	}
	return nil
}

// hideRemoved hides the entries that w is about to remove from readers.
func (s *PebbleStore) hideRemoved(w *GroupWrite) {
	old := s.groupState(w.Group)
	rest := old.withoutRemoved(w)
	if rest.FirstIndex == old.FirstIndex && rest.LastIndex == old.LastIndex {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.groups[w.Group] = rest
	s.removals++
}

// showGroup makes a state visible to readers.
func (s *PebbleStore) showGroup(g GroupState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.groups[g.Group] = g
}

// stageWrites encodes writes into the batch and sets stagedGroups.
func (s *PebbleStore) stageWrites(writes []GroupWrite) error {
	if err := s.beginCommit(); err != nil {
		return err
	}
	clear(s.stagedGroups)
	for i := range writes {
		w := &writes[i]
		old, staged := s.stagedGroups[w.Group]
		if !staged {
			old = s.groupState(w.Group)
		}
		next, err := old.AfterWrite(w)
		if err != nil {
			return err
		}
		if w.Snapshot != nil {
			if err := s.snapshotDir.checkExists(w.Group, *w.Snapshot); err != nil {
				return err
			}
		}
		if err := s.encodeWrite(w, old, next); err != nil {
			return err
		}
		s.stagedGroups[w.Group] = next
	}
	return nil
}

// encodeWrite encodes the write of one group into the batch. If two operations have the
// same key, the later one wins.
func (s *PebbleStore) encodeWrite(w *GroupWrite, old, next GroupState) error {
	if err := s.encodeEntries(w, old); err != nil {
		return err
	}
	if w.Snapshot != nil {
		if err := s.putRecord(w.Group, kindSnapshot, encodeSnapshotMeta(*w.Snapshot)); err != nil {
			return err
		}
	}
	if next.FirstIndex != old.FirstIndex {
		if !w.InstallSnapshot {
			if err := s.deleteEntries(w.Group, old.FirstIndex, next.FirstIndex); err != nil {
				return err
			}
		}
		compacted := EntryID{Index: next.FirstIndex - 1, Term: next.PreviousTerm}
		if err := s.putRecord(w.Group, kindCompacted, encodeEntryID(compacted)); err != nil {
			return err
		}
	}
	if raft.IsEmptyHardState(w.HardState) {
		return nil
	}
	return s.putMessage(groupRecordKey{Group: w.Group, Kind: kindHardState}, &w.HardState)
}

// encodeEntries encodes the new entries of a write, and deletes the entries that they or an installed snapshot replace.
func (s *PebbleStore) encodeEntries(w *GroupWrite, old GroupState) error {
	last := old.LastIndex
	if w.InstallSnapshot {
		if err := s.deleteEntries(w.Group, old.FirstIndex, last+1); err != nil {
			return err
		}
		last = w.Snapshot.Index
	}
	for i := range w.Entries {
		e := &w.Entries[i]
		if err := s.putMessage(groupRecordKey{Group: w.Group, Kind: kindEntry, Index: e.Index}, e); err != nil {
			return err
		}
	}
	if n := len(w.Entries); n > 0 {
		return s.deleteEntries(w.Group, w.Entries[n-1].Index+1, last+1)
	}
	return nil
}

// sizedMessage is an entry or a hard state.
type sizedMessage interface {
	Size() int
	MarshalToSizedBuffer([]byte) (int, error)
}

// putMessage marshals a message directly into the batch, without a copy.
func (s *PebbleStore) putMessage(key groupRecordKey, m sizedMessage) error {
	op := s.batch.SetDeferred(key.encodedLen(), m.Size())
	key.encodeInto(op.Key)
	if _, err := m.MarshalToSizedBuffer(op.Value); err != nil {
		return fmt.Errorf("marshal %T: %w", m, err)
	}
	return op.Finish()
}

func (s *PebbleStore) putRecord(group uint64, kind groupRecordKind, value []byte) error {
	key := groupRecordKey{Group: group, Kind: kind}
	return s.batch.Set(key.encode(), value, nil)
}

// deleteEntries deletes the entries of [lo, hi) with one range tombstone.
func (s *PebbleStore) deleteEntries(group, lo, hi uint64) error {
	if lo >= hi {
		return nil
	}
	return s.batch.DeleteRange(entryKey(group, lo), entryKey(group, hi), nil)
}

// beginCommit starts a batch with the next commit number. Because of the number no batch
// is empty, so that even a Write without changes syncs all earlier ones.
func (s *PebbleStore) beginCommit() error {
	s.batch.Reset()
	s.commitNumber++
	op := s.batch.SetDeferred(1, 8)
	op.Key[0] = spaceCommit
	binary.BigEndian.PutUint64(op.Value, s.commitNumber)
	return op.Finish()
}

// commitBatch commits the batch. An error is final.
func (s *PebbleStore) commitBatch(sync bool) error {
	options := pebble.NoSync
	if sync {
		options = pebble.Sync
	}
	if err := s.db.Apply(s.batch, options); err != nil {
		return s.failPermanently(fmt.Errorf("commit: %w", err))
	}
	// Apply returns nil even if the WAL could not be written: walFS keeps such errors from Pebble.
	if err := s.failStopFS.fatalError(); err != nil || !sync {
		return err
	}
	if err := writeCommitFile(s.lastSyncedFile, binary.BigEndian.AppendUint64(nil, s.commitNumber)); err != nil {
		return s.failPermanently(err)
	}
	s.lastSyncedCommit.Store(s.commitNumber)
	return nil
}

// failPermanently makes the store refuse all later changes, and returns its first error.
func (s *PebbleStore) failPermanently(err error) error {
	s.failStopFS.failPermanently(fmt.Errorf("storage: %w", err))
	return s.failStopFS.fatalError()
}

// checkUsable returns an error if the store is closed or has failed.
func (s *PebbleStore) checkUsable() error {
	if s.closed {
		return errClosed
	}
	return s.failStopFS.fatalError()
}

func (s *PebbleStore) DropGroup(id uint64) error {
	s.writeMutex.Lock()
	defer s.writeMutex.Unlock()
	if err := s.checkUsable(); err != nil {
		return err
	}
	s.mu.Lock()
	delete(s.groups, id)
	s.removals++
	s.mu.Unlock()
	if err := s.beginCommit(); err != nil {
		return s.failPermanently(err)
	}
	lower, upper := groupBounds(id)
	if err := s.batch.DeleteRange(lower, upper, nil); err != nil {
		return s.failPermanently(err)
	}
	if err := s.commitBatch(true); err != nil {
		return err
	}
	// After a crash at this point, the next open removes the files.
	s.snapshotDir.removeReplaced(id, math.MaxUint64, "")
	return nil
}

// Clear deletes all groups and node records in one commit, and forgets the commits of peers. Unlike a deletion of the
// files, it is atomic, works on a mount point, and spares whatever else is in the directory. No node may be using the
// store.
func (s *PebbleStore) Clear() error {
	s.writeMutex.Lock()
	defer s.writeMutex.Unlock()
	if err := s.checkUsable(); err != nil {
		return err
	}
	// These go first. A peer that is greeted with the commit of another store under its id would exit.
	s.peerCommits = make(map[uint64]StoreCommitID)
	if err := errors.Join(s.SetPeerCommits(s.peerCommits), s.peerCommitsFile.Sync()); err != nil {
		return s.failPermanently(err)
	}
	s.mu.Lock()
	groups := slices.Collect(maps.Keys(s.groups))
	clear(s.groups)
	s.removals++
	s.mu.Unlock()
	if err := s.beginCommit(); err != nil {
		return s.failPermanently(err)
	}
	for _, space := range []byte{spaceGroup, spaceNode} {
		if err := s.batch.DeleteRange([]byte{space}, []byte{space + 1}, nil); err != nil {
			return s.failPermanently(err)
		}
	}
	if err := s.commitBatch(true); err != nil {
		return err
	}
	for _, id := range groups {
		s.snapshotDir.removeReplaced(id, math.MaxUint64, "")
	}
	return nil
}

func (s *PebbleStore) NodeRecord(key string) ([]byte, error) {
	value, err := s.readValue(nodeRecordKey(key))
	if err != nil {
		return nil, asCorruption(s.dataDir, err)
	}
	// Pebble also shows the value of a commit that has failed.
	if err := s.failStopFS.fatalError(); err != nil {
		return nil, err
	}
	return value, nil
}

// readValue returns a copy of the value of a key, nil if there is none.
func (s *PebbleStore) readValue(key []byte) ([]byte, error) {
	value, closer, err := s.db.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	value = append([]byte{}, value...)
	return value, closer.Close()
}

func (s *PebbleStore) SetNodeRecord(key string, value []byte) error {
	s.writeMutex.Lock()
	defer s.writeMutex.Unlock()
	if err := s.checkUsable(); err != nil {
		return err
	}
	if err := s.beginCommit(); err != nil {
		return s.failPermanently(err)
	}
	if err := s.batch.Set(nodeRecordKey(key), value, nil); err != nil {
		return s.failPermanently(err)
	}
	return s.commitBatch(true)
}

func (s *PebbleStore) LastSyncedCommit() uint64 { return s.lastSyncedCommit.Load() }

func (s *PebbleStore) PeerCommits() map[uint64]StoreCommitID { return maps.Clone(s.peerCommits) }

func (s *PebbleStore) SetPeerCommits(commits map[uint64]StoreCommitID) error {
	if err := writeCommitFile(s.peerCommitsFile, encodePeerCommits(commits)); err != nil {
		return s.failPermanently(err)
	}
	return nil
}

// Close releases the data directory. After a fatal error, Close returns that error, and
// Pebble's last writes do not reach the disk. When Close returns, no goroutine of the
// store runs any more.
func (s *PebbleStore) Close() error {
	s.writeMutex.Lock()
	defer s.writeMutex.Unlock()
	if s.closed {
		return nil
	}
	s.closed = true
	defer s.stopStallWatch()
	s.failStopFS.releaseBlocked()
	err := errors.Join(s.batch.Close(), s.db.Close(), s.lastSyncedFile.Sync(), s.lastSyncedFile.Close(),
		s.peerCommitsFile.Sync(), s.peerCommitsFile.Close(), s.closeOpenFiles())
	// Later errors are only consequences of the first one.
	if fatal := s.failStopFS.fatalError(); fatal != nil {
		err = fatal
	}
	return errors.Join(err, s.dataDirLock.Close())
}
