package consensus

import (
	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
)

// A voter can learn that its removal is committed before the remaining voters have stored that, and its log can be
// longer than theirs. If the leader crashes then, the group is stuck: the former voter no longer campaigns, and rejects
// the others, who still need its vote. Its rejection therefore names its last applied entry. A candidate with that
// entry commits it, applies the removal, and campaigns again without the former voter (R21).

// addCommitHint adds the last applied entry to a non-voter's rejection of a pre-vote. raft ignores Index and LogTerm
// in this message.
func (r *Replica) addCommitHint(m *raftpb.Message) {
	if m.Reject && !r.isVoter() && r.applied.Term <= m.Term {
		m.Index, m.LogTerm = r.applied.Index, r.applied.Term
	}
}

// followCommitHint commits the entry that a response to a pre-vote names, if this log has it.
//
// raft has no call for that, so it gets an empty append from no sender. It compares the logs, and remains without a
// leader. This ends the pre-vote, which cannot succeed anyway if the log lacks a committed entry.
func (r *Replica) followCommitHint(m *raftpb.Message) error {
	st := r.rawNode.BasicStatus()
	if m.Index <= st.Commit || m.LogTerm == 0 || st.Lead != raft.None || st.RaftState == raft.StateCandidate {
		return nil
	}
	return r.rawNode.Step(raftpb.Message{
		Type: raftpb.MsgApp, From: raft.None, To: r.id, Term: st.Term, Index: m.Index, LogTerm: m.LogTerm, Commit: m.Index,
	})
}
