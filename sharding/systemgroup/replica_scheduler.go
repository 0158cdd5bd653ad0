package systemgroup

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A change of the nodes moves one replica at a time:
//
//	Place       system log   the node starts an empty replica with a new number
//	AddLearner  the group    the replica gets the group's snapshot and log
//	Voters      the group    the replica has caught up, and gets the vote of the one that goes
//	Place gone  system log   the node of that replica deletes it
//
// The next step follows from the present replicas, from the result of ring.Place, and
// from the membership that each group's leader reports (R21: learners first, and no group removes
// its own leader).

// retireTimeout is the maximum time for which a removed node can still learn that it should stop.
const retireTimeout = 2 * time.Second

// pendingRemoval returns the change that removes a node, also while it is queued, or nil.
// No replica is placed on such a node: if it is dead, an earlier change would wait for that
// replica, and the removal for the change.
func pendingRemoval(s *shardpb.SystemState, n *shardpb.Node) *shardpb.Change {
	return find(s.Changes, func(c *shardpb.Change) bool {
		return c.Kind == shardpb.ChangeKind_CHANGE_REMOVE_NODE && c.Node == n.Id && !c.Cancelled && !IsFinished(c)
	})
}

func currentPlacement(s *shardpb.SystemState) ring.Placement {
	p := make(ring.Placement)
	for _, g := range s.Groups {
		p[g.Group] = g.Replicas
	}
	return p
}

// countReplicaSteps returns the number of replicas that a change adds and removes.
func (o *clusterController) countReplicaSteps(c *shardpb.Change) (n uint64) {
	s := &StateMachine{State: proto.CloneOf(o.system.State)}
	s.setNodeFlags(proto.CloneOf(c), true)
	if c.Kind == shardpb.ChangeKind_CHANGE_ADD_NODE {
		s.State.System.Replicas = append(s.State.System.Replicas, c.Node)
	}
	present := currentPlacement(s.State)
	for g, on := range ring.Place(present, dataHosts(s.State, o.liveness.hostState(o.now, downAfter)), int(s.State.Replication)) {
		n += countMissing(present[g], on) + countMissing(on, present[g])
	}
	if c.Kind == shardpb.ChangeKind_CHANGE_ADD_NODE || c.Kind == shardpb.ChangeKind_CHANGE_REMOVE_NODE {
		n++ // of the system group
	}
	return n
}

// countMissing counts the nodes of all that are not in some.
func countMissing(some, all []uint64) uint64 {
	return uint64(count(all, func(node uint64) bool { return !slices.Contains(some, node) }))
}

// IsLeaderEligible tells whether a node may lead groups.
func IsLeaderEligible(n *shardpb.Node) bool { return n != nil && !n.Draining && !n.Leaving }

// scheduleReplicas starts the next step of a node change, or ends the change. It checks every
// group, the system group first, because the answer to an earlier step may have been lost.
func (o *clusterController) scheduleReplicas(c *shardpb.Change) {
	s := o.system.State
	if isRepair(c) && c.Cancelled {
		o.finishNodeChange(c) // the replicas stay where they are
		return
	}
	states := o.liveness.hostState(o.now, downAfter)
	hosts := dataHosts(s, states)
	if p := &o.schedulerProgress; p.changeID != c.Id || p.systemLogIndex != s.Index || !slices.Equal(p.hosts, hosts) {
		*p = schedulerProgress{changeID: c.Id, systemLogIndex: s.Index, hosts: hosts}
	}
	if all := append([]*shardpb.Group{s.System}, s.Groups...); o.schedulerProgress.checkedGroups < len(all) {
		g := all[o.schedulerProgress.checkedGroups]
		if g == s.System {
			o.reconcileGroup(g, o.systemHosts(states))
			return
		}
		wanted := ring.Place(currentPlacement(s), hosts, int(s.Replication))
		o.reconcileGroup(g, slices.DeleteFunc(slices.Clone(hosts), func(h ring.Host) bool { return !slices.Contains(wanted[g.Group], h.Node) }))
		return
	}
	if detail := o.schedulerProgress.waitingDetail; detail != "" && !c.Cancelled {
		o.schedulerProgress = schedulerProgress{}
		o.reportWaiting(detail)
		return
	}
	if !o.liveness.isDecided(o.now) {
		o.retryAt = o.liveness.observeAt
		return
	}
	o.finishNodeChange(c)
}

// schedulerProgress counts the groups that have their wanted replicas, as of an index of the
// system group's log. Groups that have to wait are skipped: a group without a quorum must not
// keep the others from getting theirs back.
type schedulerProgress struct {
	changeID, systemLogIndex uint64
	hosts                    []ring.Host
	checkedGroups            int
	waitingDetail            string // names a group that was skipped
}

// skipGroup continues with the next group. The change goes on later with this one.
func (o *clusterController) skipGroup(detail string, args ...any) {
	o.schedulerProgress.checkedGroups++
	o.schedulerProgress.waitingDetail = fmt.Sprintf(detail, args...)
}

