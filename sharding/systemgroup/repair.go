package systemgroup

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// While no change is under way, the cluster controller queues changes itself: a node that has
// been silent for ReplaceAfter loses its replicas to others, and gets new ones when it has
// returned. Replicas that a cancelled change has left over are removed. Otherwise the controller
// spreads the leaders evenly over the nodes.

// queueRepair queues the change that a node needs, if there is one.
func (o *clusterController) queueRepair() bool {
	s := o.system.State
	present := currentPlacement(s)
	wanted := ring.Place(present, dataHosts(s, o.idleHostState()), int(s.Replication))
	for _, n := range s.Nodes {
		kind, replicas := shardpb.ChangeKind_CHANGE_REPAIR, countReplicas(n.Id, present, wanted)
		switch {
		case n.Leaving || o.isRepairDeclined(n.Id):
			continue
		case !slices.Contains(s.System.Replicas, n.Id): // a founder that did not vote in the first term
			kind = shardpb.ChangeKind_CHANGE_ADD_NODE
		case !o.isReplaceDue(n, replicas) && !o.isReturnDue(n, replicas):
			continue
		}
		o.proposeRepair(kind, n.Name)
		return true
	}
	return false
}

func (o *clusterController) proposeRepair(kind shardpb.ChangeKind, node string) {
	o.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_QueueChange{QueueChange: &shardpb.QueueChange{
		Change: &shardpb.Change{Kind: kind, Name: node, Nonce: fmt.Appendf(nil, "%s-%d", node, o.system.State.Index)},
	}}})
}

// idleHostState is the hostState while no change is under way.
func (o *clusterController) idleHostState() func(node uint64) ring.HostState {
	return o.liveness.hostState(o.now, cmp.Or(o.system.config.ReplaceAfter, math.MaxInt64))
}

// isReplaceDue tells whether other nodes should take over what a silent node has.
func (o *clusterController) isReplaceDue(n *shardpb.Node, replicas hostedReplicas) bool {
	after := o.system.config.ReplaceAfter
	if after == 0 || o.liveness.silence(o.now, n.Id) < after {
		return false
	}
	voters := o.systemVoters()
	if slices.Contains(voters, n.Id) && !slices.Contains(ring.ChooseVoters(voters, o.systemHosts(o.idleHostState())), n.Id) {
		return true
	}
	return replicas.wanted < replicas.present
}

// isReturnDue tells whether a node that has been up for a while should get replicas, since it has
// none, or since groups have too few.
func (o *clusterController) isReturnDue(n *shardpb.Node, replicas hostedReplicas) bool {
	return o.liveness.hasReturned(o.now, n.Id) && (replicas.wanted > 0 && replicas.present == 0 || replicas.missing > 0)
}

// hostedReplicas counts replicas of data groups on a node: those that it has, and those that it
// should have. missing are those of groups that have too few.
type hostedReplicas struct{ present, wanted, missing int }

func countReplicas(node uint64, present, wanted ring.Placement) (p hostedReplicas) {
	for g, on := range wanted {
		if slices.Contains(present[g], node) {
			p.present++
		}
		if slices.Contains(on, node) {
			p.wanted++
		}
		if slices.Contains(on, node) && !slices.Contains(present[g], node) && len(present[g]) < len(on) {
			p.missing++
		}
	}
	return p
}

// systemVoters returns the voters of the system group, or nil if the node is stopping.
func (o *clusterController) systemVoters() []uint64 {
	g := o.system.requests.LocalReplica(routing.SystemGroup)
	if g == nil {
		return nil
	}
	return routing.NodeNumbers(g.Status().Voters)
}

const (
	// inspectionPause is the pause between two inspections of the groups.
	inspectionPause = 10 * time.Second
	// leaderPause is the pause between two transfers for the balance of leaders.
	leaderPause = 5 * time.Second
)

// inspectGroups asks all groups for their members. It queues a repair if a group has fewer voters
// than it could have, because nodes were down when it was changed last, or if it has too many
// replicas. Otherwise it transfers a leadership if the cluster has been calm for long enough.
func (o *clusterController) inspectGroups() {
	o.inspectAt = o.now + inspectionPause
	var led []ledGroup
	var askFrom func(rest []*shardpb.Group)
	askFrom = func(rest []*shardpb.Group) {
		if o.system.currentChange() != nil {
			return // it must not wait for groups that do not answer
		}
		if len(rest) == 0 {
			if !o.addVoter(led) && !o.removeSurplus(led) {
				o.balanceLeaders(led)
			}
			return
		}
		askGroupLeader(o, consensus.GroupID(rest[0].Group), &routing.Message{Query: &shardpb.MembersQuery{}}, controllerStepTimeout, func(m *shardpb.Members, err error) {
			if err == nil && !m.Changing { // else the next inspection will tell
				led = append(led, ledGroup{rest[0], m})
			}
			askFrom(rest[1:])
		})
	}
	askFrom(append([]*shardpb.Group{o.system.State.System}, o.system.State.Groups...))
}

