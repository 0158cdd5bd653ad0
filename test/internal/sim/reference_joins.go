package sim

import (
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// This file checks what a script relies on when it replaces machines: a new node is ready only when it can stand in for
// an old one, and no join or repair leaves the grants of a group on one disk.

// followJoins follows an entry of the system group. before is the topology without it.
func (w *referenceModel) followJoins(before *routing.Topology) {
	if before == nil {
		return
	}
	if slices.ContainsFunc(before.PendingChanges, w.mayLowerVoters) {
		w.loweringAllowedAt = w.sim.now
	}
	for _, n := range w.topology.Nodes {
		id := consensus.NodeID(n.Id)
		if wasUnready := before.Node(id) == nil || before.IsJoining(id); wasUnready && !w.topology.IsJoining(id) {
			w.checkShare(n)
		}
	}
}

// mayLowerVoters is false for a removal that the cluster has queued itself, as it might for a rejoin.
func (w *referenceModel) mayLowerVoters(c *shardpb.Change) bool {
	isOperatorsRemoval := c.Kind == shardpb.ChangeKind_CHANGE_REMOVE_NODE && w.ownRemovals[c.Node].GetId() != c.Id
	return isOperatorsRemoval || c.Kind == shardpb.ChangeKind_CHANGE_SET_REPLICAS
}

// checkShare reports a node that has become ready although a group still needs it.
func (w *referenceModel) checkShare(n *shardpb.Node) {
	t := w.topology
	if !systemgroup.IsLeaderEligible(n) || t.PendingChange(shardpb.ChangeKind_CHANGE_REMOVE_NODE, n.Id) != nil {
		return // an operator wants it to have nothing
	}
	w.sim.eventCounts["nodes that became ready"]++
	if !slices.Contains(t.SystemGroup.Replicas, n.Id) {
		w.sim.reportViolation("%s is ready without a replica of the system group", n.Name)
	}
	for _, g := range t.DataGroups {
		if !slices.Contains(g.Replicas, n.Id) && len(g.Replicas) < t.ReplicationFactor && w.committedMembers(g) != nil {
			w.sim.reportViolation("%s is ready, but group %d has replicas only on %v", n.Name, g.Group, g.Replicas)
		}
	}
	for _, g := range allGroups(t) {
		voters := w.votersOf(g)
		if !slices.Contains(voters, n.Id) && slices.ContainsFunc(voters, w.isLongGone) {
			w.sim.reportViolation("%s is ready without a vote in group %d, of whose voters %v one is gone",
				n.Name, g.Group, voters)
		}
	}
}

// isLongGone reports whether the process of a node has not run for longer than the cluster needs to notice that.
func (w *referenceModel) isLongGone(node uint64) bool {
	const goneAfter = 10 * time.Second
	for pair, r := range w.reachabilities {
		if uint64(pair[0].id) == node && pair[0] == pair[1] {
			return w.sim.now-r.lastPossibleAt > goneAfter
		}
	}
	return false
}

// checkVoterCount reports a group that a leader has taken from several voters to one, although no operator has removed
// a node or lowered the number of replicas.
func (g *replicaShell) checkVoterCount(is consensus.ReplicaStatus) {
	w := g.node.sim.reference
	if is.IsChangingMembers {
		return
	}
	isLowered := is.IsLeading && len(is.Voters) == 1 && g.settledVoters > 1
	g.settledVoters = len(is.Voters)
	if !isLowered || w.topology == nil {
		return
	}
	isPending := slices.ContainsFunc(w.topology.PendingChanges, w.mayLowerVoters)
	wasPending := w.loweringAllowedAt != 0 && w.sim.now-w.loweringAllowedAt < majorityNoticeTime
	if !isPending && !wasPending && w.topology.ReplicationFactor > 2 {
		g.node.sim.reportViolation("R46: group %d is left with the voter %v", g.id, is.Voters)
	}
}
