package consensus

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// defaultCachedLogBytes bounds the newest entries of a group that are kept in memory.
// Followers that need older ones get them from the store.
const defaultCachedLogBytes = 1 << 20

// replicaLog is the log of a group as raft reads it: the newest entries from memory,
// older ones from the store. It implements raft.Storage. An entry is part of it as soon
// as raft returns the entry; durabilityTracker knows whether it is durable.
type replicaLog struct {
	group uint64
	store storage.Store

	hardState      raftpb.HardState // at the start; raft asks only then
	snapshot       storage.SnapshotMeta
	firstIndex     uint64 // index of the first entry
	previousTerm   uint64 // term of the entry before firstIndex
	lastIndex      uint64
	cachedEntries  []raftpb.Entry // the newest entries, up to lastIndex
	cachedBytes    uint64
	maxCachedBytes uint64

	initialSnapshotIndex uint64 // of the snapshot at the start

	// confChangeIndex is the index of the last membership change that was applied. At the
	// start it is that of the snapshot, which may be later. wantedSnapshotIndex is its
	// value when raft last asked for a snapshot in vain.
	confChangeIndex, wantedSnapshotIndex uint64
}

func newReplicaLog(store storage.Store, st storage.GroupState, maxCached uint64) *replicaLog {
	return &replicaLog{
		group: st.Group, store: store, maxCachedBytes: maxCached, hardState: st.HardState, snapshot: st.Snapshot,
		firstIndex: st.FirstIndex, previousTerm: st.PreviousTerm, lastIndex: st.LastIndex,
		initialSnapshotIndex: st.Snapshot.Index, confChangeIndex: st.Snapshot.Index,
	}
}

// InitialState implements raft.Storage.
func (l *replicaLog) InitialState() (raftpb.HardState, raftpb.ConfState, error) {
	return l.hardState, l.snapshot.ConfState, nil
}

// FirstIndex implements raft.Storage.
func (l *replicaLog) FirstIndex() (uint64, error) { return l.firstIndex, nil }

// LastIndex implements raft.Storage.
func (l *replicaLog) LastIndex() (uint64, error) { return l.lastIndex, nil }

func (l *replicaLog) firstCachedIndex() uint64 { return l.lastIndex + 1 - uint64(len(l.cachedEntries)) }

// Term implements raft.Storage.
func (l *replicaLog) Term(i uint64) (uint64, error) {
	switch {
	case i == l.firstIndex-1:
		return l.previousTerm, nil
	case i == l.snapshot.Index:
		return l.snapshot.Term, nil
	case i < l.firstIndex:
		return 0, raft.ErrCompacted
	case i > l.lastIndex:
		return 0, raft.ErrUnavailable
	case i >= l.firstCachedIndex():
		return l.cachedEntries[i-l.firstCachedIndex()].Term, nil
	}
	ents, err := l.storedEntries(i, i+1, 0)
	if err != nil {
		return 0, err
	}
	return ents[0].Term, nil
}

// Entries implements raft.Storage. It returns the whole range unless maxSize is reached,
// even if the range begins in the store and ends in memory. raft searches such a range
// for membership changes before it campaigns; if one were missing, it would count the
// votes of former members.
func (l *replicaLog) Entries(lo, hi, maxSize uint64) ([]raftpb.Entry, error) {
	switch {
	case lo < l.firstIndex:
		return nil, raft.ErrCompacted
	case hi > l.lastIndex+1:
		return nil, raft.ErrUnavailable
	}
	from := l.firstCachedIndex()
	if lo >= from {
		return storage.LimitSize(l.cachedEntries[lo-from:hi-from:hi-from], maxSize), nil
	}
	ents, err := l.storedEntries(lo, min(hi, from), maxSize)
	if err != nil || hi <= from || uint64(len(ents)) < from-lo {
		return ents, err
	}
	return storage.LimitSize(slices.Concat(ents, l.cachedEntries[:hi-from]), maxSize), nil
}

