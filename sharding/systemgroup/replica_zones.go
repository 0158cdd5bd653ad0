package systemgroup

import (
	"slices"

	"lockd/sharding/ring"
	"lockd/sharding/shardpb"
)

// spreadOverZones queues a repair if replicas or votes can be spread more evenly over the zones. Every change of the
// nodes does that on its way, so this is for nodes that report a zone later, and for a zone that returns.
func (o *clusterController) spreadOverZones(groups []ledGroup) bool {
	s := o.system.State
	hasZones := slices.ContainsFunc(s.Nodes, func(n *shardpb.Node) bool { return n.Zone != "" })
	if !hasZones || o.system.wasLastRepairCancelled() || slices.ContainsFunc(s.Nodes, o.mayBeRestarting) {
		return false
	}
	hosts, present := dataHosts(s, o.idleHostState()), currentPlacement(s)
	hasOtherVoters := func(g ledGroup) bool {
		return !slices.Equal(o.idleVoters(g, hosts), slices.Sorted(slices.Values(g.Voters)))
	}
	wanted := ring.Place(present, hosts, int(s.Replication))
	if !ring.SpreadsBetter(wanted, present, hosts) && !slices.ContainsFunc(groups, hasOtherVoters) {
		return false
	}
	// A change needs a node, although this one concerns all.
	self := o.system.findNode(uint64(o.system.requests.Self))
	o.replicaChanger.proposeRepair(shardpb.ChangeKind_CHANGE_REPAIR, self.GetName())
	return true
}

// mayBeRestarting reports whether a node has only just returned, or is silent and still has replicas that it may come
// back to. A change would take them away after five seconds instead of ReplaceAfter.
func (o *clusterController) mayBeRestarting(n *shardpb.Node) bool {
	switch o.idleHostState()(n.Id) {
	case ring.HostUp:
		return !o.liveness.hasReturned(o.now, n.Id)
	case ring.HostDown:
		return o.system.countDataReplicas(n.Id) > 0 || slices.Contains(o.systemVoters(), n.Id)
	}
	return false
}

func (s *StateMachine) countDataReplicas(node uint64) int {
	return count(s.State.Groups, func(g *shardpb.Group) bool { return slices.Contains(g.Replicas, node) })
}
