package consensus

import (
	"sync"
	"time"

	"go.etcd.io/etcd/raft/v3"
	"go.etcd.io/etcd/raft/v3/raftpb"
)

// A node that has just started is not ready before it knows its leaders, and their next tick can be further away than
// its whole start takes. So leaders send heartbeats as soon as a link is up. These may overtake the start of a replica,
// so the receiving node keeps them for a moment.

// greetPeer is called when the link to a peer is up.
func (n *Node) greetPeer(peer uint64) {
	for _, g := range n.Groups() {
		report := peerReport{reportLinked, NodeID(peer)}
		g.postReport(report, func(time.Duration) { g.replica.PeerLinked(report.node) })
	}
}

// PeerLinked is called when messages can be sent to a node again. If it is a member, a leader sends heartbeats.
func (r *Replica) PeerLinked(node NodeID) {
	// A message earlier in this turn may have ended the leadership. raft would then forward the read to the new leader.
	isLeading := r.leadership.isAnnounced && r.rawNode.BasicStatus().RaftState == raft.StateLeader
	if isLeading && r.isMember(r.raftIDOf(node)) {
		// Only a read makes raft send heartbeats between two ticks. This context belongs to no round, and confirms none.
		r.rawNode.ReadIndex(r.pendingReads.readContexts.nextContext())
	}
}

// maxEarlyHeartbeats is far above the number of groups. It only bounds what a faulty peer can make this node keep.
const maxEarlyHeartbeats = 4096

// earlyHeartbeats has the last heartbeat of each group that does not run here. To raft, it is a delayed message.
type earlyHeartbeats struct {
	mu      sync.Mutex
	byGroup map[GroupID]earlyHeartbeat
}

type earlyHeartbeat struct {
	message    raftpb.Message
	receivedAt time.Duration
}

// keepIfHeartbeat handles a message for a group that did not run a moment ago.
func (n *Node) keepIfHeartbeat(id GroupID, m *raftpb.Message) {
	if m.Type != raftpb.MsgHeartbeat || len(m.Entries) > 0 {
		return
	}
	early := &n.earlyHeartbeats
	early.mu.Lock()
	if early.byGroup == nil || len(early.byGroup) >= maxEarlyHeartbeats {
		early.byGroup = make(map[GroupID]earlyHeartbeat)
	}
	early.byGroup[id] = earlyHeartbeat{message: *m, receivedAt: n.Now()}
	early.mu.Unlock()
	if g := n.Group(id); g != nil { // it has started meanwhile
		n.deliverEarlyHeartbeat(g)
	}
}

// deliverEarlyHeartbeat drops a heartbeat whose successor is due, because it would feign a recent contact.
func (n *Node) deliverEarlyHeartbeat(g *Group) {
	early := &n.earlyHeartbeats
	early.mu.Lock()
	heartbeat, isKept := early.byGroup[g.id]
	delete(early.byGroup, g.id)
	early.mu.Unlock()
	if isKept && n.Now()-heartbeat.receivedAt < n.cfg.Heartbeat {
		g.postMessage(&heartbeat.message)
	}
}
