package consensus

import (
	"time"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
	"go.etcd.io/etcd/raft/v3/tracker"
)

// In an idle group, a heartbeat and its response say only that their senders are alive. A turn for each would wake the
// goroutines of all groups, and then the transport, several times in each interval. So these messages wait in the inbox
// for the turn of the next tick, or any earlier one (R15).
//
// That changes no decision. A turn handles messages before ticks, so raft's election timer and its check of the quorum
// count as if the message had been handled on arrival. Contacts are recorded with the time of the arrival too.
//
// It does delay the follower's response by up to a tick, and only the leader knows whether it needs one sooner: it
// resends lost entries in reaction to a response. So a heartbeat waits only if the leader has marked it. Both sides
// also stop waiting as soon as a message is overdue, so the wait never adds to a gap that could end a leadership.

// idleHint in the RejectHint of a MsgHeartbeat, which raft does not read, says that the response is not urgent.
const idleHint = 1

// IdleState says which messages have no news for a replica. With the zero value, all have.
type IdleState struct {
	self, leader uint64 // raft ids
	term, commit uint64
	heartbeat    time.Duration // the interval
}

// isRoutine reports whether m only shows that its sender is alive.
func (s IdleState) isRoutine(m *raftpb.Message) bool {
	confirmsRead := len(m.Context) > 0 // R5
	if s.term == 0 || m.Term != s.term || m.To != s.self || confirmsRead {
		return false
	}
	if s.leader == s.self {
		return m.Type == raftpb.MsgHeartbeatResp && !m.Reject
	}
	return m.Type == raftpb.MsgHeartbeat && m.RejectHint == idleHint && m.From == s.leader && m.Commit == s.commit
}

// AddMessage adds a message that has just arrived, and reports whether it needs a turn before the next tick. idle is
// from the actions of the replica's last turn.
func (in *ReplicaInbox) AddMessage(now time.Duration, m *raftpb.Message, idle IdleState) (needsTurn bool) {
	isTurnDue := len(in.Messages) > len(in.arrivals)
	isTickLate := len(in.arrivals) > 0 && now-in.arrivals[0] >= idle.heartbeat
	in.Messages = append(in.Messages, *m)
	if isTurnDue || isTickLate || !idle.isRoutine(m) {
		return true
	}
	in.arrivals = append(in.arrivals, now)
	return false
}

// reportIdleState sets the IdleState in the actions of the turn, and marks their heartbeats, if this replica is idle.
func (r *Replica) reportIdleState(now time.Duration) {
	if r.applied.Index != r.log.lastIndex || r.isChangingMembers() {
		return
	}
	st := r.rawNode.BasicStatus()
	if !r.isIdleFollower(now, &st) && !r.isIdleLeader(now, &st) {
		return
	}
	actions := &r.turn.actions
	actions.Idle = IdleState{self: r.id, leader: st.Lead, term: st.Term, commit: st.Commit, heartbeat: r.config.Heartbeat}
	for i := range actions.Messages {
		if m := &actions.Messages[i]; m.Type == raftpb.MsgHeartbeat {
			m.RejectHint = idleHint
		}
	}
}

func (r *Replica) isIdleFollower(now time.Duration, st *raft.BasicStatus) bool {
	hasLeader := st.RaftState == raft.StateFollower && st.Lead != raft.None && r.campaign.lostLeader.campaignAt == 0
	return hasLeader && !r.isOverdue(now, r.contacts.last)
}

func (r *Replica) isIdleLeader(now time.Duration, st *raft.BasicStatus) bool {
	if !r.leadership.isAnnounced || st.LeadTransferee != raft.None {
		return false
	}
	isIdle := true
	r.rawNode.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		caughtUpAt, hasCaughtUp := r.contacts.caughtUpAt[id]
		needsNothing := pr.Match == r.log.lastIndex && hasCaughtUp && !r.isOverdue(now, caughtUpAt)
		isIdle = isIdle && (id == r.id || needsNothing)
	})
	return isIdle
}

// isOverdue reports whether a peer that sends one message for each tick has missed one.
func (r *Replica) isOverdue(now, lastAt time.Duration) bool {
	return now-lastAt > r.config.Heartbeat*3/2
}
