package systemgroup

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// While no replicas are being changed, the controller queues changes itself: a node that has
// been silent for ReplaceAfter loses its replicas to others, and gets new ones when it has
// returned. After RemoveAfter it leaves the cluster (nodes_dead.go). Replicas that a cancelled
// change has left over are removed, and replicas and votes spread over the zones. Otherwise the
// controller gathers the leaders on one node, or spreads them evenly (leader_balance.go).

// queueRepair queues the change that a node needs, if there is one.
func (w *worker) queueRepair() {
	s := w.system.State
	present := currentPlacement(s)
	hosted := countReplicas(present, ring.Place(present, dataHosts(s, w.idleHostState()), int(s.Replication)))
	for _, n := range s.Nodes {
		if n.Leaving || w.system.pendingChange(n.Id) != nil {
			continue
		}
		if w.isJoinDue(n) {
			w.proposeRepair(shardpb.ChangeKind_CHANGE_ADD_NODE, n.Name)
			return
		}
		if !w.isRepairDeclined(n.Id) && (w.isReplaceDue(n, hosted[n.Id]) || w.isReturnDue(n, hosted[n.Id])) {
			w.proposeRepair(shardpb.ChangeKind_CHANGE_REPAIR, n.Name)
			return
		}
	}
	w.removeDeadNode(hosted)
}

// isJoinDue reports whether a member without a pending change has yet to be added.
func (ctl *clusterController) isJoinDue(n *shardpb.Node) bool {
	if !slices.Contains(ctl.system.State.System.Replicas, n.Id) { // as a founder that did not vote in the first term
		return !ctl.isRepairDeclined(n.Id)
	}
	// An operator cancels a join to let another change pass. The node would stay unready if it were not repeated then.
	isDeclined := ctl.isRepairDeclined(n.Id) && ctl.system.wasLastRepairCancelled()
	return n.AwaitsShare && ctl.liveness.isUp(n.Id) && !isDeclined
}

func (w *worker) proposeRepair(kind shardpb.ChangeKind, node string) {
	w.proposeCommand(w.newChangeCommand(&shardpb.Change{Kind: kind, Name: node}))
}

// newChangeCommand returns the command that queues a change of a node on the controller's own initiative.
func (ctl *clusterController) newChangeCommand(c *shardpb.Change) *shardpb.SystemCommand {
	c.Nonce = fmt.Appendf(nil, "%s-%d", c.Name, ctl.system.State.Index)
	return &shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{Change: c}}}
}

// pendingChange returns the first change of a node that is queued or running, or nil.
func (s *StateMachine) pendingChange(node uint64) *shardpb.Change {
	return find(s.State.Changes, func(c *shardpb.Change) bool { return c.Node == node && !IsFinished(c) })
}

// changeHostState is the hostState during a change, which takes the replicas of every node that is down.
func (ctl *clusterController) changeHostState() func(node uint64) ring.HostState {
	return ctl.liveness.hostState(ctl.now, ctl.scaled(downAfter))
}

// idleHostState is the hostState while no change is under way.
func (ctl *clusterController) idleHostState() func(node uint64) ring.HostState {
	return ctl.liveness.hostState(ctl.now, cmp.Or(ctl.system.config.ReplaceAfter, math.MaxInt64))
}

// isReplaceDue tells whether other nodes should take over what a silent node has.
func (ctl *clusterController) isReplaceDue(n *shardpb.Node, replicas hostedReplicas) bool {
	after := ctl.system.config.ReplaceAfter
	if after == 0 || ctl.liveness.silence(ctl.now, n.Id) < after {
		return false
	}
	return replicas.wanted < replicas.present || ctl.losesSystemVote(n, ctl.idleHostState())
}

// losesSystemVote reports whether a node votes in the system group, and would not after a change.
func (ctl *clusterController) losesSystemVote(n *shardpb.Node, state func(node uint64) ring.HostState) bool {
	voters := ctl.systemVoters()
	return slices.Contains(voters, n.Id) &&
		!slices.Contains(ctl.votersAmong(ctl.systemHosts(state), uint64(routing.SystemGroup), voters), n.Id)
}

