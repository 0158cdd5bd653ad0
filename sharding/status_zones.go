package sharding

import (
	"slices"

	"lockd/api"
	"lockd/consensus"
	"lockd/metrics"
)

// ZoneSamples returns a sample for each zone of the cluster. It considers only the groups that this node leads: it
// does not know the voters of groups on other nodes, and a follower that is cut off would count all others as failed.
func (n *Node) ZoneSamples() (samples []metrics.ZoneSample) {
	t := n.Topology()
	if t == nil {
		return nil
	}
	view := api.Cluster{Nodes: n.nodeViews(t)}
	for _, g := range n.raftNode.Groups() {
		st := g.Status()
		if !st.IsLeading {
			continue
		}
		group := api.Group{Replicas: nodeNames(t, st.Voters)}
		for _, p := range g.Progress() {
			if p.Pace == consensus.PaceBehind {
				group.Behind = append(group.Behind, t.NodeName(p.Node))
			}
		}
		view.Groups = append(view.Groups, group)
	}
	tolerance := view.ZoneTolerance()
	for _, zone := range tolerance.Zones {
		samples = append(samples, metrics.ZoneSample{Zone: zone, IsCritical: slices.Contains(tolerance.Critical, zone)})
	}
	return samples
}
