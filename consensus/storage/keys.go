package storage

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"go.etcd.io/etcd/raft/v3/raftpb"
)

// Keys sort by group, then kind, then index. One pass over the store therefore reads the
// start of a group's log before the entries, and the entries in their order:
//
//	'g' group(8) kind(1)             hard state, snapshot, start of the log, tombstone
//	'g' group(8) kindEntry index(8)  an entry
//	'n' name                         a record about the node itself
//	'w'                              the number of the last commit
const (
	spaceGroup  = 'g'
	spaceNode   = 'n'
	spaceCommit = 'w'
)

// groupRecordKind is the kind of a record of a group.
type groupRecordKind byte

const (
	kindHardState groupRecordKind = 1 // raftpb.HardState
	kindSnapshot  groupRecordKind = 2 // encodeSnapshotMeta
	kindCompacted groupRecordKind = 3 // encodeEntryID: the entry before the start of the log
	kindEntry     groupRecordKind = 4 // raftpb.Entry
	kindTombstone groupRecordKind = 5 // encodeEntryID: GroupState.TombstoneEntry
)

const (
	recordKeyLen = 1 + 8 + 1
	entryKeyLen  = recordKeyLen + 8
)

// groupRecordKey is a decoded key of a group. Index is 0 except for entries.
type groupRecordKey struct {
	Group uint64
	Kind  groupRecordKind
	Index uint64
}

func (k groupRecordKey) encodedLen() int {
	if k.Kind == kindEntry {
		return entryKeyLen
	}
	return recordKeyLen
}

// encodeInto encodes k into b, which must have room for k.encodedLen() bytes.
func (k groupRecordKey) encodeInto(b []byte) {
	b[0] = spaceGroup
	binary.BigEndian.PutUint64(b[1:], k.Group)
	b[9] = byte(k.Kind)
	if k.Kind == kindEntry {
		binary.BigEndian.PutUint64(b[recordKeyLen:], k.Index)
	}
}

func (k groupRecordKey) encode() []byte {
	b := make([]byte, k.encodedLen())
	k.encodeInto(b)
	return b
}

func decodeGroupKey(b []byte) (groupRecordKey, error) {
	if len(b) < recordKeyLen || b[0] != spaceGroup {
		return groupRecordKey{}, fmt.Errorf("key %x is not a group's: %w", b, ErrCorrupt)
	}
	k := groupRecordKey{Group: binary.BigEndian.Uint64(b[1:]), Kind: groupRecordKind(b[9])}
	if k.Kind < kindHardState || k.Kind > kindTombstone || len(b) != k.encodedLen() {
		return groupRecordKey{}, fmt.Errorf("key %x is of no known kind: %w", b, ErrCorrupt)
	}
	if k.Kind == kindEntry {
		k.Index = binary.BigEndian.Uint64(b[recordKeyLen:])
	}
	return k, nil
}

// groupBounds returns the lower (inclusive) and the upper (exclusive) bound of a group's
// keys.
func groupBounds(group uint64) (lower, upper []byte) {
	lower = binary.BigEndian.AppendUint64([]byte{spaceGroup}, group)
	if group == math.MaxUint64 {
		return lower, []byte{spaceGroup + 1}
	}
	return lower, binary.BigEndian.AppendUint64([]byte{spaceGroup}, group+1)
}

func entryKey(group, index uint64) []byte {
	return groupRecordKey{Group: group, Kind: kindEntry, Index: index}.encode()
}

func nodeRecordKey(name string) []byte {
	return append([]byte{spaceNode}, name...)
}

// recordVersion is the first byte of all records that are not protobuf, so that this
// version refuses a later format instead of misreading it.
const recordVersion = 1

func encodeSnapshotMeta(m SnapshotMeta) []byte {
	raftMeta := raftpb.SnapshotMetadata{ConfState: m.ConfState, Index: m.Index, Term: m.Term}
	encoded, err := raftMeta.Marshal()
	if err != nil { // raftpb has no field whose encoding can fail
		panic(fmt.Sprintf("storage: marshal snapshot metadata: %v", err))
	}
	b := binary.BigEndian.AppendUint64([]byte{recordVersion}, m.SizeBytes)
	b = binary.BigEndian.AppendUint64(b, m.Checksum)
	return append(b, encoded...)
}

func decodeSnapshotMeta(b []byte) (SnapshotMeta, error) {
	const head = 1 + 8 + 8
	if len(b) < head || b[0] != recordVersion {
		return SnapshotMeta{}, fmt.Errorf("snapshot record %x: %w", b[:min(len(b), head)], ErrCorrupt)
	}
	var raftMeta raftpb.SnapshotMetadata
	if err := raftMeta.Unmarshal(b[head:]); err != nil {
		return SnapshotMeta{}, fmt.Errorf("snapshot record: %w: %w", err, ErrCorrupt)
	}
	return SnapshotMeta{
		Index:     raftMeta.Index,
		Term:      raftMeta.Term,
		ConfState: raftMeta.ConfState,
		SizeBytes: binary.BigEndian.Uint64(b[1:]),
		Checksum:  binary.BigEndian.Uint64(b[9:]),
	}, nil
}

// encodeEntryID encodes the id of an entry that is no longer in the log: the last entry of a
// dropped log, or the entry before the start of the log. Raft asks for the term of the latter
// when it appends the next entry.
func encodeEntryID(e EntryID) []byte {
	b := binary.BigEndian.AppendUint64([]byte{recordVersion}, e.Index)
	return binary.BigEndian.AppendUint64(b, e.Term)
}

func decodeEntryID(b []byte) (EntryID, error) {
	if len(b) != 1+8+8 || b[0] != recordVersion {
		return EntryID{}, fmt.Errorf("record of an entry %x: %w", bytes.Clone(b), ErrCorrupt)
	}
	return EntryID{Index: binary.BigEndian.Uint64(b[1:]), Term: binary.BigEndian.Uint64(b[9:])}, nil
}