// isReturnDue tells whether a node that has been up for a while should get replicas, since it has
// none, or since groups have too few.
func (ctl *clusterController) isReturnDue(n *shardpb.Node, replicas hostedReplicas) bool {
	return ctl.liveness.hasReturned(ctl.now, n.Id) &&
		(replicas.wanted > 0 && replicas.present == 0 || replicas.missing > 0)
}

// hostedReplicas counts replicas of data groups on a node: those that it has, and those that it
// should have. missing are those of groups that have too few.
type hostedReplicas struct{ present, wanted, missing int }

func countReplicas(present, wanted ring.Placement) map[uint64]hostedReplicas {
	hosted := make(map[uint64]hostedReplicas)
	for g, on := range wanted {
		for _, node := range present[g] {
			h := hosted[node]
			h.present++
			hosted[node] = h
		}
		for _, node := range on {
			h := hosted[node]
			h.wanted++
			if !slices.Contains(present[g], node) && len(present[g]) < len(on) {
				h.missing++
			}
			hosted[node] = h
		}
	}
	return hosted
}

// systemVoters returns the voters of the system group, or nil if the node is stopping.
func (ctl *clusterController) systemVoters() []uint64 {
	g := ctl.system.requests.LocalReplica(routing.SystemGroup)
	if g == nil {
		return nil
	}
	return routing.NodeNumbers(g.Status().Voters)
}

// inspectionPause is the pause between two inspections of the groups.
const inspectionPause = 10 * time.Second

// ledGroup is a group with its members, as its leader knows them.
type ledGroup struct {
	*shardpb.Group
	*shardpb.Members
}

// isInspectionDue also reports true as soon as the cluster has been calm for long enough to balance the leaders.
func (ctl *clusterController) isInspectionDue() bool {
	return ctl.now >= ctl.inspectAt || !ctl.balancer.hasInspected && ctl.mayBalance()
}

// inspectGroups asks all groups for their members. It queues a repair if a group has fewer voters
// than it could have, because nodes were down when it was changed last, or if it has too many
// replicas. If the cluster has been calm for long enough, it spreads the groups over the zones, or
// else transfers leaderships.
func (w *worker) inspectGroups() {
	w.inspectAt, w.balancer.hasInspected = w.now+inspectionPause, w.mayBalance()
	calmSince := w.balancer.calmSince
	w.queryLeaders(func(led []ledGroup) {
		if !w.isCalm() || w.balancer.calmSince != calmSince {
			return // the responses are outdated
		}
		if w.addVoter(led) || w.removeSurplus(led) || !w.mayBalance() {
			return
		}
		if !w.spreadOverZones(led) {
			w.balanceLeaders(led)
		}
	})
}

// queryLeaders asks all groups for their members. It leaves out those that do not respond or are changing them.
func (w *worker) queryLeaders(then func([]ledGroup)) {
	groups := append(slices.Clone(w.system.State.Groups), w.system.State.System)
	w.queryGroups(membersQueries(groups), func(members []*shardpb.Members) {
		var led []ledGroup
		for i, m := range members {
			if m != nil && !m.Changing {
				led = append(led, ledGroup{groups[i], m})
			}
		}
		then(led)
	})
}

