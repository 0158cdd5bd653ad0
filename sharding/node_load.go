package sharding

import (
	"lockd/internal/overload"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// MeasureLoad makes the node report its load, with the reports that each ActivityMonitor collects. Without that, it
// cannot tell when one node is too little for all leaders, so its controller keeps them spread.
func (n *Node) MeasureLoad(meter routing.LoadMeter) {
	n.core.Loads.SetMeter(sheddingMeter{meter, n.load})
}

// sheddingMeter adds the work that the node's leaders have refused. Lists do not count, because a node refuses those
// whoever leads.
type sheddingMeter struct {
	routing.LoadMeter
	process *overload.Process
}

func (m sheddingMeter) Read() *shardpb.NodeLoad {
	load, counts := m.LoadMeter.Read(), m.process.ShedCounts()
	load.Shed = counts[string(overload.Acquire)] + counts[string(overload.Lease)]
	return load
}

// queryOwnNode is queryNode for this node.
func (c *Core) queryOwnNode(replica routing.GroupClient, query *shardpb.AdoptedQuery) *shardpb.Adopted {
	if meter := c.Loads.Meter(); meter != nil && query.Report {
		meter.Refresh() // here, unlike in the response to another node, it may block
	}
	adopted := c.newAdopted(replica, query)
	c.Loads.Note(c.Now(), c.Self, adopted.GetReport().GetLoad())
	return adopted
}
