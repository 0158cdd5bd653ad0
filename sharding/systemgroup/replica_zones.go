package systemgroup

import (
	"slices"

	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// spreadOverZones queues a repair if replicas or votes can be spread more evenly over the zones. Every change of the
// nodes does that on its way, so this is for nodes that report a zone later, and for a zone that returns.
func (ctl *clusterController) spreadOverZones(groups []ledGroup) bool {
	s := ctl.system.State
	hasZones := slices.ContainsFunc(s.Nodes, func(n *shardpb.Node) bool { return n.Zone != "" })
	if !hasZones || ctl.system.wasLastRepairCancelled() || slices.ContainsFunc(s.Nodes, ctl.mayBeRestarting) {
		return false
	}
	hosts, present := dataHosts(s, ctl.idleHostState()), currentPlacement(s)
	hasOtherVoters := func(g ledGroup) bool {
		return !slices.Equal(ctl.idleVoters(g, hosts), slices.Sorted(slices.Values(g.Voters)))
	}
	wanted := ring.Place(present, hosts, int(s.Replication))
	if !ring.SpreadsBetter(wanted, present, hosts) && !slices.ContainsFunc(groups, hasOtherVoters) {
		return false
	}
	// A change needs a node, although this one concerns all.
	self := ctl.system.findNode(uint64(ctl.system.requests.Self))
	ctl.replicaChanger.proposeRepair(shardpb.ChangeKind_CHANGE_REPAIR, self.GetName())
	return true
}

// mayBeRestarting reports whether a node has only just returned, or is silent and still has replicas that it may come
// back to. A change would take them away after five seconds instead of ReplaceAfter.
func (ctl *clusterController) mayBeRestarting(n *shardpb.Node) bool {
	switch ctl.idleHostState()(n.Id) {
	case ring.HostUp:
		return !ctl.liveness.hasReturned(ctl.now, n.Id)
	case ring.HostDown:
		return ctl.system.countDataReplicas(n.Id) > 0 || slices.Contains(ctl.systemVoters(), n.Id)
	}
	return false
}

func (s *StateMachine) countDataReplicas(node uint64) int {
	return count(s.State.Groups, func(g *shardpb.Group) bool { return slices.Contains(g.Replicas, node) })
}