// dataHosts returns the nodes that can have replicas of data groups. A node that has joined needs
// a replica of the system group first: without it, the node does not learn of its other replicas.
func dataHosts(s *shardpb.SystemState, state func(node uint64) ring.HostState) (hosts []ring.Host) {
	for _, n := range s.Nodes {
		if n.Leaving || !slices.Contains(s.System.Replicas, n.Id) {
			continue
		}
		h := ring.Host{Node: n.Id, Weight: max(1, n.Weight), State: state(n.Id)}
		hosts = append(hosts, withIntent(h, s, n))
	}
	return hosts
}

// withIntent returns a host whose state respects that its node is drained, or will be removed.
func withIntent(h ring.Host, s *shardpb.SystemState, n *shardpb.Node) ring.Host {
	switch removal := pendingRemoval(s, n); {
	case removal.GetForce() && (removal.State == shardpb.ChangeState_CHANGE_RUNNING || h.State != ring.HostUp):
		h.State = ring.HostReplaceable // before its turn, a node that is up may be the only one to take over from others
	case removal != nil || n.Draining:
		h.State = max(h.State, ring.HostDraining)
	}
	return h
}

// systemHosts returns the nodes that should have a replica of the system group. A node that is
// being removed only learns, because it stops as soon as it learns that it was removed.
func (o *clusterController) systemHosts(state func(node uint64) ring.HostState) (hosts []ring.Host) {
	for _, n := range o.system.State.Nodes {
		if n.Retired && o.retireDeadline == 0 {
			o.retireDeadline = o.now + retireTimeout // an earlier leader has told the node
		}
		h := ring.Host{Node: n.Id, Weight: 1, State: state(n.Id)}
		switch {
		case n.Leaving && n.Retired && o.now >= o.retireDeadline:
			continue
		case n.Leaving:
			h.State = ring.HostLeaving
		default:
			h = withIntent(h, o.system.State, n)
		}
		hosts = append(hosts, h)
	}
	return hosts
}

// reconcileGroup places a missing replica, or compares the group's members with the hosts that
// should have a replica.
func (o *clusterController) reconcileGroup(g *shardpb.Group, want []ring.Host) {
	for _, h := range want {
		if !slices.Contains(g.Replicas, h.Node) {
			o.proposePlacement(g.Group, h.Node, false)
			return
		}
	}
	askGroupLeader(o, consensus.GroupID(g.Group), &routing.Message{Query: &shardpb.MembersQuery{}}, controllerStepTimeout, func(m *shardpb.Members, err error) {
		switch {
		case err != nil && len(g.Replicas) == len(want) && !slices.Contains(g.Replicas, o.system.currentChange().GetNode()):
			o.schedulerProgress.checkedGroups++ // the change does not concern it
		case err != nil:
			o.skipGroup("group %d does not answer", g.Group)
		default:
			o.repairMembers(g, want, m)
		}
	})
}

// repairMembers does the first step towards the wanted members. If there is none, the next group
// is checked.
func (o *clusterController) repairMembers(g *shardpb.Group, want []ring.Host, m *shardpb.Members) {
	if m.Changing {
		o.retryLater()
		return
	}
	isWanted := func(n uint64) bool { return slices.ContainsFunc(want, func(h ring.Host) bool { return h.Node == n }) }
	for _, h := range want {
		node := consensus.NodeID(h.Node)
		switch placed := consensus.ReplicaOn(node, g.ReplicaIds); {
		case !slices.Contains(m.Voters, h.Node) && !slices.Contains(m.Learners, h.Node):
			o.changeMembers(g, m, consensus.MemberChange{AddLearners: []consensus.ReplicaID{placed}})
			return
		case consensus.ReplicaOn(node, m.ReplicaIds) < placed: // a late request has added a replica that is gone
			o.changeMembers(g, m, consensus.MemberChange{Remove: []consensus.NodeID{node}})
			return
		}
	}
	if o.changeVoters(g, m, ring.ChooseVoters(m.Voters, want)) {
		return
	}
	if to := o.findSuccessor(m, m.Voters); to != 0 && !IsLeaderEligible(o.system.findNode(m.Leader)) {
		o.transferLeadership(consensus.GroupID(g.Group), to)
		return
	}
	for _, n := range m.Learners {
		if !isWanted(n) {
			o.changeMembers(g, m, consensus.MemberChange{Remove: []consensus.NodeID{consensus.NodeID(n)}})
			return
		}
	}
	for _, n := range g.Replicas {
		if !isWanted(n) {
			o.proposePlacement(g.Group, n, true)
			return
		}
	}
	o.schedulerProgress.checkedGroups++
}

