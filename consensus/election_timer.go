package consensus

import (
	"time"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
)

// An election needs two writes in a row: the candidate's vote for itself, and then the vote of
// another replica. If together they take longer than the election timeout, each candidate gives up
// before its votes arrive, and no leader is ever elected. So the election timer stands still while
// the replica writes its own vote, and while a candidate can expect that the others write theirs.
//
// The expectation comes from measured writes and not from the number of failed elections, so with
// fast disks a split vote is retried as soon as ever. No safety rule depends on this timer.

// maxVoteWait bounds the time for which a candidate's timer waits for votes, which may be lost.
const maxVoteWait = diskStalledAfter

// voteWait is a replica's latest candidacy.
type voteWait struct {
	term        uint64
	requestedAt time.Duration // when the candidate's own vote was durable, and its requests left
	// slowestVote is the longest time that a vote has taken since a leader was last known: the
	// write of this replica's own, or the response to a request.
	slowestVote time.Duration
}

// noteOwnVote is called when the vote of a candidate for itself has become durable.
func (w *voteWait) noteOwnVote(now, submittedAt time.Duration, term uint64) {
	w.term, w.requestedAt = term, now
	w.slowestVote = max(w.slowestVote, now-submittedAt)
}

// noteResponse learns from a vote, even a late one, how long the next candidacy must wait.
func (w *voteWait) noteResponse(now time.Duration, m *raftpb.Message) {
	if m.Term == w.term {
		w.slowestVote = max(w.slowestVote, now-w.requestedAt)
	}
}

// timeOwnVote returns the function to call when the write of the current hard state is durable, or
// nil if this replica is not a candidate.
func (r *Replica) timeOwnVote(submittedAt time.Duration) func() {
	if r.hardState.Vote != r.id {
		return nil
	}
	term := r.hardState.Term
	return func() { r.campaign.voteWait.noteOwnVote(r.turn.startedAt, submittedAt, term) }
}

// tickRaft passes a tick to raft, unless the election timer stands still.
func (r *Replica) tickRaft(now time.Duration) {
	st, wait := r.rawNode.BasicStatus(), &r.campaign.voteWait
	if st.Lead != raft.None {
		*wait = voteWait{}
	}
	// A voter may have to finish another write first, which takes as long again.
	awaitsVotes := st.RaftState == raft.StateCandidate && st.Term == wait.term &&
		now-wait.requestedAt < min(2*wait.slowestVote, maxVoteWait)
	if awaitsVotes || st.RaftState != raft.StateLeader && r.durability.hasPendingVote() {
		return
	}
	if r.mayCampaign() {
		r.rawNode.Tick()
	} else {
		r.rawNode.TickQuiesced() // like Tick, but without a campaign
	}
}
