package storage

import (
	"cmp"
	"fmt"
	"slices"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
)

// NewGroupState returns the state of a group without data.
func NewGroupState(group uint64) GroupState {
	return GroupState{Group: group, FirstIndex: 1, LastIndex: 0}
}

// isEmpty reports whether a group has no data on disk; GroupStates does not list such a
// group.
func (s GroupState) isEmpty() bool {
	return raft.IsEmptyHardState(s.HardState) && s.Snapshot.Index == 0 && s.FirstIndex == 1 && s.LastIndex == 0 && s.TombstoneEntry == EntryID{}
}

// SortStates removes the empty states and orders the others by group id.
func SortStates(states []GroupState) []GroupState {
	states = slices.DeleteFunc(states, GroupState.isEmpty)
	slices.SortFunc(states, func(a, b GroupState) int { return cmp.Compare(a.Group, b.Group) })
	return states
}

// AfterWrite returns the state after w, or an error that tells why w is impossible.
// GroupWrite describes the order in which the parts take effect. An error means a bug of
// the caller or damaged data, so a retry is useless.
func (s GroupState) AfterWrite(w *GroupWrite) (GroupState, error) {
	old := s
	if w.InstallSnapshot {
		if w.Snapshot == nil {
			return old, fmt.Errorf("group %d: install without a snapshot", s.Group)
		}
		if w.Snapshot.Index < s.Snapshot.Index || w.Snapshot.Index < s.HardState.Commit {
			return old, fmt.Errorf("group %d: installed snapshot at %d is older than snapshot %d or commit %d",
				s.Group, w.Snapshot.Index, s.Snapshot.Index, s.HardState.Commit)
		}
		s.Snapshot = *w.Snapshot
		s.FirstIndex, s.LastIndex, s.PreviousTerm = w.Snapshot.Index+1, w.Snapshot.Index, w.Snapshot.Term
	}
	if len(w.Entries) > 0 {
		first := w.Entries[0].Index
		if first < s.FirstIndex || first > s.LastIndex+1 {
			return old, fmt.Errorf("group %d: append at %d to a log of [%d, %d]", s.Group, first, s.FirstIndex, s.LastIndex)
		}
		if first <= s.HardState.Commit {
			return old, fmt.Errorf("group %d: append at %d over entries committed up to %d", s.Group, first, s.HardState.Commit)
		}
		for i := range w.Entries {
			if w.Entries[i].Index != first+uint64(i) {
				return old, fmt.Errorf("group %d: entry %d follows entry %d", s.Group, w.Entries[i].Index, first+uint64(i)-1)
			}
		}
		s.LastIndex = first + uint64(len(w.Entries)) - 1
	}
	if w.Snapshot != nil && !w.InstallSnapshot {
		if i := w.Snapshot.Index; i < s.Snapshot.Index || i < s.FirstIndex-1 || i > s.LastIndex {
			return old, fmt.Errorf("group %d: snapshot at %d of a log of [%d, %d] with a snapshot at %d",
				s.Group, i, s.FirstIndex, s.LastIndex, s.Snapshot.Index)
		}
		s.Snapshot = *w.Snapshot
	}
	if w.CompactTo >= s.FirstIndex {
		if w.CompactTo > s.Snapshot.Index {
			return old, fmt.Errorf("group %d: compaction to %d with a snapshot at %d", s.Group, w.CompactTo, s.Snapshot.Index)
		}
		s.FirstIndex, s.PreviousTerm = w.CompactTo+1, w.CompactToTerm
	}
	if !raft.IsEmptyHardState(w.HardState) {
		s.HardState = w.HardState
	}
	if err := s.checkInvariants(); err != nil {
		return old, err
	}
	return s, nil
}

// withoutRemoved returns the state without the entries that w removes from the log.
func (s GroupState) withoutRemoved(w *GroupWrite) GroupState {
	if w.InstallSnapshot {
		s.FirstIndex, s.LastIndex = w.Snapshot.Index+1, w.Snapshot.Index
	}
	if len(w.Entries) > 0 {
		s.LastIndex = min(s.LastIndex, w.Entries[0].Index-1)
	}
	s.FirstIndex = max(s.FirstIndex, w.CompactTo+1)
	s.LastIndex = max(s.LastIndex, s.FirstIndex-1)
	return s
}

// checkInvariants checks that the parts of a state fit together.
func (s GroupState) checkInvariants() error {
	switch {
	case s.FirstIndex == 0 || s.LastIndex < s.FirstIndex-1:
		return fmt.Errorf("group %d: log of [%d, %d]", s.Group, s.FirstIndex, s.LastIndex)
	case s.FirstIndex-1 > s.Snapshot.Index:
		return fmt.Errorf("group %d: log begins at %d, its snapshot ends at %d", s.Group, s.FirstIndex, s.Snapshot.Index)
	case s.Snapshot.Index > s.LastIndex:
		return fmt.Errorf("group %d: snapshot at %d, log ends at %d", s.Group, s.Snapshot.Index, s.LastIndex)
	case s.HardState.Commit > s.LastIndex:
		return fmt.Errorf("group %d: committed up to %d, log ends at %d", s.Group, s.HardState.Commit, s.LastIndex)
	}
	return nil
}

// CheckBounds returns nil if all entries of [lo, hi) are in the log.
func (s GroupState) CheckBounds(lo, hi uint64) error {
	switch {
	case lo < s.FirstIndex:
		return ErrCompacted
	case hi > s.LastIndex+1:
		return ErrUnavailable
	}
	return nil
}

// NeedsSync reports whether a Write must be synced even if its caller does not ask for
// it.
func NeedsSync(writes []GroupWrite) bool {
	return slices.ContainsFunc(writes, func(w GroupWrite) bool { return w.Snapshot != nil })
}

// LimitSize returns the first entries that fit into maxBytes, but at least one.
func LimitSize(entries []raftpb.Entry, maxBytes uint64) []raftpb.Entry {
	var size uint64
	for i := range entries {
		size += uint64(entries[i].Size())
		if size > maxBytes && i > 0 {
			return entries[:i]
		}
	}
	return entries
}

// SizeOf returns the encoded size of entries, in bytes.
func SizeOf(entries []raftpb.Entry) (size uint64) {
	for i := range entries {
		size += uint64(entries[i].Size())
	}
	return size
}
