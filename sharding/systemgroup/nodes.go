package systemgroup

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Commands of the system group for nodes and replicas.

func (s *StateMachine) findNode(id uint64) *shardpb.Node {
	return find(s.State.Nodes, func(n *shardpb.Node) bool { return n.Id == id })
}

func (s *StateMachine) findNodeByName(name string) *shardpb.Node {
	return find(s.State.Nodes, func(n *shardpb.Node) bool { return n.Name == name })
}

// nodeChangeRefusal returns the reason why a change of a node is refused, or nil.
func (s *StateMachine) nodeChangeRefusal(c *shardpb.Change) *shardpb.SystemApplied {
	n := s.findNodeByName(c.Name)
	switch {
	case isRepair(c) && c.Id != 0:
		return nil // it was checked when the node joined
	case n == nil:
		return refusedResult(routing.RefusalNotFound, "there is no node %q", c.Name)
	}
	for _, o := range s.State.Changes {
		// A removal is accepted during other changes, because they may be waiting for this
		// very node, which is dead.
		const remove = shardpb.ChangeKind_CHANGE_REMOVE_NODE
		against := o.Kind == remove || c.Kind != remove && o.Kind != shardpb.ChangeKind_CHANGE_ADD_NODE
		if against && o.Id != c.Id && !IsFinished(o) && !o.Cancelled && o.Node == n.Id {
			return refusedResult(api.ChangeConflict, "change c%d of node %q is not over: wait for its end, or cancel it", o.Id, c.Name)
		}
	}
	switch c.Kind {
	case shardpb.ChangeKind_CHANGE_ADD_NODE:
		if slices.Contains(s.State.System.Replicas, n.Id) && !n.AwaitsShare {
			return refusedResult(api.ChangeConflict, "node %q has joined already", c.Name)
		}
	case shardpb.ChangeKind_CHANGE_UNDRAIN_NODE, shardpb.ChangeKind_CHANGE_REPAIR, shardpb.ChangeKind_CHANGE_SET_WEIGHT:
	case shardpb.ChangeKind_CHANGE_DRAIN_NODE:
		if s.countActiveNodes(n.Id) == 0 {
			return refusedResult(api.TooFewNodes, "node %q is the last one that is not drained: nobody could lead in its place", c.Name)
		}
	case shardpb.ChangeKind_CHANGE_REMOVE_NODE:
		switch left := s.countActiveNodes(n.Id); {
		case left == 0:
			return refusedResult(api.TooFewNodes, "node %q is the last one: its replicas have no node to go to", c.Name)
		case left < int(s.State.Replication) && !c.Force:
			return refusedResult(api.TooFewNodes, "each group is to have %d replicas, and %d nodes to have them would be left, so that %s: let another node join first and wait until it is active, or force it", s.State.Replication, left, ring.DescribeTolerance(left, int(s.State.Replication)))
		}
	default:
		return refusedResult("", "unknown kind of change")
	}
	return nil
}

// countActiveNodes counts the nodes other than but that can have replicas.
func (s *StateMachine) countActiveNodes(but uint64) int {
	return count(s.State.Nodes, func(n *shardpb.Node) bool { return n.Id != but && IsLeaderEligible(n) })
}

// setNodeFlags changes what placements depend on, when a change begins, or undoes that.
func (s *StateMachine) setNodeFlags(c *shardpb.Change, begins bool) {
	replace := func(number *uint32) {
		if begins {
			c.Replaced, *number = *number, c.Number
		} else {
			*number = c.Replaced
		}
	}
	drain := func(n *shardpb.Node, draining bool) {
		switch {
		case !begins && c.Replaced == 0:
			n.Draining = !draining
		case begins && n.Draining != draining:
			n.Draining = draining
		case begins && !s.followsOldRule(oldLateCancels):
			c.Replaced = 1 // there is nothing to undo
		}
	}
	if c.Kind == shardpb.ChangeKind_CHANGE_SET_REPLICAS {
		replace(&s.State.Replication)
	}
	n := s.findNode(c.Node)
	if n == nil {
		return
	}
	n = edited(&s.State.Nodes, n)
	switch c.Kind {
	case shardpb.ChangeKind_CHANGE_REMOVE_NODE:
		n.Leaving = begins
	case shardpb.ChangeKind_CHANGE_DRAIN_NODE:
		drain(n, true)
	case shardpb.ChangeKind_CHANGE_UNDRAIN_NODE:
		drain(n, false)
	case shardpb.ChangeKind_CHANGE_SET_WEIGHT:
		replace(&n.Weight)
	}
}

