package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// This file checks the removals that the cluster queues by itself: a displacement frees the name of an emptied node,
// and an automatic removal follows a long silence. Each is judged by the true state of the machines when the leader
// proposes it. The verdict counts only if the entry commits, because a deposed leader may believe anything.

const (
	// noticeTime is how long the cluster may take to notice that a node has come or gone.
	noticeTime = 3 * time.Second
	// majorityNoticeTime also covers the responses of all groups, which a displacement waits for.
	majorityNoticeTime = 8 * time.Second
)

// machineReference is the part of referenceModel for machines that come and go. Its maps have the ids of nodes as keys.
type machineReference struct {
	reachabilities map[[2]*simulatedNode]*reachability
	// proposedRemovals has the verdict on each removal that a leader has proposed, by the data of the entry.
	proposedRemovals map[string]error
	// ownRemovals has the last removal of each member that the cluster has queued by itself.
	ownRemovals map[uint64]*shardpb.Change
	// claimed has the members whose own place, and not only their name, another process has requested.
	claimed map[uint64]bool
	// removalCancelledAt is when an operator last cancelled the removal of a member.
	removalCancelledAt map[uint64]time.Duration
	// loweringAllowedAt is when a change that may lower the number of voters was last pending.
	loweringAllowedAt time.Duration
	// lastChangeAt is when a change was last queued, begun or ended.
	lastChangeAt time.Duration
}

func newMachineReference() machineReference {
	return machineReference{
		reachabilities: make(map[[2]*simulatedNode]*reachability), proposedRemovals: make(map[string]error),
		ownRemovals: make(map[uint64]*shardpb.Change), claimed: make(map[uint64]bool),
		removalCancelledAt: make(map[uint64]time.Duration),
	}
}

// noteProposal judges a command of the controller, if it is a removal or a displacement.
func (w *referenceModel) noteProposal(leader *simulatedNode, data []byte) {
	var cmd shardpb.SystemCommand
	if err := proto.Unmarshal(data, &cmd); err != nil {
		w.sim.reportViolation("node %d proposes a malformed command: %v", leader.id, err)
		return
	}
	if id := consensus.NodeID(cmd.GetAddNode().GetDisplaces()); id != 0 && w.topology.Node(id) != nil {
		member := w.topology.Node(id)
		w.sim.sampleReachability()
		w.proposedRemovals[string(data)] = cmp.Or(w.checkOwnRemoval(leader, member), w.checkDisplacement(leader, member))
		return
	}
	c := cmd.GetQueueChange().GetChange()
	if c.GetKind() != shardpb.ChangeKind_CHANGE_REMOVE_NODE {
		return
	}
	i := slices.IndexFunc(w.topology.Nodes, func(n *shardpb.Node) bool { return n.Name == c.Name })
	if i < 0 {
		w.proposedRemovals[string(data)] = fmt.Errorf("a removal of an earlier %s hits its successor", c.Name)
		return
	}
	w.sim.sampleReachability() // a machine may have returned since the last sample
	member, check := w.topology.Nodes[i], w.checkAutomaticRemoval
	if c.Force {
		check = w.checkDisplacement
	}
	w.proposedRemovals[string(data)] = cmp.Or(w.checkOwnRemoval(leader, member), check(leader, member))
}

// checkOwnRemoval returns an error if the cluster must not remove a member by itself for any reason.
func (w *referenceModel) checkOwnRemoval(leader *simulatedNode, member *shardpb.Node) error {
	if leader.hasFlawlessLink(member.Id, noticeTime) {
		return fmt.Errorf("%s is removed although it runs and is connected to the leader", member.Name)
	}
	cancelledAt, isCancelled := w.removalCancelledAt[member.Id]
	if !isCancelled {
		return nil
	}
	for pair, r := range w.reachabilities {
		if uint64(pair[0].id) == member.Id && pair[0] != pair[1] && r.lastPossibleAt > cancelledAt-noticeTime {
			return nil // it may have returned since
		}
	}
	return fmt.Errorf("%s is removed although an operator has cancelled that", member.Name)
}

