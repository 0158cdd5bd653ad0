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

// A change of the nodes moves each replica in these steps:
//
//	Place       system log   the node starts an empty replica with a new number
//	AddLearner  the group    the replica gets the group's snapshot and log
//	Voters      the group    the replica has caught up, and gets the vote of the one that goes
//	Place gone  system log   the node of that replica deletes it
//
// The next step follows from the present replicas, from the plan (replica_plan.go), and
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
func (ctl *clusterController) countReplicaSteps(c *shardpb.Change) (n uint64) {
	now := ctl.system.State
	s := &StateMachine{State: &shardpb.SystemState{ // without the ring, which is large
		Nodes: now.Nodes, Groups: now.Groups, Changes: now.Changes, Replication: now.Replication, Format: now.Format,
		System: proto.CloneOf(now.System),
	}}
	s.setNodeFlags(proto.CloneOf(c), true)
	for _, node := range now.Nodes { // any change admits all nodes that have joined
		if !node.Leaving && !slices.Contains(now.System.Replicas, node.Id) {
			s.State.System.Replicas = append(s.State.System.Replicas, node.Id)
			n++
		}
	}
	present := currentPlacement(s.State)
	hosts := dataHosts(s.State, ctl.changeHostState())
	for g, on := range ring.Place(present, hosts, int(s.State.Replication)) {
		n += countMissing(present[g], on) + countMissing(on, present[g])
	}
	if c.Kind == shardpb.ChangeKind_CHANGE_REMOVE_NODE {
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

// dataHosts returns the nodes that can have replicas of data groups. A node that has joined needs
// a replica of the system group first: without it, the node does not learn of its other replicas.
func dataHosts(s *shardpb.SystemState, state func(node uint64) ring.HostState) (hosts []ring.Host) {
	for _, n := range s.Nodes {
		if n.Leaving || !slices.Contains(s.System.Replicas, n.Id) {
			continue
		}
		h := ring.Host{Node: n.Id, Weight: max(1, n.Weight), State: state(n.Id), Zone: n.Zone}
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
func (ctl *clusterController) systemHosts(state func(node uint64) ring.HostState) (hosts []ring.Host) {
	for _, n := range ctl.system.State.Nodes {
		if n.Retired && ctl.retireDeadline == 0 {
			ctl.retireDeadline = ctl.now + ctl.scaled(retireTimeout) // an earlier leader has told the node
		}
		h := ring.Host{Node: n.Id, Weight: 1, State: state(n.Id), Zone: n.Zone}
		switch {
		case n.Leaving && n.Retired && ctl.now >= ctl.retireDeadline:
			continue
		case n.Leaving:
			h.State = ring.HostLeaving
		default:
			h = withIntent(h, ctl.system.State, n)
		}
		hosts = append(hosts, h)
	}
	return hosts
}

// replicaJob takes the replicas of one group to the hosts that the plan wants.
type replicaJob struct {
	worker
	group   uint64
	want    []ring.Host
	urgency urgency

	isSettled     bool             // the group has the wanted members
	isSilent      bool             // it did not respond to the last query
	waitingDetail string           // why the last step failed, for operators
	members       *shardpb.Members // according to the last response; nil if there was none

	snapshot        snapshotRoute // counts towards the limits, until snapshotEndsAt at the latest
	snapshotEndsAt  time.Duration
	awaitedSnapshot snapshotRoute // the limits do not allow it yet
}

func (ctl *clusterController) newReplicaJob(group uint64) *replicaJob {
	return &replicaJob{clusterController: ctl, group: group}
}

// restart gives the job another goal. A step in progress continues.
func (j *replicaJob) restart(want []ring.Host) {
	j.want, j.isSettled, j.waitingDetail, j.awaitedSnapshot = want, false, "", snapshotRoute{}
}

func (j *replicaJob) isPending() bool { return j.pending > 0 }

// isFinished reports whether a change has nothing more to do here. A cancelled one waits for no group.
func (j *replicaJob) isFinished(c *shardpb.Change) bool {
	return j.isSettled || c.Cancelled && j.waitingDetail != ""
}

func (j *replicaJob) isWanted(node uint64) bool {
	return slices.ContainsFunc(j.want, func(h ring.Host) bool { return h.Node == node })
}

func (j *replicaJob) isSystemGroup() bool { return j.group == uint64(routing.SystemGroup) }

// record returns the group as the log has it now, or nil if it is gone.
func (j *replicaJob) record() *shardpb.Group {
	if j.isSystemGroup() {
		return j.system.State.System
	}
	return j.system.findGroup(j.group)
}

// missingNode returns a wanted node that has no replica yet, or 0.
func (j *replicaJob) missingNode(g *shardpb.Group) uint64 {
	if to := j.snapshot.to; j.isWanted(to) && !slices.Contains(g.Replicas, to) {
		return to // the snapshot is already counted
	}
	for _, h := range j.want {
		if !slices.Contains(g.Replicas, h.Node) {
			return h.Node
		}
	}
	return 0
}

func (j *replicaJob) setSnapshot(r snapshotRoute) {
	if r.to != j.snapshot.to {
		j.snapshotEndsAt = j.now + j.scaled(snapshotPatience)
	}
	j.replicaPlan.countSnapshot(j.snapshot, -1)
	j.replicaPlan.countSnapshot(r, 1)
	j.snapshot = r
}

// claimAwaitedSnapshot returns false if the job still has to wait for its turn to send a snapshot.
func (j *replicaJob) claimAwaitedSnapshot() bool {
	if j.awaitedSnapshot == (snapshotRoute{}) {
		return true
	}
	if !j.replicaPlan.hasRoomFor(j.awaitedSnapshot) {
		return false
	}
	j.setSnapshot(j.awaitedSnapshot)
	j.awaitedSnapshot = snapshotRoute{}
	return true
}

// followSnapshot stops counting a snapshot that has arrived, or is not expected to.
func (j *replicaJob) followSnapshot(m *shardpb.Members) {
	to := j.snapshot.to
	isExpected := slices.ContainsFunc(j.want, func(h ring.Host) bool {
		return h.Node == to && (h.State == ring.HostUp || h.State == ring.HostDraining)
	})
	if isExpected && !slices.Contains(m.CaughtUp, to) && j.now < j.snapshotEndsAt {
		j.setSnapshot(snapshotRoute{m.Leader, to})
	} else {
		j.setSnapshot(snapshotRoute{})
	}
}

func (j *replicaJob) settle() {
	j.isSettled, j.waitingDetail, j.failures = true, "", 0
	j.setSnapshot(snapshotRoute{})
}

// wait retries later, and leaves the job's share of the snapshots to other groups.
func (j *replicaJob) wait(detail string, args ...any) {
	j.waitingDetail = fmt.Sprintf(detail, args...)
	j.setSnapshot(snapshotRoute{})
	j.retryLater()
}

// beginStep compares the group's members with the hosts that should have a replica.
func (j *replicaJob) beginStep() {
	if node := j.missingNode(j.record()); node != 0 && j.isSystemGroup() {
		j.proposePlacement(node, false) // not limited: a node is of no use without this replica
		return
	}
	query := &routing.Message{Query: &shardpb.MembersQuery{}}
	askGroupLeader(&j.worker, consensus.GroupID(j.group), query, j.stepTimeout(), func(m *shardpb.Members, err error) {
		j.isSilent, j.members = err != nil, m
		switch g := j.record(); {
		case g == nil || len(j.want) == 0 && j.replicaPlan.goal == (replicaGoal{}):
			j.setSnapshot(snapshotRoute{}) // the group or the plan is gone
		case err == nil:
			j.repairMembers(g, m)
		case j.isConcerned(g):
			j.wait("group %d does not answer", g.Group)
		default:
			j.settle()
		}
	})
}

// isConcerned reports whether the change has to wait for the group if that does not respond.
func (j *replicaJob) isConcerned(g *shardpb.Group) bool {
	isInPlace := len(g.Replicas) == len(j.want) && j.missingNode(g) == 0
	return !isInPlace || slices.Contains(g.Replicas, j.system.runningReplicaChange().GetNode())
}

// repairMembers does the first step towards the wanted members, or settles the job if there is none.
func (j *replicaJob) repairMembers(g *shardpb.Group, m *shardpb.Members) {
	j.followSnapshot(m)
	if m.Changing {
		j.retryLater()
		return
	}
	// A node that is drained because it is slow should neither lead nor send snapshots until its turn comes.
	mustHandOver := !IsLeaderEligible(j.system.findNode(m.Leader))
	staying := slices.DeleteFunc(slices.Clone(m.Voters), func(n uint64) bool { return !j.isWanted(n) })
	if to := j.findSuccessor(m, staying); to != 0 && mustHandOver && j.missingNode(g) != 0 {
		j.transferLeadership(to)
		return
	}
	voters := j.chooseVoters(m)
	j.giveUpDeadLearners(m, voters)
	if j.addReplica(g, m) || j.changeVoters(g, m, voters) {
		return
	}
	if to := j.findSuccessor(m, m.Voters); to != 0 && mustHandOver {
		j.transferLeadership(to)
		return
	}
	for _, n := range m.Learners {
		if !j.isWanted(n) {
			j.changeMembers(g, m, consensus.MemberChange{Remove: []consensus.NodeID{consensus.NodeID(n)}})
			return
		}
	}
	for _, n := range g.Replicas {
		if !j.isWanted(n) && !slices.Contains(m.Voters, n) { // such a voter has no substitute yet
			j.proposePlacement(n, true)
			return
		}
	}
	j.settle()
}

// addReplica does the next step towards a learner on each wanted host, one snapshot after the other. It returns
// false if all of them are members.
func (j *replicaJob) addReplica(g *shardpb.Group, m *shardpb.Members) bool {
	for _, h := range j.want {
		node := consensus.NodeID(h.Node)
		switch placed := consensus.ReplicaOn(node, g.ReplicaIds); {
		case !slices.Contains(g.Replicas, h.Node):
		case !slices.Contains(m.Voters, h.Node) && !slices.Contains(m.Learners, h.Node):
			j.changeMembers(g, m, consensus.MemberChange{AddLearners: []consensus.ReplicaID{placed}})
			return true
		case consensus.ReplicaOn(node, m.ReplicaIds) < placed: // a late request has added a replica that is gone
			j.changeMembers(g, m, consensus.MemberChange{Remove: []consensus.NodeID{node}})
			return true
		}
	}
	switch missing := j.missingNode(g); {
	case missing != 0 && (missing == j.snapshot.to || j.isSystemGroup()):
		j.proposePlacement(missing, false)
	case j.snapshot != (snapshotRoute{}):
		j.waitingDetail = ""
		j.retryLater()
	case missing != 0:
		j.waitingDetail, j.awaitedSnapshot = "", snapshotRoute{m.Leader, missing}
		if j.claimAwaitedSnapshot() {
			j.proposePlacement(missing, false)
		}
	default:
		return false
	}
	return true
}

// changeVoters does the next step from the voters of a group to others, which take over together,
// so that no failure between two steps costs the group its majority. It returns false if nothing
// is to be done.
func (j *replicaJob) changeVoters(g *shardpb.Group, m *shardpb.Members, voters []uint64) bool {
	var change consensus.MemberChange
	var late, down string    // the names of a new voter and of an old one that have not caught up
	takesVoteFromUp := false // of a node that is up, and stays in the cluster
	for _, n := range voters {
		isNew := !slices.Contains(m.Voters, n)
		if isNew {
			change.Promote = append(change.Promote, consensus.NodeID(n))
		}
		switch name := j.system.findNode(n).GetName(); {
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
		known := j.system.findNode(n)
		stays := IsLeaderEligible(known) && pendingRemoval(j.system.State, known) == nil
		takesVoteFromUp = takesVoteFromUp || slices.Contains(m.CaughtUp, n) && stays
		if n != m.Leader { // R21
			change.Remove = append(change.Remove, consensus.NodeID(n))
		}
	}
	leaderStays := slices.Contains(voters, m.Leader)
	switch to := j.findSuccessor(m, voters); {
	case leaderStays && len(change.Promote)+len(change.Remove) == 0:
		return false
	case !leaderStays && to != 0:
		j.transferLeadership(to)
	case late != "":
		j.wait("group %d: waits until %s has caught up", g.Group, late)
	case down != "" && takesVoteFromUp:
		j.wait("group %d: waits for %s, which does not answer", g.Group, down)
	case len(change.Promote)+len(change.Remove) == 0:
		j.handOverToDrainedVoter(m, voters)
	default:
		j.changeMembers(g, m, change)
	}
	return true
}

// handOverToDrainedVoter is the last resort for a leader that must lose its vote and has no eligible successor.
// Waiting for one could take forever, because an undrain would queue behind the change that waits.
func (j *replicaJob) handOverToDrainedVoter(m *shardpb.Members, voters []uint64) {
	for _, n := range voters {
		if slices.Contains(m.CaughtUp, n) {
			j.transferLeadership(n)
			return
		}
	}
	j.wait("group %d has nobody who is up to lead it in place of %s", j.group, j.system.findNode(m.Leader).GetName())
}

// findSuccessor returns one of some voters to which the leadership can be transferred, or 0. It
// must be eligible and caught up.
func (ctl *clusterController) findSuccessor(m *shardpb.Members, of []uint64) uint64 {
	for _, n := range m.Voters {
		if n != m.Leader && slices.Contains(m.CaughtUp, n) && slices.Contains(of, n) &&
			IsLeaderEligible(ctl.system.findNode(n)) {
			return n
		}
	}
	return 0
}

func (j *replicaJob) proposePlacement(node uint64, gone bool) {
	j.replicaPlan.hasActed, j.waitingDetail = true, ""
	place := &shardpb.PlaceReplica{Group: j.group, Node: node, Removed: gone}
	j.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_PlaceReplica{PlaceReplica: place}})
}

// changeMembers asks a group's leader to change its members, unless they are not m any more. The
// next comparison shows whether the leader has done so.
func (j *replicaJob) changeMembers(g *shardpb.Group, m *shardpb.Members, c consensus.MemberChange) {
	j.replicaPlan.hasActed = true
	id, query := consensus.GroupID(g.Group), &routing.Message{Query: routing.EncodeMemberChange(c, m.Applied)}
	askGroupLeader(&j.worker, id, query, j.stepTimeout(), func(_ *shardpb.SystemApplied, err error) {
		if err != nil {
			j.wait("group %d: waits to %s", g.Group, c)
			return
		}
		j.waitingDetail, j.failures = "", 0
	})
}

// transferLeadership asks a group's leader to hand over. The next comparison shows whether it has done so.
func (j *replicaJob) transferLeadership(to uint64) {
	j.replicaPlan.hasActed = true
	id, query := consensus.GroupID(j.group), &routing.Message{Query: &shardpb.TransferLeaderQuery{Node: to}}
	askGroupLeader(&j.worker, id, query, j.stepTimeout(), func(*shardpb.SystemApplied, error) { j.retryLater() })
}