// isCancellable tells whether a change can still be undone. A removal cannot after the node
// was told to stop, or when the group is gone.
func (s *StateMachine) isCancellable(c *shardpb.Change) bool {
	switch c.Kind {
	case shardpb.ChangeKind_CHANGE_REMOVE_NODE:
		n := s.findNode(c.Node)
		return c.State == shardpb.ChangeState_CHANGE_QUEUED || n != nil && !n.Retired
	case shardpb.ChangeKind_CHANGE_REMOVE_GROUP:
		return c.State == shardpb.ChangeState_CHANGE_QUEUED || s.findGroup(c.Group) != nil || s.followsOldRule(oldLateCancels)
	}
	return true
}

// checkAdmission returns the refusal of a process that wants to join, or the node that it
// already is, or nil if it would become a new node.
func (s *StateMachine) checkAdmission(a *shardpb.AddNode, atUnixMs int64) *shardpb.SystemApplied {
	n := a.GetNode()
	if s.wasRemoved(n) {
		return refusedResult(api.ChangeConflict, "this process was removed from the cluster: join with an empty data directory")
	}
	known := s.findNodeByName(n.GetName())
	if known != nil && len(n.Nonce) > 0 && string(known.Nonce) == string(n.Nonce) {
		return &shardpb.SystemApplied{Node: known.Id}
	}
	if refused := s.invitationRefusal(a, atUnixMs); refused != nil { // first: strangers learn nothing else
		return refused
	}
	if known != nil && known.Id != a.Displaces {
		return refusedResult(api.ChangeConflict, "the cluster has a node %q already: give this one another name, or remove that one first", n.GetName())
	}
	return formatRefusal(a, s.State.Format)
}

// wasRemoved reports whether a process that wants to join has been a member with its current data.
func (s *StateMachine) wasRemoved(n *shardpb.Node) bool {
	return slices.ContainsFunc(s.State.Removed, func(r *shardpb.Node) bool { return string(r.Nonce) == string(n.Nonce) })
}

// admitNode adds a node to the cluster, and queues the change that gives it replicas.
func (s *StateMachine) admitNode(index uint64, a *shardpb.AddNode, at int64) *shardpb.SystemApplied {
	if result := s.checkAdmission(a, at); result != nil {
		return result
	}
	s.useInvitation(a.Invitation)
	n := a.Node
	if displaced := s.findNodeByName(n.GetName()); displaced != nil {
		s.forgetNode(displaced)
	}
	s.State.LastNode++
	s.State.Nodes = append(slices.Clone(s.State.Nodes), &shardpb.Node{
		Id: s.State.LastNode, Name: n.GetName(), Listen: n.GetListen(), PeerListen: n.GetPeerListen(), Nonce: n.GetNonce(), Version: n.GetVersion(), Format: n.GetFormat(),
		Zone: s.storedZone(n),
	})
	s.State.Changes = append(slices.Clone(s.State.Changes), &shardpb.Change{
		Id: index, Kind: shardpb.ChangeKind_CHANGE_ADD_NODE, Node: s.State.LastNode, Name: n.GetName(), AskedAt: at, Nonce: n.GetNonce(),
	})
	s.forgetChanges()
	return &shardpb.SystemApplied{Node: s.State.LastNode, Change: index}
}

// noteEndOfChange records whether a join has given its node its share. A founder has no nonce, and needs no share to
// be ready.
func (s *StateMachine) noteEndOfChange(c *shardpb.Change) {
	n := s.findNode(c.Node)
	if c.Kind == shardpb.ChangeKind_CHANGE_ADD_NODE && len(n.GetNonce()) > 0 && !s.followsOldRule(oldSingleJoin) {
		edited(&s.State.Nodes, n).AwaitsShare = c.State != shardpb.ChangeState_CHANGE_DONE
	}
}

// ZonesFormat is the first format that stores the zones of nodes.
const ZonesFormat = 11

// storedZone returns the zone to store for a node that joins or registers. It is empty in the formats before
// ZonesFormat. The node registers again when the format is raised.
func (s *StateMachine) storedZone(n *shardpb.Node) string {
	if s.followsOldRule(oldNoZones) {
		return ""
	}
	return n.GetZone()
}

// NumberedReplicasFormat is the format since which each new replica of a data group gets a number
// of its own (R21). Before, all replicas have the number 0.
const NumberedReplicasFormat = 5

