package consensus

import (
	"slices"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
	"go.etcd.io/etcd/raft/v3/tracker"
)

// A replica does not wait for its disk, and raft's own flow control does not protect it: each
// heartbeat response lets the leader send one more append. So a replica drops messages when too much
// waits for the disk, as if the network had lost them. A leader that keeps to its window of
// maxInflightMessages does not reach these bounds.
const (
	maxBacklogWrites = 2 * maxInflightMessages
	maxBacklogBytes  = 2 * maxInflightMessages * maxMessageBytes // of the entries that are not durable
	// maxBacklogMessages bounds the messages that wait for a write (R2), and those that raft gets
	// while a Ready is held: it queues a response to each.
	maxBacklogMessages = 4 * maxInflightMessages
)

// steppedBacklog is what raft has received since it last returned a Ready.
type steppedBacklog struct {
	messages   int
	entryBytes uint64
}

// admitMessage reports whether m may be passed to raft, and counts it if so.
func (r *Replica) admitMessage(m *raftpb.Message) bool {
	stepped := &r.ready.stepped
	if r.ready.held != nil && stepped.messages >= maxBacklogMessages {
		return false
	}
	needsWrite := len(m.Entries) > 0 || m.Term > r.hardState.Term
	isFull := len(r.durability.pendingWrites) >= maxBacklogWrites ||
		r.durability.pendingBytes+stepped.entryBytes >= maxBacklogBytes
	if needsWrite && isFull {
		return false
	}
	stepped.messages++
	for i := range m.Entries {
		stepped.entryBytes += uint64(m.Entries[i].Size())
	}
	return true
}

// isSurplusResponse reports whether m is a heartbeat response that raft must not get.
//
// raft sends an append for each response of a follower that is behind, and the same one every time
// while it probes. Every read causes a response, and thousands can arrive together after a stall. So
// such a follower gets one append per tick this way. Further responses count only if a read waits
// for them, and the follower is not being probed; otherwise the next tick confirms the read.
func (r *Replica) isSurplusResponse(m *raftpb.Message) bool {
	if m.Type != raftpb.MsgHeartbeatResp {
		return false
	}
	if st := r.rawNode.BasicStatus(); st.RaftState != raft.StateLeader || st.Term != m.Term {
		return false
	}
	pr, isMember := r.progressOf(m.From)
	switch {
	case !isMember || pr.Match >= r.log.lastIndex:
		return false
	case m.RejectHint == stalledHint && pr.Next < r.log.firstIndex:
		return true // raft would send a snapshot that the follower cannot store
	case !slices.Contains(r.contacts.promptedSinceTick, m.From):
		r.contacts.promptedSinceTick = append(r.contacts.promptedSinceTick, m.From)
		return false
	}
	return pr.State == tracker.StateProbe || !r.pendingReads.awaitsContext(m.Context)
}

func (r *Replica) progressOf(peer uint64) (progress tracker.Progress, isMember bool) {
	r.rawNode.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == peer {
			progress, isMember = pr, true
		}
	})
	return progress, isMember
}
