package consensus

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"

	"lockd/consensus/storage"
)

// A replica does not campaign before it has applied all entries that it knows to be
// committed. One of them may change the members, and a candidate without that change
// counts the votes of former members. Besides, a leader that still replays its log cannot
// serve clients.
//
// The replica continues to vote in the meantime. The replay needs no other node, so it
// ends, unless new entries keep coming; then there is a leader that sends them.

// postponedTransfer is a MsgTimeoutNow, by which a leader asks this replica to take over,
// that waits until the log is replayed.
type postponedTransfer struct {
	timeoutNow raftpb.Message
	expiresAt  time.Duration // the message is dropped at this time; 0: no message waits
}

// campaignState decides, besides the log, whether a replica may campaign.
type campaignState struct {
	postponedTransfer postponedTransfer
	lostLeader        lostLeader
	tickedCommits     tickedCommits
	voteWait          voteWait
	// Format 4: v0.2.0 deleted replicas and started them again under the same id. tombstone is the
	// end of the deleted log. A candidate with a worse log gets no vote here, not even this replica.
	tombstone storage.EntryID
}

// mayCampaign reports whether this replica may start an election. It is also true for a
// leader, because its ticks send the heartbeats.
func (r *Replica) mayCampaign() bool {
	st := r.rawNode.BasicStatus()
	return st.RaftState == raft.StateLeader || r.applied.Index == st.Commit && !r.isBehindTombstone()
}

func (r *Replica) isBehindTombstone() bool {
	if r.campaign.tombstone.Index == 0 {
		return false
	}
	term, err := r.log.Term(r.log.lastIndex)
	return err != nil || r.campaign.tombstone.IsAfter(storage.EntryID{Index: r.log.lastIndex, Term: term})
}

func (r *Replica) isCandidateBehindTombstone(m *raftpb.Message) bool {
	return (m.Type == raftpb.MsgVote || m.Type == raftpb.MsgPreVote) &&
		r.campaign.tombstone.IsAfter(storage.EntryID{Index: m.Index, Term: m.LogTerm}) && r.isBehindTombstone()
}

// mayTakeOver reports whether this replica may follow a MsgTimeoutNow at once. The
// message carries the leader's commit index (see Replica.sendMessage), because a replica
// that has just started may not know it.
func (r *Replica) mayTakeOver(m *raftpb.Message) bool {
	return r.mayCampaign() && r.applied.Index+maxTransferLag >= m.Commit
}

// tickedCommits are the commit indexes that a replica knew at its last two ticks.
type tickedCommits struct{ previous, last uint64 }

// isLagging reports whether this replica has too much left to apply to become the leader:
// entries that were committed more than a tick ago, or a large number of them.
func (r *Replica) isLagging() bool {
	return r.applied.Index < r.campaign.tickedCommits.previous || r.applied.Index+maxTransferLag < r.CommitIndex()
}

// maxTransferSilence is the number of ticks for which a node may have been silent when it is
// asked to take over.
const maxTransferSilence = 3

// canTakeOver reports whether a member can lead at once. From the moment in which a node is
// asked to take over until it leads, the group accepts no proposals. If the node does not
// answer, that takes an election timeout.
func (r *Replica) canTakeOver(now time.Duration, p *PeerProgress) bool {
	at, ok := r.contacts.caughtUpAt[p.raftID]
	return ok && now-at <= maxTransferSilence*r.config.Heartbeat && !r.isRemoving(p.Node) && p.HasCaughtUp
}

// postponeTransfer keeps m and returns true if m is a MsgTimeoutNow that this replica may
// not follow yet.
func (r *Replica) postponeTransfer(now time.Duration, m *raftpb.Message) bool {
	if m.Type != raftpb.MsgTimeoutNow || r.mayTakeOver(m) {
		return false
	}
	// After an election timeout, the leader cancels the transfer and accepts proposals
	// again.
	r.campaign.postponedTransfer = postponedTransfer{timeoutNow: *m, expiresAt: now + r.config.ElectionTimeout}
	return true
}

