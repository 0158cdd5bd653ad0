package sharding

import "lockd/metrics"

// ReplicaLagSamples returns the lag of the other replicas of the groups that this node leads.
func (n *Node) ReplicaLagSamples() (samples []metrics.ReplicaLagSample) {
	t := n.Topology()
	if t == nil {
		return nil
	}
	for _, g := range n.sortedGroups() {
		// Each name appears once, because duplicate labels would fail the whole scrape.
		lags := make(map[string]uint64)
		for _, p := range g.Progress() {
			if name := t.NodeName(p.Node); name != "" {
				lags[name] = max(lags[name], p.EntriesBehind)
			}
		}
		for name, entries := range lags {
			samples = append(samples, metrics.ReplicaLagSample{Group: uint64(g.ID()), Node: name, Entries: entries})
		}
	}
	return samples
}
