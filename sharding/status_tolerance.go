package sharding

import (
	"context"
	"time"

	"lockd/api"
	"lockd/metrics"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
)

// toleranceInterval is the pause between two samples of the tolerance. Each costs a query to every group.
const toleranceInterval = 5 * time.Second

// sampleTolerance keeps the result of ToleratedFailures up to date, so that a scrape does not wait for other nodes.
func (n *Node) sampleTolerance(ctx context.Context) {
	for pause(ctx, nil, n.Ticks().Round(toleranceInterval)) {
		if t := n.Topology(); t != nil {
			view := api.Cluster{Groups: n.groupViews(ctx, t)}
			n.awaitLinkReports(ctx)
			view.Nodes = n.nodeViews(t)
			n.tolerance.Store(new(view.ToleratedFailures()))
		}
	}
}

// ToleratedFailures returns a recent result of api.Cluster.ToleratedFailures. ok is false before the first.
func (n *Node) ToleratedFailures() (failures int, ok bool) {
	if last := n.tolerance.Load(); last != nil {
		return *last, true
	}
	return 0, false
}

// VoterSamples returns the numbers of voters of the groups that this node leads.
func (n *Node) VoterSamples() (samples []metrics.VoterSample) {
	t := n.Topology()
	if t == nil {
		return nil
	}
	possible := possibleVoters(t)
	for _, g := range n.sortedGroups() {
		if st := g.Status(); st.IsLeading {
			sample := metrics.VoterSample{Group: uint64(g.ID()), Voters: len(st.Voters), Possible: possible}
			samples = append(samples, sample)
		}
	}
	return samples
}

// possibleVoters returns how many voters the nodes and the number of replicas allow a group.
func possibleVoters(t *routing.Topology) int {
	hosts := 0
	for _, m := range t.Nodes {
		if !m.Leaving && !m.Draining {
			hosts++
		}
	}
	return ring.VoterCount(min(hosts, t.ReplicationFactor))
}