// lostLeader is the campaign that a follower has planned because its leader has disconnected.
type lostLeader struct {
	term           uint64
	disconnectedAt time.Duration
	campaignAt     time.Duration // 0: none is planned
}

// PeerDisconnected is called when the connections from a node's process have closed, which happens
// at once when the process is killed. If that node leads, its followers do not wait for an election
// timeout. They campaign one after the other, a heartbeat apart, so that they do not split the votes.
// If the leader is alive after all, the other replicas have heard from it and refuse their votes, and
// its next heartbeat ends the election.
//
// Connections also close after a silence. A leader that was silent before is left to the
// normal election timeout.
func (r *Replica) PeerDisconnected(now time.Duration, node NodeID) {
	delete(r.contacts.caughtUpAt, r.raftIDOf(node))
	st := r.rawNode.BasicStatus()
	if r.leadership.leadingTerm != 0 && st.LeadTransferee == r.raftIDOf(node) {
		r.rawNode.TransferLeader(r.id) // ends the transfer, so that proposals are accepted again
	}
	if NodeOf(st.Lead) != node || now-r.contacts.last > 2*r.config.Heartbeat || !r.isVoter() {
		return
	}
	for range r.electionTicks() {
		r.rawNode.TickQuiesced() // raft gives no vote within an election timeout after it heard from a leader
	}
	// The order differs between groups, so that one node does not take over all of them. The first
	// follower waits a moment, in which the others notice the closed connections too.
	others := slices.DeleteFunc(slices.Clone(r.members.voters), func(n NodeID) bool { return n == node })
	rank := (uint64(slices.Index(others, NodeOf(r.id))) + uint64(r.group)) % uint64(len(others))
	delay := r.config.Heartbeat/10 + time.Duration(rank)*r.config.Heartbeat
	r.campaign.lostLeader = lostLeader{term: st.Term, disconnectedAt: now, campaignAt: now + delay}
}

// isLeaderStillLost reports once that the planned campaign is due and possible, unless a leader was
// heard from or a new term has begun since the disconnection.
func (r *Replica) isLeaderStillLost(now time.Duration) bool {
	lost := r.campaign.lostLeader
	if lost.campaignAt == 0 || now < lost.campaignAt || !r.mayCampaign() {
		return false
	}
	r.campaign.lostLeader = lostLeader{}
	return r.contacts.last <= lost.disconnectedAt && r.rawNode.BasicStatus().Term == lost.term
}

// startEarlyElection starts an election that does not have to wait for an election
// timeout: that of the only voter, that after a lost leader, and that of a postponed transfer.
func (r *Replica) startEarlyElection(now time.Duration) {
	if r.campaign.postponedTransfer.expiresAt != 0 && now >= r.campaign.postponedTransfer.expiresAt {
		r.campaign.postponedTransfer = postponedTransfer{}
	}
	lone := len(r.members.voters) == 1 && r.isVoter() && r.rawNode.BasicStatus().Lead == raft.None
	var err error
	switch {
	case r.isLeaderStillLost(now), lone && r.mayCampaign():
		err = r.rawNode.Campaign()
	case r.campaign.postponedTransfer.expiresAt != 0 && r.mayTakeOver(&r.campaign.postponedTransfer.timeoutNow):
		err = r.stepMessage(&r.campaign.postponedTransfer.timeoutNow)
	default:
		return
	}
	r.campaign.postponedTransfer = postponedTransfer{}
	if err != nil {
		raftLogger{r.config.Logger}.Warningf("group %d: campaign: %v", r.group, err)
	}
}

// ErrCannotTakeOver means that a node cannot lead a group at once.
var ErrCannotTakeOver = errors.New("the node is no voter of the group, does not answer, or has not applied nearly all entries yet")

// CanTakeOver reports whether a node can lead at once, by the progress that the leader knows.
func CanTakeOver(progress []PeerProgress, node NodeID) bool {
	return slices.ContainsFunc(progress, func(p PeerProgress) bool { return p.Node == node && p.CanTakeOver })
}
