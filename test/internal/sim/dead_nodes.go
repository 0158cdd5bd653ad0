package sim

import (
	"slices"
	"time"

	"lockd/sharding/shardpb"
)

// addNodeIfOnlyDeadOnesStay adds a node whenever the removals have no live node to hand over to, as an operator
// would. The cluster accepts such removals, because it cannot know that a dead node never returns.
func (s *Sim) addNodeIfOnlyDeadOnesStay() {
	if t := s.reference.topology; t != nil {
		anyStays := slices.ContainsFunc(t.Nodes, func(n *shardpb.Node) bool { return !n.Leaving })
		liveOneStays := slices.ContainsFunc(s.nodes, func(n *simulatedNode) bool { return !t.Node(n.id).GetLeaving() })
		if anyStays && !liveOneStays {
			s.addNewNode()
		}
	}
	s.scheduleAfter(2*time.Second, s.addNodeIfOnlyDeadOnesStay)
}
