package sim

import (
	"bytes"
	"fmt"
	"slices"

	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// raftSafety checks one group for the five properties in Figure 3 of the Raft paper. It sees what
// the disks hold, who acts as a leader, and what is applied. It knows none of lockd's rules for
// when an entry may be committed: an entry counts as committed as soon as any replica applies it or
// stores a commit index that covers it. Each method returns the first violation.
type raftSafety struct {
	replicas []*storedReplica
	leaders  map[uint64]uint64 // raft id by term
	// written has every entry that was ever on a disk, also those that were replaced since.
	written   map[storage.EntryID]writtenEntry
	committed []committedEntry // from index 1 on
}

type storedReplica struct {
	id  uint64 // raft id
	log durableLog
}

type writtenEntry struct {
	entry        raftpb.Entry
	previousTerm uint64
}

type committedEntry struct {
	storage.EntryID
	// knownInTerm is the term of the replica that first treated the entry as committed. The entry
	// was committed in that term or an earlier one.
	knownInTerm uint64
	members     *raftpb.ConfState // after the entry
}

func newRaftSafety() *raftSafety {
	return &raftSafety{leaders: make(map[uint64]uint64), written: make(map[storage.EntryID]writtenEntry)}
}

// addReplica adds a replica with an empty disk.
func (c *raftSafety) addReplica(id uint64) *storedReplica {
	r := &storedReplica{id: id, log: durableLog{GroupState: storage.NewGroupState(0)}}
	c.replicas = append(c.replicas, r)
	return r
}

// removeReplica forgets a replica that never runs again, and so never votes again.
func (c *raftSafety) removeReplica(r *storedReplica) {
	c.replicas = slices.DeleteFunc(c.replicas, func(other *storedReplica) bool { return other == r })
}

// noteDisk records what the disk of a replica holds now.
func (c *raftSafety) noteDisk(r *storedReplica, log durableLog) error {
	old := r.log
	r.log = log
	was, is := old.HardState, log.HardState
	if is.Term < was.Term || is.Term == was.Term && was.Vote != 0 && is.Vote != was.Vote {
		return fmt.Errorf("election safety: replica %#x stored %+v after %+v, so it can vote twice in a term", r.id, is, was)
	}
	if is.Term == was.Term && c.leaders[is.Term] == r.id && !log.contains(old.last()) {
		return fmt.Errorf("leader append-only: replica %#x leads term %d, and removed its entry %+v",
			r.id, is.Term, old.last())
	}
	if err := c.checkLogMatching(r, &old); err != nil {
		return err
	}
	if log.Snapshot.Index != old.Snapshot.Index {
		if err := c.checkSnapshot(r); err != nil {
			return err
		}
	}
	if err := c.commitUpTo(r, is.Commit, is.Term); err != nil {
		return err
	}
	if is.Commit > 0 && !log.contains(c.committed[is.Commit-1].EntryID) {
		return fmt.Errorf("state machine safety: replica %#x stored an entry of term %d as committed in place of %+v",
			r.id, log.term(is.Commit), c.committed[is.Commit-1].EntryID)
	}
	return c.checkPossibleLeaders()
}

// checkLogMatching checks the entries that are not in the replica's old log. If an index and a
// term determine both an entry and the term before it, then by induction they determine the whole
// log up to that entry.
func (c *raftSafety) checkLogMatching(r *storedReplica, old *durableLog) error {
	for _, e := range slices.Backward(r.log.entries) {
		id, previousTerm := storage.EntryID{Index: e.Index, Term: e.Term}, r.log.term(e.Index-1)
		first, ok := c.written[id]
		if !ok {
			c.written[id] = writtenEntry{e, previousTerm}
			continue
		}
		if first.previousTerm != previousTerm || first.entry.Type != e.Type || !bytes.Equal(first.entry.Data, e.Data) {
			return fmt.Errorf("log matching: replica %#x has entry %+v, but its log up to there differs from another's",
				r.id, id)
		}
		if old.term(e.Index) == e.Term {
			break // writes replace only the end of a log, so the rest was checked before
		}
	}
	return nil
}

// checkSnapshot compares a stored snapshot with the committed log. A group begins with a snapshot
// at index 1.
func (c *raftSafety) checkSnapshot(r *storedReplica) error {
	snapshot := r.log.Snapshot
	id := storage.EntryID{Index: snapshot.Index, Term: snapshot.Term}
	if len(c.committed) == 0 && id.Index == 1 {
		c.committed = append(c.committed, committedEntry{id, id.Term, &snapshot.ConfState})
	}
	if id.Index == 0 || id.Index > uint64(len(c.committed)) || c.committed[id.Index-1].EntryID != id {
		return fmt.Errorf("state machine safety: replica %#x has a snapshot at %+v, which is not committed", r.id, id)
	}
	if want := c.committed[id.Index-1].members; want.Equivalent(snapshot.ConfState) != nil {
		return fmt.Errorf("state machine safety: the snapshot of replica %#x at %+v has the members %v, want %v",
			r.id, id, &snapshot.ConfState, want)
	}
	return nil
}

// commitUpTo extends the committed log from the disk of a replica that is in the given term.
func (c *raftSafety) commitUpTo(r *storedReplica, index, term uint64) error {
	for next := uint64(len(c.committed)) + 1; next <= index; next++ {
		e := r.log.entry(next)
		if e == nil || next == 1 {
			return fmt.Errorf("state machine safety: replica %#x commits index %d, which is not on its disk", r.id, next)
		}
		previous := c.committed[next-2]
		if !r.log.contains(previous.EntryID) {
			return fmt.Errorf("state machine safety: replica %#x commits a log without the committed entry %+v",
				r.id, previous.EntryID)
		}
		members, err := membersAfter(previous.members, e)
		if err != nil {
			return err
		}
		c.committed = append(c.committed, committedEntry{storage.EntryID{Index: next, Term: e.Term}, term, members})
	}
	return nil
}

// noteAppliedIndex records that a replica in the given term has applied its log up to an index.
func (c *raftSafety) noteAppliedIndex(r *storedReplica, index, term uint64) error {
	if index <= uint64(len(c.committed)) {
		return nil
	}
	if err := c.commitUpTo(r, index, term); err != nil {
		return err
	}
	return c.checkPossibleLeaders()
}

// noteAppliedEntry records that a replica in the given term passes an entry to its state machine.
func (c *raftSafety) noteAppliedEntry(r *storedReplica, id storage.EntryID, data []byte, term uint64) error {
	if err := c.noteAppliedIndex(r, id.Index, term); err != nil {
		return err
	}
	if want := c.committed[id.Index-1].EntryID; id != want || !bytes.Equal(data, c.written[want].entry.Data) {
		return fmt.Errorf("state machine safety: replica %#x applies %+v, which differs from the committed entry %+v",
			r.id, id, want)
	}
	return nil
}

// noteLeader records that a replica acts as the leader of a term.
func (c *raftSafety) noteLeader(r *storedReplica, term uint64) error {
	if leader, ok := c.leaders[term]; ok {
		if leader != r.id {
			return fmt.Errorf("election safety: replicas %#x and %#x lead term %d", leader, r.id, term)
		}
		return nil
	}
	c.leaders[term] = r.id
	// Votes can arrive late, so a new leader may lack what later terms have committed meanwhile.
	for _, e := range slices.Backward(c.committed) {
		if e.knownInTerm >= term {
			continue
		}
		if !r.log.contains(e.EntryID) {
			return fmt.Errorf("leader completeness: replica %#x leads term %d without the committed entry %+v",
				r.id, term, e.EntryID)
		}
		break // log matching covers the earlier entries
	}
	return nil
}

// checkPossibleLeaders checks leader completeness for elections that have not happened. If all
// nodes crashed now, any replica could campaign with the log on its disk, and with the members as
// of its stored commit index. None that lacks a committed entry may be able to win. This finds a
// premature commit immediately, without the rare crashes that would go on to lose the entry.
func (c *raftSafety) checkPossibleLeaders() error {
	if len(c.committed) == 0 {
		return nil
	}
	newest := c.committed[len(c.committed)-1].EntryID
	for _, candidate := range c.replicas {
		commit := candidate.log.HardState.Commit
		if commit == 0 || candidate.log.contains(newest) {
			continue // without a commit index, a replica knows no members
		}
		members := c.committed[commit-1].members
		if !slices.Contains(members.Voters, candidate.id) && !slices.Contains(members.VotersOutgoing, candidate.id) {
			continue
		}
		votes := make([]uint64, 0, maxNodeCount)
		for _, voter := range c.replicas {
			if voter.log.wouldVoteFor(&candidate.log) {
				votes = append(votes, voter.id)
			}
		}
		if isQuorum(members, votes) {
			return fmt.Errorf("leader completeness: entry %+v is committed, but replica %#x lacks it and could be "+
				"elected by %#x: its log ends at %+v", newest, candidate.id, slices.Clone(votes), candidate.log.last())
		}
	}
	return nil
}
