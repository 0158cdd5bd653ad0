package sharding

import (
	"context"
	"maps"
	"slices"

	"lockd/consensus"
	"lockd/consensus/links"
	"lockd/sharding/routing"
	"lockd/sharding/systemgroup"
)

// Links returns the monitor of this node's links, for the Config of its HTTP servers.
func (n *Node) Links() *links.Monitor { return &n.core.Links }

func (n *Node) watchLinks(ctx context.Context) {
	for range n.Ticks().Every(ctx.Done(), n.core.ScaleTimeout(links.Interval)) {
		peers := n.raftNode.Transport()
		for _, group := range n.core.ObserveLinks(peers.Links(), peers.StoppedPeers()) {
			n.cfg.Logger.Warn().Uint64("group", uint64(group)).
				Msg("transferring the leadership to a node that reaches more peers; this one is overloaded, or its network fails")
		}
	}
}

// ObserveLinks must be called once in each links.Interval. It starts to transfer the groups that a better connected
// node can lead, and returns them (R39). Each leader decides for itself, because the controller may be on the other
// side of the broken link.
func (c *Core) ObserveLinks(view links.View, stopped []uint64) (transferred []consensus.GroupID) {
	t := c.Topology()
	observation := links.Observation{
		Self: uint64(c.Self), View: view, StoppedPeers: stopped, Groups: c.placedGroups(t), NeededPeers: c.neededPeers(t),
	}
	groups := slices.Sorted(maps.Keys(*c.shards.Load()))
	observation.ServesData = slices.ContainsFunc(groups, func(id consensus.GroupID) bool {
		g := c.LocalReplica(id)
		return g != nil && c.reachesLeader(g.Status(), view)
	})
	c.Links.Observe(observation)
	if t == nil || !c.Links.LacksLinks(uint64(c.Self)) {
		return nil
	}
	for _, id := range append(groups, routing.SystemGroup) {
		if c.transferToBetterLinked(t, id) {
			transferred = append(transferred, id)
		}
	}
	return transferred
}

func (c *Core) reachesLeader(st consensus.ReplicaStatus, view links.View) bool {
	_, isLinked := view[uint64(st.Leader)]
	return isLinked || st.IsLeading || st.Leader == c.Self
}

// neededPeers returns the other nodes that vote in the system group or host a data group. A dead node that has been
// replaced is still a member, but nobody needs it. t may be nil.
func (c *Core) neededPeers(t *routing.Topology) []uint64 {
	var needed []uint64
	if system := c.LocalReplica(routing.SystemGroup); system != nil {
		needed = routing.NodeNumbers(system.Status().Voters)
	}
	isOnlyVoter := slices.Equal(needed, []uint64{uint64(c.Self)})
	if t != nil && !isOnlyVoter {
		for _, g := range t.DataGroups {
			needed = append(needed, g.Replicas...)
		}
	}
	slices.Sort(needed)
	return slices.DeleteFunc(slices.Compact(needed), func(node uint64) bool { return node == uint64(c.Self) })
}

// placedGroups returns the voters of each group. Those of a data group come from the topology, where a replica that is
// being added already counts. t may be nil.
func (c *Core) placedGroups(t *routing.Topology) []links.Group {
	system := c.LocalReplica(routing.SystemGroup)
	if t == nil || system == nil {
		return nil
	}
	groups := []links.Group{
		{ID: uint64(routing.SystemGroup), Voters: routing.NodeNumbers(system.Status().Voters), IsOnAllNodes: true},
	}
	for _, g := range t.DataGroups {
		groups = append(groups, links.Group{ID: g.Group, Voters: g.Replicas})
	}
	return groups
}

// transferToBetterLinked reports whether it has started a transfer of the group.
func (c *Core) transferToBetterLinked(t *routing.Topology, id consensus.GroupID) bool {
	g := c.LocalReplica(id)
	if g == nil || !g.Status().IsLeading {
		return false
	}
	var candidates []uint64
	for _, p := range g.Progress() {
		if p.CanTakeOver && systemgroup.IsLeaderEligible(t.Node(p.Node)) {
			candidates = append(candidates, uint64(p.Node))
		}
	}
	to := c.Links.Successor(uint64(id), g.Status().Term, candidates)
	return to != 0 && routing.TransferLeadership(g, consensus.NodeID(to)) == nil
}
