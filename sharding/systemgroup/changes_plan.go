package systemgroup

import (
	"math"

	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// PlanChange tells by a topology what a change would do now. isUp tells which nodes answer. replicas is
// the placement after a change of the nodes or of their replicas, else nil. shifts are the ranges that
// other changes move.
func PlanChange(t *routing.Topology, c *shardpb.Change, isUp func(node uint64) bool) (replicas ring.Placement, shifts []ring.Move, err error) {
	s := &StateMachine{State: &shardpb.SystemState{
		Groups: t.DataGroups, Nodes: t.Nodes, LastGroup: t.LastGroupID, System: t.SystemGroup, Replication: uint32(t.ReplicationFactor),
	}}
	if refused := s.changeRefusal(c); refused != nil {
		return nil, nil, routing.RefusalError(refused)
	}
	if c.Name == "" && !ChangesReplicas(c) {
		return nil, t.Ring.MovesTo(targetRing(s.State, c), math.MaxInt), nil
	}
	c.Node = s.findNodeByName(c.Name).GetId()
	s.setNodeFlags(c, true)
	return ring.Place(currentPlacement(s.State), dataHosts(s.State, func(node uint64) ring.HostState {
		if isUp(node) {
			return ring.HostUp
		}
		return ring.HostReplaceable
	}), int(s.State.Replication)), nil, nil
}