func (w *referenceModel) checkDisplacement(_ *simulatedNode, member *shardpb.Node) error {
	if !w.claimed[member.Id] {
		return fmt.Errorf("a request for the place of an earlier %s removes its successor", member.Name)
	}
	isOtherAndAlive := func(id uint64) bool {
		for pair, r := range w.reachabilities {
			if id != member.Id && uint64(pair[0].id) == id && w.sim.now-r.lastPossibleAt < majorityNoticeTime {
				return true
			}
		}
		return false
	}
	if g := w.groupWithoutMajority(isOtherAndAlive); g != nil {
		return fmt.Errorf("%s is displaced while group %d has no living majority without it", member.Name, g.Group)
	}
	return nil
}

func (w *referenceModel) checkAutomaticRemoval(leader *simulatedNode, member *shardpb.Node) error {
	if w.sim.machines.removeAfter == 0 {
		return fmt.Errorf("%s is removed although automatic removal is off", member.Name)
	}
	for _, g := range w.topology.DataGroups {
		if slices.Contains(g.Replicas, member.Id) || slices.Contains(w.votersOf(g), member.Id) {
			return fmt.Errorf("%s is removed automatically while it has a replica of group %d", member.Name, g.Group)
		}
	}
	up := slices.DeleteFunc(slices.Clone(w.topology.Nodes), func(n *shardpb.Node) bool {
		return n == member || !leader.hasReached(n.Id, noticeTime)
	})
	if len(up) < max(minNodeCount, w.topology.ReplicationFactor) {
		return fmt.Errorf("%s is removed automatically while only %d nodes are up", member.Name, len(up))
	}
	if member.Zone != "" && !slices.ContainsFunc(up, func(n *shardpb.Node) bool { return n.Zone == member.Zone }) {
		return fmt.Errorf("%s is removed automatically while its whole zone is away", member.Name)
	}
	return nil
}

// noteClaim records that a waiting process requests the place of a member.
func (w *referenceModel) noteClaim(q *shardpb.VacateQuery) {
	if member := w.topology.Node(consensus.NodeID(q.Member)); !bytes.Equal(member.GetNonce(), q.Add.Node.Nonce) {
		w.claimed[q.Member] = true
	}
}

// followMachines follows an entry of the system group that has taken effect. before is the topology without it.
func (w *referenceModel) followMachines(before *routing.Topology, e consensus.Entry, cmd *shardpb.SystemCommand) {
	w.followJoins(before)
	switch op := cmd.Op.(type) {
	case *shardpb.SystemCommand_AddNode:
		if member := before.Node(consensus.NodeID(op.AddNode.Displaces)); member != nil {
			w.noteDisplacement(member, w.proposedRemovals[string(e.Data)])
		}
	case *shardpb.SystemCommand_QueueChange:
		w.lastChangeAt = w.sim.now
		verdict, isOwn := w.proposedRemovals[string(e.Data)]
		if c := findPendingChange(w.topology, e.Index); isOwn && c != nil {
			w.noteOwnRemoval(c, verdict)
		}
	case *shardpb.SystemCommand_SetChangeState:
		w.lastChangeAt = w.sim.now
	case *shardpb.SystemCommand_CancelChange:
		c := findPendingChange(before, op.CancelChange.Change)
		if c.GetKind() != shardpb.ChangeKind_CHANGE_REMOVE_NODE {
			return
		}
		w.removalCancelledAt[c.Node] = w.sim.now
		if w.ownRemovals[c.Node].GetId() == c.Id {
			w.sim.eventCounts["own removals cancelled"]++
			delete(w.ownRemovals, c.Node)
		}
	case *shardpb.SystemCommand_RetireNode:
		if c := w.ownRemovals[op.RetireNode.Node]; c != nil && op.RetireNode.Forget {
			w.noteOwnRemovalDone(c)
		}
	}
}

func findPendingChange(t *routing.Topology, id uint64) *shardpb.Change {
	if i := slices.IndexFunc(t.PendingChanges, func(c *shardpb.Change) bool { return c.Id == id }); i >= 0 {
		return t.PendingChanges[i]
	}
	return nil
}