func (l *replicaLog) storedEntries(lo, hi, maxSize uint64) ([]raftpb.Entry, error) {
	ents, err := l.store.Entries(l.group, lo, hi, maxSize)
	switch {
	case errors.Is(err, storage.ErrCompacted):
		return nil, raft.ErrCompacted
	case errors.Is(err, storage.ErrUnavailable):
		return nil, raft.ErrUnavailable
	case err != nil:
		return nil, fmt.Errorf("group %d: entries %d to %d: %w", l.group, lo, hi, err)
	}
	return ents, nil
}

// Snapshot implements raft.Storage. There is always a snapshot: a group begins with one
// of the empty state, and its log is compacted only behind a durable one (R21). The
// message has only the metadata; the file is sent on its own stream.
//
// A snapshot that is older than the last membership change is not sent. A node that was
// added since would refuse it, as the configuration does not name that node.
func (l *replicaLog) Snapshot() (raftpb.Snapshot, error) {
	if l.snapshot.Index < l.confChangeIndex {
		l.wantedSnapshotIndex = l.confChangeIndex
		return raftpb.Snapshot{}, raft.ErrSnapshotTemporarilyUnavailable
	}
	if l.snapshot.Index+1 < l.firstIndex {
		return raftpb.Snapshot{}, raft.ErrSnapshotTemporarilyUnavailable
	}
	return snapshotMessage(l.snapshot), nil
}

// appendEntries replaces the log from the index of the first entry on.
func (l *replicaLog) appendEntries(ents []raftpb.Entry) {
	if len(ents) == 0 {
		return
	}
	at := ents[0].Index
	if at > l.lastIndex+1 || at < l.firstIndex {
		panic(fmt.Sprintf("group %d: append at %d to a log of %d to %d", l.group, at, l.firstIndex, l.lastIndex))
	}
	switch from := l.firstCachedIndex(); {
	case at == l.lastIndex+1:
	case at < from:
		l.cachedEntries, l.cachedBytes = nil, 0
	default:
		l.cachedBytes -= storage.SizeOf(l.cachedEntries[at-from:])
		// Clip makes append copy the slice, because raft and messages may still refer to
		// the entries that are cut off.
		l.cachedEntries = slices.Clip(l.cachedEntries[:at-from])
	}
	if len(l.cachedEntries)+len(ents) > cap(l.cachedEntries) {
		l.cachedEntries = slices.Grow(l.cachedEntries, len(l.cachedEntries)+len(ents)) // append would add only a quarter
	}
	l.cachedEntries = append(l.cachedEntries, ents...)
	l.cachedBytes += storage.SizeOf(ents)
	l.lastIndex = ents[len(ents)-1].Index
}

// trimCache removes durable entries from the cache if it is over its bound.
func (l *replicaLog) trimCache(durable uint64) {
	if l.cachedBytes <= l.maxCachedBytes {
		return
	}
	from := l.firstCachedIndex()
	n := 0
	for n < len(l.cachedEntries) && from+uint64(n) <= durable && l.cachedBytes > l.maxCachedBytes/2 {
		l.cachedBytes -= uint64(l.cachedEntries[n].Size())
		n++
	}
	l.cachedEntries = append(make([]raftpb.Entry, 0, len(l.cachedEntries)*9/8), l.cachedEntries[n:]...) // with room until the next time
}

// compactTo removes the entries up to and including index.
func (l *replicaLog) compactTo(index, term uint64) {
	if index < l.firstIndex {
		return
	}
	if from := l.firstCachedIndex(); index >= from {
		n := index - from + 1
		l.cachedBytes -= storage.SizeOf(l.cachedEntries[:n])
		l.cachedEntries = append([]raftpb.Entry(nil), l.cachedEntries[n:]...)
	}
	l.firstIndex, l.previousTerm = index+1, term
}

// resetToSnapshot replaces the log by an empty one behind a snapshot.
func (l *replicaLog) resetToSnapshot(meta storage.SnapshotMeta) {
	l.snapshot, l.confChangeIndex = meta, meta.Index
	l.firstIndex, l.previousTerm, l.lastIndex = meta.Index+1, meta.Term, meta.Index
	l.cachedEntries, l.cachedBytes = nil, 0
}
