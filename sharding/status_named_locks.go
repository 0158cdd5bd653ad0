package sharding

import (
	"lockd/metrics"
	"lockd/sharding/datagroup"
)

// LockSamples returns the metrics of Config.DataGroups.NamedLocks. It does not wait for any group.
func (n *Node) LockSamples() []metrics.LockSample {
	return n.cfg.DataGroups.NamedLocks.Samples(n.shardsInContact(), n.core.WallClock())
}

// JobsSamples returns the monitored jobs of each group that this node leads. It does not wait for any group.
func (n *Node) JobsSamples() (samples []metrics.JobsSample) {
	for _, shard := range n.shardsInContact() {
		if s := shard.JobsSample(); s != nil {
			samples = append(samples, *s)
		}
	}
	return samples
}

func (n *Node) shardsInContact() (shards []*datagroup.Shard) {
	for _, g := range n.sortedGroups() {
		// A leader whose process or goroutine has stalled cannot step down, although it may have a successor.
		isInContact := g.SinceLastContact() < 2*n.cfg.ElectionTimeout
		if shard := n.core.FindShard(g.ID()); shard != nil && isInContact {
			shards = append(shards, shard)
		}
	}
	return shards
}
