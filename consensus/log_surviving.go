package consensus

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// SurvivingLog is the log that a node had of a group. The node no longer runs, and the group
// has lost its majority.
type SurvivingLog struct {
	store     storage.Reader
	state     storage.GroupState
	lastEntry storage.EntryID
	voterSets [][]uint64 // set by ApplyAll: of each of them, a majority had every committed entry
}

// SurvivingLogs returns the logs in a store, in the order of their groups. It leaves out
// replicas that were deleted, or had not received their first snapshot.
func SurvivingLogs(store storage.Reader) (logs []*SurvivingLog, err error) {
	states, err := store.GroupStates()
	if err != nil {
		return nil, err
	}
	for _, st := range states {
		if st.Snapshot.Index == 0 {
			continue
		}
		l := &SurvivingLog{store: store, state: st, lastEntry: storage.EntryID{Index: st.LastIndex, Term: st.PreviousTerm}}
		if st.LastIndex >= st.FirstIndex {
			last, err := store.Entries(st.Group, st.LastIndex, st.LastIndex+1, 0)
			if err != nil {
				return nil, fmt.Errorf("group %d: %w", st.Group, err)
			}
			l.lastEntry.Term = last[0].Term
		}
		logs = append(logs, l)
	}
	return logs, nil
}

// LacksCommits reports whether the store of a node lacks commits that were durable once: its disk is
// damaged at its end, or went back to an earlier state. The node may have acknowledged entries that
// its log does not have, so it does not count for HasMajority. others may have heard of the commits.
func LacksCommits(store *storage.ReadOnlyStore, node NodeID, others []*storage.ReadOnlyStore) (bool, error) {
	var history bootHistory
	var lost lostCommits
	_, historyErr := storage.LoadRecord(store, bootHistoryKey, &history)
	_, lostErr := storage.LoadRecord(store, lostCommitsKey, &lost)
	if err := errors.Join(historyErr, lostErr); err != nil {
		return false, err
	}
	if store.LastSyncedCommit > store.LastCommit || len(lost) > 0 {
		return true, nil
	}
	return len(history) > 0 && slices.ContainsFunc(others, func(o *storage.ReadOnlyStore) bool {
		return history.lacksCommit(o.PeerCommits[uint64(node)], store.LastCommit)
	}), nil
}

func (l *SurvivingLog) Group() GroupID { return GroupID(l.state.Group) }

// IsNewerThan tells whether a voter with the log of o would vote for a candidate with this one,
// and not the other way round. The newest log of a majority has all committed entries.
func (l *SurvivingLog) IsNewerThan(o *SurvivingLog) bool { return l.lastEntry.IsAfter(o.lastEntry) }

// replayedBytes is the size of the entries that ApplyAll reads at once.
const replayedBytes = 4 << 20

// ApplyAll restores the snapshot of the log in a state machine, and applies all entries behind
// it, to the very end. The log does not show which of the last ones were committed, and a
// committed entry may have been acknowledged.
func (l *SurvivingLog) ApplyAll(sm StateMachine) error {
	install, err := ReadSnapshot(l.store, l.Group(), l.state.Snapshot, sm)
	if err != nil {
		return err
	}
	install()
	members := l.state.Snapshot.ConfState
	l.voterSets = [][]uint64{members.Voters, members.VotersOutgoing}
	for next := l.state.Snapshot.Index + 1; next <= l.state.LastIndex; {
		entries, err := l.store.Entries(l.state.Group, next, l.state.LastIndex+1, replayedBytes)
		if err != nil {
			return fmt.Errorf("group %d: %w", l.state.Group, err)
		}
		for i := range entries {
			if e := &entries[i]; e.Type == raftpb.EntryNormal && len(e.Data) > 0 {
				if err := sm.CheckEntry(e.Data); err != nil {
					return fmt.Errorf("group %d: entry %d: %w", l.state.Group, e.Index, err)
				}
				sm.Apply(0, Entry{Index: e.Index, Term: e.Term, Data: e.Data})
			} else if e.Type != raftpb.EntryNormal {
				change, err := decodeConfChange(e)
				if err != nil {
					return fmt.Errorf("group %d: entry %d: %w", l.state.Group, e.Index, err)
				}
				if after, err := changedMembers(members, change); err == nil { // else all replicas skip it
					members = after
				}
				if e.Index <= l.state.HardState.Commit {
					l.voterSets = nil
				}
				l.voterSets = append(l.voterSets, members.Voters, members.VotersOutgoing)
			}
		}
		next += uint64(len(entries))
	}
	return nil
}

// HasMajority tells whether nodes are a majority of the group's voters, so that the newest of
// their logs has all entries that can have been committed. ApplyAll must have read the log.
func (l *SurvivingLog) HasMajority(nodes []uint64) bool {
	return !slices.ContainsFunc(l.voterSets, func(voters []uint64) bool {
		missing := 0
		for _, v := range voters {
			if !slices.Contains(nodes, uint64(NodeOf(v))) {
				missing++
			}
		}
		return len(voters) > 0 && missing >= (len(voters)+1)/2
	})
}