// addVoter queues a repair for a learner that should vote.
func (o *clusterController) addVoter(groups []ledGroup) bool {
	state := o.idleHostState()
	for _, g := range groups {
		hosts := dataHosts(o.system.State, state)
		if g.Group.Group == uint64(routing.SystemGroup) {
			hosts = o.systemHosts(state)
		}
		hosts = slices.DeleteFunc(hosts, func(h ring.Host) bool { return !slices.Contains(g.Replicas, h.Node) })
		voters := ring.ChooseVoters(g.Voters, hosts)
		i := slices.IndexFunc(voters, func(n uint64) bool { return !slices.Contains(g.Voters, n) })
		if len(voters) > len(g.Voters) && i >= 0 && !o.isRepairDeclined(voters[i]) {
			o.proposeRepair(shardpb.ChangeKind_CHANGE_REPAIR, o.system.findNode(voters[i]).GetName())
			return true
		}
	}
	return false
}

// removeSurplus queues a repair for a node that has a replica too many of a group. A cancelled change
// leaves it there if the group had no leader at that time. The replicas that a cancelled repair has
// left stay: an operator wants them where they are.
func (o *clusterController) removeSurplus(groups []ledGroup) bool {
	s := o.system.State
	if c := o.system.lastChange(ChangesReplicas); c != nil && isRepair(c) && c.State == shardpb.ChangeState_CHANGE_CANCELLED {
		return false
	}
	wanted := ring.Place(currentPlacement(s), dataHosts(s, o.idleHostState()), int(s.Replication))
	for _, g := range groups {
		on, isData := wanted[g.Group.Group]
		i := slices.IndexFunc(g.Replicas, func(n uint64) bool { return !slices.Contains(on, n) })
		if isData && len(g.Replicas) > len(on) && i >= 0 {
			o.proposeRepair(shardpb.ChangeKind_CHANGE_REPAIR, o.system.findNode(g.Replicas[i]).GetName())
			return true
		}
	}
	return false
}

// balanceLeaders transfers one leadership if a node leads at least two groups more than another
// that could lead one of them.
func (o *clusterController) balanceLeaders(groups []ledGroup) {
	if after := o.system.config.BalanceAfter; after == 0 || o.now < o.balanceAt {
		return
	}
	t := planTransfer(groups, func(n uint64) bool { return IsLeaderEligible(o.system.findNode(n)) })
	if t != (leaderTransfer{}) {
		o.inspectAt = o.now + leaderPause
		o.transferLeadership(t.group, t.to)
	}
}

// ledGroup is a group with its members, as its leader knows them.
type ledGroup struct {
	*shardpb.Group
	*shardpb.Members
}

type leaderTransfer struct {
	group consensus.GroupID
	to    uint64
}

// planTransfer returns the transfer that makes the numbers of led groups most even, or the zero
// value if no two nodes differ by two groups.
func planTransfer(groups []ledGroup, mayLead func(node uint64) bool) (best leaderTransfer) {
	led := make(map[uint64]int)
	for _, g := range groups {
		led[g.Leader]++
	}
	most := 1
	for _, g := range groups {
		for _, to := range g.Voters {
			if gain := led[g.Leader] - led[to]; gain > most && mayLead(to) && slices.Contains(g.CaughtUp, to) {
				best, most = leaderTransfer{consensus.GroupID(g.Group.Group), to}, gain
			}
		}
	}
	return best
}

// isRepairDeclined tells whether an operator has cancelled the last repair of a node, and the node
// has neither fallen silent nor returned since.
func (o *clusterController) isRepairDeclined(node uint64) bool {
	c := o.system.lastChange(func(c *shardpb.Change) bool { return c.Node == node && isRepair(c) })
	return c != nil && c.State == shardpb.ChangeState_CHANGE_CANCELLED && c.Id > o.liveness.changedAt[node]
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