// recordPlacement records that a node gets a replica of a group, or has lost it. Replicas of the system
// group need no numbers, because no node deletes its own.
func (s *StateMachine) recordPlacement(p *shardpb.PlaceReplica) *shardpb.SystemApplied {
	g := s.findGroup(p.GetGroup())
	if p.GetGroup() == uint64(routing.SystemGroup) {
		g = s.State.System
	}
	isDisplacedLeaving := p.GetRemoved() && !s.followsOldRule(oldRemovalBeforeRejoin)
	isKnown := s.findNode(p.GetNode()) != nil || isDisplacedLeaving
	if g == nil || !isKnown || slices.Contains(g.Replicas, p.Node) != p.Removed {
		return refusedResult("", "the replica is placed or removed already, or its group or node does not exist")
	}
	if g == s.State.System {
		g = proto.CloneOf(g)
		s.State.System = g
	} else {
		g = edited(&s.State.Groups, g)
	}
	if p.Removed {
		g.Replicas = slices.DeleteFunc(g.Replicas, func(n uint64) bool { return n == p.Node })
		g.ReplicaIds = slices.DeleteFunc(g.ReplicaIds, func(id uint64) bool { return consensus.NodeOf(id) == consensus.NodeID(p.Node) })
		if slices.Contains(g.Founders, p.Node) && !slices.Contains(g.RemovedFounders, p.Node) {
			g.RemovedFounders = append(g.RemovedFounders, p.Node)
		}
	} else {
		g.Replicas = append(g.Replicas, p.Node)
		slices.Sort(g.Replicas)
		if g != s.State.System && !s.followsOldRule(oldUnnumberedReplicas) {
			g.LastReplicaNumber++
			g.ReplicaIds = append(g.ReplicaIds, uint64(consensus.NewReplicaID(consensus.NodeID(p.Node), g.LastReplicaNumber)))
		}
	}
	c := s.currentChange()
	if !s.followsOldRule(oldSerialChanges) {
		c = cmp.Or(s.runningReplicaChange(), c)
	}
	if c != nil && ChangesReplicas(c) {
		c = edited(&s.State.Changes, c)
		c.Done++
		c.Total = max(c.Total, c.Done)
	}
	return &shardpb.SystemApplied{}
}

// retireNode marks a node as retired, so that it stops, and later moves it to the removed
// ones. Its raft id is never used again.
func (s *StateMachine) retireNode(r *shardpb.RetireNode) *shardpb.SystemApplied {
	n := s.findNode(r.GetNode())
	if n == nil || !n.Leaving || n.Retired != r.Forget {
		return refusedResult("", "the node is not being removed")
	}
	if !r.Forget {
		edited(&s.State.Nodes, n).Retired = true
		return &shardpb.SystemApplied{}
	}
	s.forgetNode(n)
	return &shardpb.SystemApplied{}
}

// forgetNode moves a member to the removed nodes, which every other node refuses.
func (s *StateMachine) forgetNode(n *shardpb.Node) {
	s.State.Nodes = slices.DeleteFunc(slices.Clone(s.State.Nodes), func(o *shardpb.Node) bool { return o == n })
	s.State.Removed = append(slices.Clone(s.State.Removed), n)
}

// InitialVoters returns the voters with which a node's replica of a group starts: the
// founders if the node is one of them, otherwise none, because the replica joins the group.
// hosted tells whether the node should have a replica.
func InitialVoters(g *shardpb.Group, node uint64) (begin []uint64, hosted bool) {
	if !slices.Contains(g.Replicas, node) {
		return nil, false
	}
	if slices.Contains(g.Founders, node) && !slices.Contains(g.RemovedFounders, node) {
		return g.Founders, true
	}
	return nil, true
}

// The system group's log has the cluster's format (lease.Format): the newest one that all
// nodes support, according to their last registrations. It never goes back, so that data
// written in it stays readable.

// raiseFormat follows a change of the nodes. It fails, and stops the node, if this node
// does not support the new format, because it was downgraded while the last of the others
// was upgraded.
func (s *StateMachine) raiseFormat() error {
	common := s.commonFormat()
	if s.State.Format < common {
		s.hasNewFormat = s.State.Format != 0
		s.State.Format = common
	}
	return lease.CheckReadable(s.State.Format)
}

// commonFormat returns the newest format that all nodes support.
func (s *StateMachine) commonFormat() uint64 { return leastFormat(s.State.Nodes) }

func leastFormat(nodes []*shardpb.Node) uint64 {
	return slices.MinFunc(nodes, func(a, b *shardpb.Node) int { return cmp.Compare(a.Format, b.Format) }).Format
}

// formatRefusal returns why a process cannot become a node of a cluster with a format, or nil if it
// can.
func formatRefusal(a *shardpb.AddNode, format uint64) *shardpb.SystemApplied {
	const wrong = "the cluster has format %d, and node %q (lockd %s) speaks formats from %d to %d: "
	n := a.Node
	switch {
	case n.Format < format:
		return refusedResult(api.ChangeConflict, wrong+"it needs a newer version", format, n.Name, n.Version, a.OldestFormat, n.Format)
	case a.OldestFormat > format:
		return refusedResult(api.ChangeConflict, wrong+"upgrade all nodes of the cluster first", format, n.Name, n.Version, a.OldestFormat, n.Format)
	}
	return nil
}