// addVoter queues a repair for a learner that should vote, in addition or in place of a voter that is gone.
// queueRepair misses a displaced voter, and a dead one whose replica has no other node to go to.
func (ctl *clusterController) addVoter(groups []ledGroup) bool {
	state := ctl.idleHostState()
	hosts := dataHosts(ctl.system.State, state)
	isGone := func(n uint64) bool {
		return ctl.system.findNode(n) == nil || state(n) == ring.HostReplaceable && !ctl.isRepairDeclined(n)
	}
	for _, g := range groups {
		voters := ctl.idleVoters(g, hosts)
		i := slices.IndexFunc(voters, func(n uint64) bool { return !slices.Contains(g.Voters, n) })
		isShort := len(voters) > len(g.Voters) || slices.ContainsFunc(g.Voters, isGone)
		if isShort && i >= 0 && !ctl.isRepairDeclined(voters[i]) {
			ctl.replicaChanger.proposeRepair(shardpb.ChangeKind_CHANGE_REPAIR, ctl.system.findNode(voters[i]).GetName())
			return true
		}
	}
	return false
}

// idleVoters returns the replicas of a group that should vote. hosts are the dataHosts by idleHostState.
func (ctl *clusterController) idleVoters(g ledGroup, hosts []ring.Host) []uint64 {
	if g.Group.Group == uint64(routing.SystemGroup) {
		hosts = ctl.systemHosts(ctl.idleHostState())
	}
	own := slices.DeleteFunc(slices.Clone(hosts), func(h ring.Host) bool { return !slices.Contains(g.Replicas, h.Node) })
	return ctl.votersAmong(own, g.Group.Group, g.Voters)
}

// removeSurplus queues a repair if a group has a replica too many, or one of a displaced member. A cancelled change
// leaves it there if the group had no leader at that time. The replicas that a cancelled repair has left stay: an
// operator wants them where they are.
func (ctl *clusterController) removeSurplus(groups []ledGroup) bool {
	s := ctl.system.State
	if ctl.system.wasLastRepairCancelled() {
		return false
	}
	hosts := dataHosts(s, ctl.idleHostState())
	wanted := ring.Place(currentPlacement(s), hosts, int(s.Replication))
	for _, g := range groups {
		on, isData := wanted[g.Group.Group]
		if !isData {
			continue
		}
		want := slices.DeleteFunc(slices.Clone(hosts), func(h ring.Host) bool { return !slices.Contains(on, h.Node) })
		needed := slices.Concat(on, ctl.votersAmong(want, g.Group.Group, g.Voters))
		i := slices.IndexFunc(g.Replicas, func(n uint64) bool {
			return !slices.Contains(needed, n) && (len(g.Replicas) > len(on) || ctl.system.findNode(n) == nil)
		})
		if i >= 0 {
			n := cmp.Or(ctl.system.heirOf(g.Replicas[i]), ctl.system.findNode(uint64(ctl.system.requests.Self)))
			ctl.replicaChanger.proposeRepair(shardpb.ChangeKind_CHANGE_REPAIR, n.GetName())
			return true
		}
	}
	return false
}

// wasLastRepairCancelled reports whether the last change of replicas is a repair that an operator has cancelled.
func (s *StateMachine) wasLastRepairCancelled() bool {
	c := s.lastChange(ChangesReplicas)
	return c != nil && isRepair(c) && c.State == shardpb.ChangeState_CHANGE_CANCELLED
}

// isRepairDeclined tells whether an operator has cancelled the last repair of a node, and the node
// has neither fallen silent nor returned since.
func (ctl *clusterController) isRepairDeclined(node uint64) bool {
	c := ctl.system.lastChange(func(c *shardpb.Change) bool { return c.Node == node && isRepair(c) })
	return c != nil && c.State == shardpb.ChangeState_CHANGE_CANCELLED && c.Id > ctl.liveness.changedAt[node]
}

// lastChange returns the newest change that matches, or nil.
func (s *StateMachine) lastChange(matches func(*shardpb.Change) bool) *shardpb.Change {
	for _, c := range slices.Backward(s.State.Changes) {
		if matches(c) {
			return c
		}
	}
	return nil
}

// isRepair tells whether the cluster queues such a change itself.
func isRepair(c *shardpb.Change) bool {
	return c.Kind == shardpb.ChangeKind_CHANGE_REPAIR || c.Kind == shardpb.ChangeKind_CHANGE_ADD_NODE
}
