package sim

import (
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/shardpb"
)

// addNodeIfOnlyDeadOnesStay adds a node whenever the removals have no live node to hand over to, as an operator
// would. The cluster accepts such removals, because it cannot know that a dead node never returns.
func (s *Sim) addNodeIfOnlyDeadOnesStay() {
	if t := s.reference.topology; t != nil {
		anyStays := slices.ContainsFunc(t.Nodes, func(n *shardpb.Node) bool { return !n.Leaving })
		liveOneStays := slices.ContainsFunc(s.nodes, func(n *simulatedNode) bool {
			return !t.Node(n.id).GetLeaving() && !n.isWaitingForName()
		})
		if anyStays && !liveOneStays {
			s.addNewNode()
		}
	}
	s.scheduleAfter(2*time.Second, s.addNodeIfOnlyDeadOnesStay)
}

// machineOf returns the machine in service that has the disk of a member, or nil.
func (s *Sim) machineOf(member uint64) *simulatedNode {
	return s.network.nodeWithID(consensus.NodeID(member))
}

func (s *Sim) isMember(n *simulatedNode) bool {
	return s.reference.topology != nil && s.reference.topology.Node(n.id) != nil
}

// removeIfDead removes a member as soon as no machine in service has its disk.
func (s *Sim) removeIfDead(member uint64) {
	switch id := consensus.NodeID(member); {
	case s.machineOf(member) == nil:
		s.removeMember(id)
	case s.reference.topology.Node(id) != nil:
		s.scheduleAfter(5*time.Second, func() { s.removeIfDead(member) })
	}
}
