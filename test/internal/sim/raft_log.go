package sim

import (
	"fmt"
	"slices"

	"go.etcd.io/etcd/raft/v3/confchange"
	"go.etcd.io/etcd/raft/v3/raftpb"
	"go.etcd.io/etcd/raft/v3/tracker"

	"lockd/consensus/storage"
)

// durableLog is the part of a replica's data that survives a crash.
type durableLog struct {
	storage.GroupState
	entries []raftpb.Entry // from FirstIndex to LastIndex
}

func (l *durableLog) isEmpty() bool { return l.LastIndex == 0 && l.HardState.Term == 0 }

// entry returns the entry at an index, or nil if it is compacted or beyond the end.
func (l *durableLog) entry(index uint64) *raftpb.Entry {
	if index < l.FirstIndex || index > l.LastIndex {
		return nil
	}
	return &l.entries[index-l.FirstIndex]
}

// term returns the term of the entry at an index, or 0 if the log does not have it.
func (l *durableLog) term(index uint64) uint64 {
	if e := l.entry(index); e != nil {
		return e.Term
	}
	if index+1 == l.FirstIndex {
		return l.PreviousTerm
	}
	return 0
}

func (l *durableLog) last() storage.EntryID {
	return storage.EntryID{Index: l.LastIndex, Term: l.term(l.LastIndex)}
}

// contains reports whether the log has an entry. Compacted entries count: the snapshot that
// replaced them is checked against the committed log.
func (l *durableLog) contains(id storage.EntryID) bool {
	return id.Index+1 < l.FirstIndex || l.term(id.Index) == id.Term
}

// wouldVoteFor is the voting rule of section 5.4.1 of the Raft paper: the candidate's log must be
// at least as up-to-date as the voter's.
func (l *durableLog) wouldVoteFor(candidate *durableLog) bool {
	own, other := l.last(), candidate.last()
	return other.Term > own.Term || other.Term == own.Term && other.Index >= own.Index
}

// isQuorum reports whether ids has a majority of the voters, and in a joint configuration also
// a majority of the outgoing voters.
func isQuorum(members *raftpb.ConfState, ids []uint64) bool {
	isMajorityOf := func(voters []uint64) bool {
		count := 0
		for _, id := range voters {
			if slices.Contains(ids, id) {
				count++
			}
		}
		return 2*count > len(voters)
	}
	return isMajorityOf(members.Voters) && (len(members.VotersOutgoing) == 0 || isMajorityOf(members.VotersOutgoing))
}

// membersAfter returns the configuration after an entry, as the raft library computes it.
func membersAfter(members *raftpb.ConfState, e *raftpb.Entry) (*raftpb.ConfState, error) {
	var change raftpb.ConfChangeV2
	var err error
	switch e.Type {
	case raftpb.EntryNormal:
		return members, nil
	case raftpb.EntryConfChange:
		var single raftpb.ConfChange
		err = single.Unmarshal(e.Data)
		change = single.AsV2()
	default:
		err = change.Unmarshal(e.Data)
	}
	if err != nil {
		return nil, fmt.Errorf("decode the membership change at index %d: %w", e.Index, err)
	}
	c := confchange.Changer{Tracker: tracker.MakeProgressTracker(1)}
	if c.Tracker.Config, c.Tracker.Progress, err = confchange.Restore(c, *members); err != nil {
		return nil, fmt.Errorf("restore the members before index %d: %w", e.Index, err)
	}
	switch autoLeave, entersJoint := change.EnterJoint(); {
	case change.LeaveJoint():
		c.Tracker.Config, _, err = c.LeaveJoint()
	case entersJoint:
		c.Tracker.Config, _, err = c.EnterJoint(autoLeave, change.Changes...)
	default:
		c.Tracker.Config, _, err = c.Simple(change.Changes...)
	}
	if err != nil {
		return nil, fmt.Errorf("apply the membership change at index %d: %w", e.Index, err)
	}
	after := c.Tracker.ConfState()
	return &after, nil
}
