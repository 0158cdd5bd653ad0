// Package storage keeps the logs of all raft groups of a node on disk.
//
// It stores entries, hard states and snapshot files, and does not interpret them.
// Store.Write is the only way to change a log; one synced Write is one fsync, however
// many groups it changes.
//
// A Store keeps these rules:
//  1. when a synced Write has returned nil, that Write and all earlier ones survive a
//     crash of the process and of the machine;
//  2. a Write is atomic: after a crash, either all of its changes are there, or none;
//  3. a log has no holes: entries are appended at or below its last index plus one, and
//     older entries from the first appended index on are removed;
//  4. an error of Write is final: the store refuses all later changes.
//
// Only one goroutine may call Write. The other methods are safe for concurrent use, but
// DropGroup must not run during a Write of the same group.
package storage

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

// ErrCompacted is returned for entries that a snapshot has replaced.
var ErrCompacted = errors.New("storage: entries were compacted")

// ErrUnavailable is returned for entries that are not in the log.
var ErrUnavailable = errors.New("storage: entries are not available")

// ErrCorrupt is returned when data on disk fail their checksum or are incomplete. The
// node cannot continue with these data; the error names the file and tells the operator
// how to replace the node.
var ErrCorrupt = errors.New("storage: corrupt")

// SnapshotMeta describes the latest snapshot of a group.
type SnapshotMeta struct {
	Index     uint64
	Term      uint64
	ConfState raftpb.ConfState
	SizeBytes uint64 // size of the file
	Checksum  uint64 // xxhash64 of the file
}

// GroupState describes the data that a group has on disk. A new replica that waits for
// its first snapshot has only a HardState.
type GroupState struct {
	Group     uint64
	HardState raftpb.HardState
	Snapshot  SnapshotMeta // Index 0: no snapshot yet
	// FirstIndex and LastIndex are the ends of the log; LastIndex is FirstIndex-1 if the
	// log is empty. FirstIndex may be at or below Snapshot.Index, because the log is
	// compacted after the snapshot is taken.
	FirstIndex, LastIndex uint64
	// PreviousTerm is the term of the entry at FirstIndex-1.
	PreviousTerm uint64
	// TombstoneEntry is the last entry of a log that v0.2.0 has deleted, or zero. Format 4: this
	// version only reads it.
	TombstoneEntry EntryID
}

// EntryID identifies an entry of a log. Index 0 means no entry.
type EntryID struct {
	Index, Term uint64
}

// IsAfter reports whether a log that ends with e is better than one that ends with o, as raft
// compares them for a vote.
func (e EntryID) IsAfter(o EntryID) bool {
	return e.Term > o.Term || e.Term == o.Term && e.Index > o.Index
}

// GroupWrite changes one group. Its parts take effect in this order: an installed
// snapshot, entries, a snapshot of the replica's own state, compaction, the hard state. A
// GroupWrite that would break the log (a hole, an append over committed entries, a commit
// index beyond the end) is refused. The cause is a bug or corruption, so that error is
// final too.
type GroupWrite struct {
	Group uint64
	// HardState is written unless it is empty.
	HardState raftpb.HardState
	// Entries are appended. They replace all entries from the first one's index on.
	Entries []raftpb.Entry
	// Snapshot, if set, becomes the group's snapshot. Its file must be complete
	// (SnapshotWriter.Close). With InstallSnapshot the log is removed and continues after
	// the snapshot, otherwise the log stays.
	Snapshot        *SnapshotMeta
	InstallSnapshot bool
	// CompactTo, if not 0, removes the entries up to and including this index. It must
	// not be above the index of the group's snapshot.
	CompactTo     uint64
	CompactToTerm uint64 // the term of the entry at CompactTo
}

