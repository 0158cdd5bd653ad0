package sim

import (
	"slices"
	"time"

	"lockd/consensus"
)

// replayFault changes the members of a group while one of its voters replays its log.
type replayFault struct {
	group         consensus.GroupID
	replayingNode *simulatedNode // nil until a group gets a new member
}

// changeMembersDuringReplay starts the fault: it removes a node. When another node replaces it in a group, a
// voter of that group restarts and replays its log slowly. When the old member is
// removed, the slow voter is cut off from the leader, together with the other voters that
// it knows. They are a quorum of the former members, and must not elect a leader.
func (s *Sim) changeMembersDuringReplay() {
	if s.faults.replay != nil || !s.allNodesJoined() || len(s.nodes) <= minNodeCount {
		return
	}
	o := &replayFault{}
	s.faults.replay = o
	s.endFaultLater(15*time.Second, func() { s.faults.replay = nil })
	s.removeNode(s.randomNode().name)
}

// followReplayFault starts the next part of the fault at a step of a replica.
func (s *Sim) followReplayFault(at protocolStep) {
	o := s.faults.replay
	l := s.leaderOf(at.group)
	if o == nil || l == nil || s.healedAt > 0 {
		return
	}
	voters := l.hostedGroups[at.group].status.Voters
	switch {
	case at.name == "place" && o.replayingNode == nil:
		for _, id := range voters {
			n := s.network.nodeWithID(id)
			if n != nil && n != l && n.isServing() && !n.load.isPaused && !s.reference.topology.Node(id).GetLeaving() {
				o.group, o.replayingNode = at.group, n
				s.scheduleAfter(0, func() {
					n.crashProcess("killed")
					n.startProcess()
					n.replaySpeed = replaySpeed{consensus.ReplayBounds{CommittedBytes: 1, AppliedPerTurn: 1}, 300 * time.Millisecond}
				})
				return
			}
		}
	case at.name == "remove" && o.replayingNode != nil && at.group == o.group:
		s.faults.replay = nil
		g := o.replayingNode.hostedGroups[at.group]
		if g == nil || !g.isReplaying || slices.Equal(g.status.Voters, voters) {
			return
		}
		s.eventCounts["members changed during a replay"]++
		knowsOldMembers := func(n *simulatedNode) bool { return n != l && slices.Contains(g.status.Voters, n.id) }
		s.CutLinks(func(a, b *simulatedNode) bool { return knowsOldMembers(a) != knowsOldMembers(b) })
	}
}
