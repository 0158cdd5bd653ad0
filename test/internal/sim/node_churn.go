package sim

import (
	"fmt"
	"slices"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// This file adds, drains, removes and replaces nodes while clients use the cluster.

// A cluster of minNodeCount nodes can lose one.
const (
	minNodeCount = 3
	maxNodeCount = 7
)

// churnNodes changes the nodes every few seconds until the faults end.
func (s *Sim) churnNodes() {
	s.changeNodesOnce()
	s.scheduleFault(s.randomDuration(time.Second, 8*time.Second), s.churnNodes)
}

// changeNodesOnce starts a random change. It returns at once while a node joins or
// leaves.
func (s *Sim) changeNodesOnce() {
	if !s.allNodesJoined() {
		return
	}
	n := s.randomNode()
	switch x := s.rng.Float64(); {
	case x < 0.3:
		if len(s.nodes) < maxNodeCount {
			s.addNewNode()
		}
	case x < 0.5 && len(s.nodes) > minNodeCount:
		s.removeNode(n.name)
	case x < 0.65 && len(s.nodes) > minNodeCount:
		s.requestNewChange(api.ChangeRequest{Kind: api.DrainNode, Node: n.name})
		s.scheduleAfter(s.randomDuration(time.Second, 6*time.Second), func() {
			if s.randomChance(0.5) {
				s.requestNewChange(api.ChangeRequest{Kind: api.UndrainNode, Node: n.name})
			} else {
				s.removeNode(n.name)
			}
		})
	case s.canLoseMachine(n) && (!s.cfg.WithoutFaults || s.cfg.startFaults != nil):
		s.replaceDeadNode(n)
	}
}

// allNodesJoined tells whether the machines in service are exactly the nodes of the
// cluster.
func (s *Sim) allNodesJoined() bool {
	t := s.reference.topology
	return t != nil && len(t.Nodes) == len(s.nodes) && !slices.ContainsFunc(s.nodes, func(n *simulatedNode) bool { return t.Node(n.id) == nil })
}

// canLoseVoter tells whether every group has a leader and enough voters to lose one. While members
// change, the group also needs a majority of the former voters, which may be a single one.
func (s *Sim) canLoseVoter() bool {
	if s.reference.topology == nil {
		return false // the cluster is not formed yet
	}
	for _, g := range allGroups(s.reference.topology) {
		id := consensus.GroupID(g.Group)
		l := s.leaderOf(id)
		if l == nil || l.hostedGroups[id].status.IsChangingMembers || len(l.hostedGroups[id].status.Voters) < minNodeCount {
			return false
		}
	}
	return true
}

// canLoseMachine reports whether every group keeps its majority if a machine dies for good. A displaced voter counts as
// dead even while its old disk runs.
func (s *Sim) canLoseMachine(victim *simulatedNode) bool {
	survives := func(voter uint64) bool {
		n := s.machineOf(voter)
		return n != nil && n != victim && s.isMember(n)
	}
	return s.canLoseVoter() && s.reference.groupWithoutMajority(survives) == nil
}

// addNewNode starts a machine with an empty disk, which joins the cluster.
func (s *Sim) addNewNode() { s.newJoiningNode().startProcess() }

func (s *Sim) newJoiningNode() *simulatedNode {
	return newSimulatedNode(s, fmt.Sprint("n", s.network.machineCount+1), nil)
}

// replaceDeadNode switches a machine off for good. A new node joins before or after the
// dead one is removed.
func (s *Sim) replaceDeadNode(n *simulatedNode) {
	s.eventCounts["nodes killed for good"]++
	s.switchOffForGood(n)
	s.scheduleAfter(s.randomDuration(0, 3*time.Second), s.addNewNode) // also after the faults: a removal may need it
	s.scheduleAfter(s.randomDuration(0, 3*time.Second), func() { s.removeNode(n.name) })
	if !s.cfg.WithoutFaults && s.randomChance(0.7) {
		s.scheduleAfter(s.randomDuration(time.Second, 6*time.Second), func() { s.restartRemovedNode(n) })
	}
}

// killForGood switches a machine off for good, if no group loses its majority by that. The cluster
// replaces the node itself. Much later an operator removes it.
func (s *Sim) killForGood(n *simulatedNode) {
	if !s.allNodesJoined() || !s.canLoseMachine(n) || n.isOutOfService {
		return
	}
	s.switchOffForGood(n)
	if len(s.nodes) < minNodeCount {
		s.addNewNode()
	}
	s.scheduleAfter(15*time.Second, func() { s.removeNode(n.name) })
}

// restartRemovedNode starts a dead machine with its old data after the cluster has
// removed it. The others tell it that it was removed. If all nodes that it knows
// are gone too, it continues, so it is switched off after a
// while. Few removals complete during the faults, so this can also happen after them.
func (s *Sim) restartRemovedNode(n *simulatedNode) {
	if s.reference.topology.Node(n.id) != nil {
		s.scheduleAfter(time.Second, func() { s.restartRemovedNode(n) })
		return
	}
	s.eventCounts["removed nodes restarted"]++
	if s.reference.ownRemovals[uint64(n.id)].GetForce() {
		s.eventCounts["displaced disks restarted"]++
	}
	s.returnToService(n)
	s.scheduleAfter(s.randomDuration(100*time.Millisecond, 8*time.Second), func() { s.switchOffForGood(n) })
}

// returnToService starts a machine that was switched off.
func (s *Sim) returnToService(n *simulatedNode) {
	n.isOutOfService = false
	s.nodes = append(slices.Clone(s.nodes), n)
	n.disk.clearFaults()
	n.startProcess()
}

// switchOffForGood ends the process of a machine and takes the machine out of service.
func (s *Sim) switchOffForGood(n *simulatedNode) {
	if !n.isOutOfService {
		n.restoreNewestDisk()
		n.crashProcess("switched off")
		s.removeFromService(n)
	}
}

// removeNode removes the member that has a name now.
func (s *Sim) removeNode(name string) {
	i := slices.IndexFunc(s.reference.topology.Nodes, func(n *shardpb.Node) bool { return n.Name == name })
	if i >= 0 {
		s.removeMember(consensus.NodeID(s.reference.topology.Nodes[i].Id))
	}
}

// removeMember requests the removal of a member, and repeats that until it is removed.
func (s *Sim) removeMember(id consensus.NodeID) {
	member := s.reference.topology.Node(id)
	if member == nil {
		return
	}
	if !member.Leaving {
		s.requestNewChange(api.ChangeRequest{Kind: api.RemoveNode, Node: member.Name, Force: true})
	}
	s.scheduleAfter(s.randomDuration(time.Second, 3*time.Second), func() { s.removeMember(id) })
}

// undrainNodes ends all drains, because a node can only be removed if others take its
// replicas.
func (s *Sim) undrainNodes() {
	t := s.reference.topology
	for i := 0; t != nil && i < len(t.Nodes); i++ {
		if n := t.Nodes[i]; n.Draining && !n.Leaving {
			s.requestNewChange(api.ChangeRequest{Kind: api.UndrainNode, Node: n.Name})
		}
	}
	s.scheduleAfter(2*time.Second, s.undrainNodes)
}

// requestNewChange requests a change with a new idempotency key.
func (s *Sim) requestNewChange(req api.ChangeRequest) {
	nonce := make([]byte, 16)
	_, _ = s.randomSource.Read(nonce)
	s.requestChange(req, nonce, 3)
}

// replicaSteps are the steps of a change of nodes at which a fault can be planned.
var replicaSteps = []string{"join", "place", "add learner", "catch up", "promote", "remove", "forget", "delete", "retire"}

var replicaFaultTargets = []faultTarget{targetSystemLeader, targetGroupLeader, targetChangedNode}

// leaderOf returns the node that leads a group in the latest term, or nil. A paused node
// can still believe that it leads in an earlier one, with members of that time.
func (s *Sim) leaderOf(id consensus.GroupID) (leader *simulatedNode) {
	var term uint64
	for _, n := range s.nodes {
		if g := n.hostedGroups[id]; n.bootID != 0 && g != nil && g.status.IsLeading && g.status.Term > term {
			leader, term = n, g.status.Term
		}
	}
	return leader
}

// noteMemberSteps reports the member changes between two states of a leader, and checks
// each new voter.
func (g *replicaShell) noteMemberSteps(was, is consensus.ReplicaStatus) {
	g.checkVoterCount(is)
	if !was.IsLeading || !is.IsLeading {
		return
	}
	if !is.IsChangingMembers && len(is.Voters)%2 == 0 && len(was.Voters)%2 == 1 {
		g.node.sim.reportViolation("group %d has %d voters", g.id, len(is.Voters))
	}
	for _, id := range is.Learners {
		if !slices.Contains(was.Learners, id) {
			g.noteReplicaStep("add learner", id)
		}
	}
	for _, id := range is.Voters {
		if !slices.Contains(was.Voters, id) {
			g.checkNewVoter(id)
			g.noteReplicaStep("promote", id)
		}
	}
	for _, id := range slices.Concat(was.Voters, was.Learners) {
		if !slices.Contains(is.Voters, id) && !slices.Contains(is.Learners, id) {
			g.noteReplicaStep("remove", id)
		}
	}
}

// checkStartedReplica reports a replica that starts without the entries that it has acknowledged, or
// after a later replica of its node (R21). The node's peers refuse a reverted disk.
func (n *simulatedNode) checkStartedReplica(group consensus.GroupID, id consensus.ReplicaID) {
	last := n.disk.acknowledgedAs[group]
	if n.disk.copiedCommit == 0 && (id < last || id == last && n.disk.store.DurableState(uint64(group)).LastIndex == 0) {
		n.sim.reportViolation("R21: node %d uses the id %#x of a deleted replica of group %d again", n.id, id, group)
	}
}

// checkNewVoter reports a voter without any entry of the group's log (R21). A removed group is exempt: each node
// deletes its replica when it learns of the removal, while the leader may still finish a promotion.
func (g *replicaShell) checkNewVoter(id consensus.NodeID) {
	n := g.node.sim.network.nodeWithID(id)
	if n == nil || g.isOfRemovedGroup() {
		return
	}
	store := n.disk.store
	if n.disk.newestStore != nil { // a reverted disk has lost the log that the node acknowledged
		store = n.disk.newestStore
	}
	if st := store.DurableState(uint64(g.id)); st.LastIndex == 0 {
		g.node.sim.reportViolation("R21: node %d is a voter of group %d without any of its log", id, g.id)
	}
}

// isOfRemovedGroup reports whether the system group has removed the replica's group forever.
func (g *replicaShell) isOfRemovedGroup() bool {
	t := g.node.sim.reference.topology
	return t != nil && g.id != routing.SystemGroup && uint64(g.id) <= t.LastGroupID && t.Group(g.id) == nil
}

func (g *replicaShell) noteReplicaStep(name string, of consensus.NodeID) {
	g.node.sim.noteStepApplied(g.node, protocolStep{name: name, group: g.id, node: of})
}