func (w *referenceModel) noteOwnRemoval(c *shardpb.Change, verdict error) {
	if verdict != nil {
		w.sim.reportViolation("%w", verdict)
	}
	w.ownRemovals[c.Node] = c
	w.sim.reactToOwnRemoval(c)
}

func (w *referenceModel) noteDisplacement(member *shardpb.Node, verdict error) {
	if w.topology.Node(consensus.NodeID(member.Id)) != nil {
		return // the entry has repeated an admission
	}
	if verdict != nil {
		w.sim.reportViolation("%w", verdict)
	}
	w.ownRemovals[member.Id] = &shardpb.Change{Node: member.Id, Name: member.Name, Force: true}
	w.noteOwnRemovalDone(w.ownRemovals[member.Id])
}

func (w *referenceModel) noteOwnRemovalDone(c *shardpb.Change) {
	s := w.sim
	if c.Force {
		s.eventCounts["members displaced"]++
	} else {
		s.eventCounts["members removed automatically"]++
	}
	s.checkMajoritiesSurvive("the cluster has removed " + c.Name)
	// A node that was cut off meanwhile may never hear enough refusals, as in restartRemovedNode.
	if n := s.machineOf(c.Node); n != nil {
		s.scheduleAfter(15*time.Second, func() { s.switchOffForGood(n) })
	}
}

// checkMajoritiesSurvive reports a group that would have no majority even if every disk of a member returned.
func (s *Sim) checkMajoritiesSurvive(event string) {
	canReturn := func(id uint64) bool {
		isOwnDisk := func(n *simulatedNode) bool { return uint64(n.id) == id }
		hasDisk := slices.ContainsFunc(s.nodes, isOwnDisk) || slices.ContainsFunc(s.faults.unmounted, isOwnDisk)
		return hasDisk && s.reference.topology.Node(consensus.NodeID(id)) != nil
	}
	if g := s.reference.groupWithoutMajority(canReturn); g != nil {
		s.reportViolation("after %s, group %d with the voters %v has lost its majority for good",
			event, g.Group, s.reference.votersOf(g))
	}
}

// committedMembers returns the newest members of a group according to the disks, or nil if it has not started.
func (w *referenceModel) committedMembers(g *shardpb.Group) *raftpb.ConfState {
	r := w.groupRecords[consensus.GroupID(g.Group)]
	if r == nil || len(r.raftSafety.committed) == 0 {
		return nil
	}
	return r.raftSafety.committed[len(r.raftSafety.committed)-1].members
}

// votersOf returns the nodes that vote in a group: during a change, the old and the new ones.
func (w *referenceModel) votersOf(g *shardpb.Group) (nodes []uint64) {
	if m := w.committedMembers(g); m != nil {
		for _, replica := range slices.Concat(m.Voters, m.VotersOutgoing) {
			nodes = append(nodes, uint64(consensus.NodeOf(replica)))
		}
	}
	return nodes
}

// groupWithoutMajority returns a group in which the nodes that count are no quorum, or nil.
func (w *referenceModel) groupWithoutMajority(counts func(node uint64) bool) *shardpb.Group {
	for _, g := range allGroups(w.topology) {
		m := w.committedMembers(g)
		if m == nil {
			continue
		}
		left := slices.DeleteFunc(slices.Concat(m.Voters, m.VotersOutgoing), func(replica uint64) bool {
			return !counts(uint64(consensus.NodeOf(replica)))
		})
		if !isQuorum(m, left) {
			return g
		}
	}
	return nil
}

// checkNotRemoved reports a node that does something for the cluster, although a topology lists it as removed.
func (n *simulatedNode) checkNotRemoved(t *routing.Topology, deed string) {
	if t != nil && slices.ContainsFunc(t.RemovedNodes, func(r *shardpb.Node) bool { return r.Id == uint64(n.id) }) {
		n.sim.reportViolation("the disk of the removed node %s (id %d) %s", n.name, n.id, deed)
	}
}
