package consensus

import (
	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
)

// raft changes a replica's members when it applies the change, and only a leader announces commits. A leader that fails
// during a change can therefore leave a connected majority that never elects another (R21):
//
//   - A voter has applied its removal, and has a longer log than the others, who have not. It no longer campaigns, and
//     rejects them, although they still need its vote.
//   - A learner has a longer log than the others, and only they have applied its promotion. It does not campaign yet,
//     and rejects them, although they now need its vote.
//
// Pre-votes, and their rejections by non-voters, therefore name the sender's last applied entry, in Commit and
// RejectHint. raft ignores these fields in both messages. A receiver with that entry commits it, and applies the change.

// senderTerm returns the term in which the sender of a pre-vote, or of its rejection, was.
func senderTerm(m *raftpb.Message) uint64 {
	if m.Type == raftpb.MsgPreVote {
		return m.Term - 1
	}
	return m.Term
}

// addCommitHint adds the last applied entry to a pre-vote or its response. A message that was held until a later term
// gets none, because the receiver must not learn of a commit without learning of its term.
func (r *Replica) addCommitHint(m *raftpb.Message) {
	isUseful := m.Type == raftpb.MsgPreVote || m.Reject && !r.isVoter()
	if isUseful && senderTerm(m) == r.rawNode.BasicStatus().Term {
		m.Commit, m.RejectHint = r.applied.Index, r.applied.Term
	}
}

// followCommitHint commits the entry that a pre-vote or its rejection names, if this log has it.
//
// raft has no call for that, so it gets an empty append from no sender. It compares the logs, and is then a follower
// without a leader. This ends a pre-vote, which cannot succeed anyway if the log lacks a committed entry.
func (r *Replica) followCommitHint(m *raftpb.Message) error {
	st := r.rawNode.BasicStatus()
	index, term := m.Commit, m.RejectHint
	if index <= st.Commit || term == 0 || term > senderTerm(m) {
		return nil
	}
	isNonVoter := m.Type == raftpb.MsgPreVote && !r.isVoter() && st.RaftState == raft.StateFollower
	isRejected := m.Reject && st.Lead == raft.None && st.RaftState != raft.StateCandidate
	if !isNonVoter && !isRejected {
		return nil
	}
	return r.rawNode.Step(raftpb.Message{
		Type: raftpb.MsgApp, From: raft.None, To: r.id, Term: max(st.Term, senderTerm(m)),
		Index: index, LogTerm: term, Commit: index,
	})
}