// Reader reads the data of all groups of one node.
type Reader interface {
	// GroupStates returns the state of each stored group, ordered by group id.
	GroupStates() ([]GroupState, error)
	// Entries returns the entries of [lo, hi), up to maxBytes but at least one. It
	// returns ErrCompacted and ErrUnavailable like raft.Storage. The caller must not
	// modify the entries. Entries does not wait for a Write that hangs in its fsync.
	Entries(group, lo, hi, maxBytes uint64) ([]raftpb.Entry, error)
	// OpenSnapshot opens the file of a snapshot. If its size or checksum differ from
	// meta, the reader returns ErrCorrupt at the end instead of io.EOF. An open file
	// stays readable after a newer snapshot has replaced it.
	OpenSnapshot(group uint64, meta SnapshotMeta) (io.ReadCloser, error)
	// NodeRecord returns a small record about the node itself, such as its name or its
	// cluster, and nil if the record was never set.
	NodeRecord(key string) ([]byte, error)
	// Close syncs all writes. No other call may run at the same time or follow.
	Close() error
}

// Store stores the data of all groups of one node.
type Store interface {
	Reader

	// Write applies all writes atomically, with one fsync if sync is set, even if writes
	// is empty. A group may occur several times. A Write with a snapshot is always
	// synced, because the file of the previous snapshot is deleted.
	Write(writes []GroupWrite, sync bool) error
	// DropGroup atomically deletes all data of a group. The change is durable when DropGroup
	// returns.
	DropGroup(group uint64) error

	// CreateSnapshot starts a snapshot file. The file belongs to no group state until a
	// Write names it.
	CreateSnapshot(group, index uint64) (SnapshotWriter, error)
	// SetSnapshotCache stores up to MaxSnapshotCacheBytes beside the complete file of a snapshot, and makes them
	// durable. They are deleted with that file, and are never sent to another node.
	SetSnapshotCache(group uint64, meta SnapshotMeta, cache []byte) error
	// SnapshotCache returns these bytes, or nil. An error says nothing about the store's other data.
	SnapshotCache(group uint64, meta SnapshotMeta) ([]byte, error)

	// SetNodeRecord stores a record for NodeRecord. The record is durable when SetNodeRecord
	// returns.
	SetNodeRecord(key string, value []byte) error

	// LastSyncedCommit returns the number of the last durable commit. Each Write,
	// DropGroup and SetNodeRecord is a commit with the next number. A reopened store
	// never returns a lower number than before, unless the disk was reset to an earlier
	// state.
	LastSyncedCommit() uint64
	// PeerCommits returns the last known commits of other nodes' stores by raft id, as
	// given to SetPeerCommits before the store was opened. They are not synced: they survive the end of the process,
	// but after a power loss they may be outdated or missing.
	PeerCommits() map[uint64]StoreCommitID
	SetPeerCommits(map[uint64]StoreCommitID) error
}

// SnapshotWriter writes a snapshot file.
type SnapshotWriter interface {
	io.Writer
	// Sum returns the size and the checksum of the written bytes.
	Sum() (size, checksum uint64)
	// Close makes the file durable. A file that no Write names is deleted when the group gets
	// another snapshot at or above its index, or when the store is opened again.
	Close() error
	// Abort deletes the file in place of Close.
	Abort()
}

// LoadRecord reads a node record that SaveRecord has stored. found is false if it was never
// set.
func LoadRecord(r Reader, key string, value any) (found bool, err error) {
	raw, err := r.NodeRecord(key)
	if err == nil && raw != nil {
		if err = json.Unmarshal(raw, value); err != nil {
			err = fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
	}
	if err != nil {
		return false, fmt.Errorf("record %q: %w", key, err)
	}
	return raw != nil, nil
}

// SaveRecord stores value as JSON in a node record.
func SaveRecord(s Store, key string, value any) error {
	raw, err := json.Marshal(value)
	if err == nil {
		err = s.SetNodeRecord(key, raw)
	}
	if err != nil {
		return fmt.Errorf("record %q: %w", key, err)
	}
	return nil
}
