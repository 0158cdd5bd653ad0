package systemgroup

import (
	"cmp"
	"slices"

	"lockd/consensus"
	"lockd/sharding/shardpb"
)

// If all data groups are on the same nodes, each of these nodes stores and applies every entry, wherever the leaders
// are. With all leaders on one of them, the groups share their messages and fsyncs, the steps of a transaction are
// local calls, and a follower's failure needs no election.

// gatheringFormat is the first format in which leaders gather. The controller of an earlier release would move them
// back.
const gatheringFormat = 16

// canGather reports whether the format and the placement of the replicas let the leaders gather.
func (s *StateMachine) canGather() bool {
	groups := s.State.Groups
	nodesOf := func(g *shardpb.Group) []uint64 { return slices.Sorted(slices.Values(g.Replicas)) }
	nodes := nodesOf(groups[0])
	isElsewhere := func(g *shardpb.Group) bool { return !slices.Equal(nodesOf(g), nodes) }
	hasMoreNodes := count(s.State.Nodes, IsLeaderEligible) > len(nodes)
	return s.State.Format >= gatheringFormat && !hasMoreNodes && !slices.ContainsFunc(groups, isElsewhere)
}

// gatheringNode returns the eligible node that leads the most groups, or 0 if no such node can lead any. Each transfer
// adds to that node's lead, so the next plan and the next controller choose it again.
func gatheringNode(groups []ledGroup, isEligible map[uint64]bool) uint64 {
	var candidates []uint64
	led := make(map[uint64]int)
	for _, g := range groups {
		led[g.Leader]++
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
