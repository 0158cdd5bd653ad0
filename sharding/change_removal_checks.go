package sharding

import (
	"fmt"
	"slices"

	"lockd/api"
	"lockd/consensus"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// The system group's log does not know which nodes are up, so the node that receives a removal checks what depends on
// that.

// checkRemoval returns an error if a removal without force needs nodes that are down.
func (n *Node) checkRemoval(req api.ChangeRequest) error {
	if req.Kind != api.RemoveNode || req.Force {
		return nil
	}
	t, connected, disks := n.Topology(), n.connectedNodes(), n.diskReports()
	isUp := func(id uint64) bool { return connected[consensus.NodeID(id)] && !disks[id].IsDiskStalled }
	if err := quorumLossError(t, req.Node, n.knownVoters, isUp); err != nil {
		return err
	}
	return deadSpareError(t, req.Node, isUp, func(id uint64) bool { return disks[id].HasLostData })
}

// deadSpareError returns an error if a node is up, and enough others would be left for the replicas only because some
// of them are down, have lost their data, or are about to be removed too. The system group refuses if there are too few
// even with those.
func deadSpareError(t *routing.Topology, name string, isUp, hasLostData func(uint64) bool) error {
	i := slices.IndexFunc(t.Nodes, func(n *shardpb.Node) bool { return n.Name == name })
	if i < 0 || !isUp(t.Nodes[i].Id) || hasLostData(t.Nodes[i].Id) {
		return nil // a dead node serves nothing, so the cluster is no worse without it
	}
	left, missing := 0, ""
	for _, n := range t.Nodes {
		if n.Name == name || !systemgroup.IsLeaderEligible(n) {
			continue
		}
		removal := t.PendingChange(shardpb.ChangeKind_CHANGE_REMOVE_NODE, n.Id)
		switch {
		case !isUp(n.Id):
			missing += fmt.Sprintf("%s is down; ", n.Name)
		case hasLostData(n.Id):
			missing += fmt.Sprintf("%s has lost its data; ", n.Name)
		case removal != nil && !removal.Cancelled:
			missing += fmt.Sprintf("%s is about to be removed; ", n.Name)
		default:
			left++
		}
	}
	if left >= t.ReplicationFactor || missing == "" {
		return nil
	}
	return &api.RefusedError{Code: api.TooFewNodes, Detail: fmt.Sprintf(
		"%seach group is to have %d replicas, and %d nodes that are up would be left, so that %s: "+
			"let another node join first and wait until it is active, or use --force",
		missing, t.ReplicationFactor, left, ring.DescribeTolerance(left, t.ReplicationFactor))}
}

// knownVoters returns the voters of a group. Of a group without a replica here, only the replicas
// are known.
func (n *Node) knownVoters(g *shardpb.Group) []uint64 {
	own := n.raftNode.Group(consensus.GroupID(g.Group))
	if own == nil {
		return g.Replicas
	}
	return routing.NodeNumbers(own.Status().Voters)
}

// quorumLossError returns an error, with the numbers, if removing a node would leave a group
// without a majority of voters that are up. If there is another node that is up and does not vote,
// it counts as the replacement.
func quorumLossError(t *routing.Topology, name string, votersOf func(*shardpb.Group) []uint64, up func(uint64) bool) error {
	i := slices.IndexFunc(t.Nodes, func(n *shardpb.Node) bool { return n.Name == name })
	if i < 0 {
		return nil // there is no such node: the system group says so
	}
	leaving := t.Nodes[i].Id
	for _, g := range append([]*shardpb.Group{t.SystemGroup}, t.DataGroups...) {
		voters := votersOf(g)
		if !slices.Contains(voters, leaving) {
			continue
		}
		now := len(voters) - len(slices.DeleteFunc(slices.Clone(voters), up))
		left, alive := len(voters)-1, now
		if up(leaving) {
			alive--
		}
		if slices.ContainsFunc(t.Nodes, func(n *shardpb.Node) bool {
			return up(n.Id) && systemgroup.IsLeaderEligible(n) && !slices.Contains(voters, n.Id)
		}) {
			left, alive = left+1, alive+1
		}
		all := len(voters)
		if needed := left/2 + 1; alive < needed || now < all/2+1 {
			return &api.RefusedError{Code: api.WouldLoseQuorum, Detail: fmt.Sprintf(
				"group %d has %d of %d voters up; removing %s leaves %d of %d, and %d are needed",
				g.Group, now, all, name, alive, left, max(needed, 1))}
		}
	}
	return nil
}
