package systemgroup

import (
	"cmp"
	"slices"

	"lockd/consensus"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// If all data groups are on the same nodes, each of these nodes stores and applies every entry, wherever the leaders
// are. With all leaders on one of them, the groups share their messages and fsyncs, the steps of a transaction are
// local calls, and a follower's failure needs no election. leader_load.go says when that is too much for the node.

// gatheringFormat is the first format in which leaders gather. The controller of an earlier release would move them
// back.
const gatheringFormat = 16

// canGather reports whether the format and the placement of the replicas let the leaders gather. A controller without a
// meter could not tell when they must spread.
func (s *StateMachine) canGather() bool {
	if s.followsOldRule(oldNoGathering) || s.requests.Loads.Meter() == nil {
		return false
	}
	groups := s.State.Groups
	nodesOf := func(g *shardpb.Group) []uint64 { return slices.Sorted(slices.Values(g.Replicas)) }
	nodes := nodesOf(groups[0])
	isElsewhere := func(g *shardpb.Group) bool { return !slices.Equal(nodesOf(g), nodes) }
	hasMoreNodes := count(s.State.Nodes, IsLeaderEligible) > len(nodes)
	return ring.VoterCount(len(nodes)) > 1 && !hasMoreNodes && !slices.ContainsFunc(groups, isElsewhere)
}

// gatherLeaders returns the transfers to one node, or none while it is not certain which node, or that it has room.
//
// Broken links only postpone the transfers, through isAllowed, and never select another node. Each node has its own
// memory of them, so the next controller could move all leaders back. A leader that lacks links hands over by itself
// (R39).
func (ctl *clusterController) gatherLeaders(groups []ledGroup, isAllowed func(leaderTransfer) bool) []leaderTransfer {
	if len(groups) <= len(ctl.system.State.Groups) {
		return nil // the groups that have not responded may be led by another node
	}
	isEligible := make(map[uint64]bool)
	for _, n := range ctl.system.State.Nodes {
		isEligible[n.Id] = IsLeaderEligible(n)
	}
	to := gatheringNode(groups, isEligible)
	if !canTakeAll(ctl.nodeLoads(), to) {
		return nil
	}
	transfers := planGathering(groups, to, isAllowed)
	if slices.ContainsFunc(transfers, func(t leaderTransfer) bool { return t.group != routing.SystemGroup }) {
		ctl.system.config.Logger.Info().Str("leader", ctl.system.findNode(to).GetName()).
			Msg("gathering the Raft leaders on one node")
	}
	return transfers
}

// gatheringNode returns the eligible node that leads the most groups, or 0 if no such node can lead any. Each transfer
// adds to that node's lead, so the next plan and the next controller choose it again. The system group counts half,
// because its transfer pauses no lock.
func gatheringNode(groups []ledGroup, isEligible map[uint64]bool) uint64 {
	var candidates []uint64
	led := make(map[uint64]int)
	for _, g := range groups {
		led[g.Leader]++
		if g.Group.Group != uint64(routing.SystemGroup) {
			led[g.Leader]++
		}
		for _, node := range g.Voters {
			if isEligible[node] && slices.Contains(g.CaughtUp, node) {
				candidates = append(candidates, node)
			}
		}
	}
	if len(candidates) == 0 {
		return 0
	}
	return slices.MinFunc(candidates, func(a, b uint64) int { return cmp.Or(led[b]-led[a], cmp.Compare(a, b)) })
}

// planGathering returns the transfers that make a node the leader of all groups that it can lead now.
func planGathering(groups []ledGroup, to uint64, isAllowed func(leaderTransfer) bool) (transfers []leaderTransfer) {
	for _, g := range groups {
		t := leaderTransfer{consensus.GroupID(g.Group.Group), to}
		if g.Leader != to && slices.Contains(g.Voters, to) && slices.Contains(g.CaughtUp, to) && isAllowed(t) {
			transfers = append(transfers, t)
		}
	}
	return transfers[:min(len(transfers), maxLeaderTransfers)]
}