// changeVoters does the next step from the voters of a group to others, which take over together,
// so that no failure between two steps costs the group its majority. It returns false if nothing
// is to be done.
func (o *clusterController) changeVoters(g *shardpb.Group, m *shardpb.Members, voters []uint64) bool {
	var change consensus.MemberChange
	var late, down string    // the names of a new voter and of an old one that have not caught up
	takesVoteFromUp := false // of a node that is up, and stays in the cluster
	for _, n := range voters {
		isNew := !slices.Contains(m.Voters, n)
		if isNew {
			change.Promote = append(change.Promote, consensus.NodeID(n))
		}
		switch name := o.system.findNode(n).GetName(); {
		case slices.Contains(m.CaughtUp, n):
		case isNew:
			late = name
		default:
			down = name
		}
	}
	for _, n := range m.Voters {
		if slices.Contains(voters, n) {
			continue
		}
		known := o.system.findNode(n)
		takesVoteFromUp = takesVoteFromUp || slices.Contains(m.CaughtUp, n) && IsLeaderEligible(known) && pendingRemoval(o.system.State, known) == nil
		if n != m.Leader { // R21
			change.Remove = append(change.Remove, consensus.NodeID(n))
		}
	}
	leaderStays := slices.Contains(voters, m.Leader)
	switch to := o.findSuccessor(m, voters); {
	case leaderStays && len(change.Promote)+len(change.Remove) == 0:
		return false
	case !leaderStays && to != 0:
		o.transferLeadership(consensus.GroupID(g.Group), to)
	case late != "":
		o.skipGroup("group %d: waits until %s has caught up", g.Group, late)
	case down != "" && takesVoteFromUp:
		o.skipGroup("group %d: waits for %s, which does not answer", g.Group, down)
	case len(change.Promote)+len(change.Remove) == 0:
		o.skipGroup("group %d has nobody who is up to lead it in place of %s", g.Group, o.system.findNode(m.Leader).GetName())
	default:
		o.changeMembers(g, m, change)
	}
	return true
}

// findSuccessor returns one of some voters to which the leadership can be transferred, or 0. It
// must be eligible and caught up.
func (o *clusterController) findSuccessor(m *shardpb.Members, of []uint64) uint64 {
	for _, n := range m.Voters {
		if n != m.Leader && slices.Contains(m.CaughtUp, n) && slices.Contains(of, n) && IsLeaderEligible(o.system.findNode(n)) {
			return n
		}
	}
	return 0
}

func (o *clusterController) proposePlacement(group, node uint64, gone bool) {
	o.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_PlaceReplica{PlaceReplica: &shardpb.PlaceReplica{Group: group, Node: node, Removed: gone}}})
}

// changeMembers asks a group's leader to change its members, unless they are not m any more. The
// next comparison shows whether the leader has done so.
func (o *clusterController) changeMembers(g *shardpb.Group, m *shardpb.Members, c consensus.MemberChange) {
	askGroupLeader(o, consensus.GroupID(g.Group), &routing.Message{Query: routing.EncodeMemberChange(c, m.Applied)}, controllerStepTimeout, func(_ *shardpb.SystemApplied, err error) {
		if err != nil {
			o.skipGroup("group %d: waits to %s", g.Group, c)
		}
	})
}

func (o *clusterController) transferLeadership(group consensus.GroupID, to uint64) {
	askGroupLeader(o, group, &routing.Message{Query: &shardpb.TransferLeaderQuery{Node: to}}, controllerStepTimeout, func(*shardpb.SystemApplied, error) { o.retryLater() })
}

// reportWaiting shows the reason of a delay in the change's details, and schedules a retry.
func (o *clusterController) reportWaiting(detail string) {
	o.retryLater()
	if c := o.system.currentChange(); c != nil && c.Detail != detail {
		o.proposeChangeState(&shardpb.SetChangeState{Change: c.Id, State: c.State, Detail: detail})
	}
}

// finishNodeChange ends a change when all replicas are in their places. For a removal it
// first retires the node.
func (o *clusterController) finishNodeChange(c *shardpb.Change) {
	switch n := o.system.findNode(c.Node); {
	case c.Kind != shardpb.ChangeKind_CHANGE_REMOVE_NODE || c.Cancelled:
		o.endChange(c, "")
	case n == nil:
		o.endChange(c, ring.DescribeTolerance(o.system.countActiveNodes(c.Node), int(o.system.State.Replication))+" now")
	case !n.Retired:
		o.retireDeadline = o.now + retireTimeout
		o.proposeRetirement(n.Id, false)
	case slices.Contains(o.system.State.System.Replicas, n.Id):
		o.schedulerProgress = schedulerProgress{} // the node does not belong to the goal any more
		o.retryLater()
	default:
		o.proposeRetirement(n.Id, true)
	}
}

func (o *clusterController) proposeRetirement(node uint64, gone bool) {
	o.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_RetireNode{RetireNode: &shardpb.RetireNode{Node: node, Forget: gone}}})
}
