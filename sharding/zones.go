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
	var view api.Cluster
	up, stalled := n.connectedNodes(), n.stalledNodes()
	for _, m := range t.Nodes {
		id := consensus.NodeID(m.Id)
		view.Nodes = append(view.Nodes, api.Node{Name: m.Name, Zone: m.Zone, Up: up[id], DiskStalled: stalled[id]})
	}
	for _, g := range n.raftNode.Groups() {
		if st := g.Status(); st.IsLeading {
			view.Groups = append(view.Groups, api.Group{Replicas: nodeNames(t, st.Voters)})
		}
	}
	tolerance := view.ZoneTolerance()
	for _, zone := range tolerance.Zones {
		samples = append(samples, metrics.ZoneSample{Zone: zone, IsCritical: slices.Contains(tolerance.Critical, zone)})
	}
	return samples
}
