package systemgroup

import (
	"cmp"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A change of the nodes is planned once, and again only when its goal changes. Each group then has a replicaJob
// that takes it to its place in the plan (replica_scheduler.go). This file decides which jobs run.

const (
	// maxSnapshots limits the new replicas of data groups that are being filled at a time, and maxSnapshotsPerNode
	// those that one node sends or receives. Snapshots compete with clients for the disk and the network.
	maxSnapshots        = 64
	maxSnapshotsPerNode = 4
	// snapshotPatience is how long a snapshot counts towards those limits. Without an end, a few replicas that
	// never catch up would stop all others.
	snapshotPatience = time.Minute
	// maxSilentRequests is the part of maxGroupRequests that may go to groups which did not respond last time.
	// Each such request lasts until its timeout.
	maxSilentRequests = maxGroupRequests / 2
	// joinPause is how long no further node must have joined before replicas are spread over several new nodes.
	// The first nodes of a wave would otherwise get replicas that move on to the later ones.
	joinPause = 3 * time.Second
)

// replicaGoal is all that a plan depends on, except the placement from which it starts.
type replicaGoal struct {
	changeID    uint64
	isCancelled bool
	replication uint32
	lastGroup   uint64
	groupCount  int
}

// replicaPlan is the state of the change of replicas that is under way.
type replicaPlan struct {
	goal  replicaGoal
	hosts []ring.Host
	// Jobs outlive plans, so that a group never has two steps in progress. Urgent ones come first.
	systemJob *replicaJob
	jobs      []*replicaJob
	// hasActed is set by each step. The change ends only after a round in which no group needed one, because a
	// leader can change, or a delayed request arrive, while other groups are still at work.
	hasActed bool

	snapshots       int
	snapshotsOfNode map[uint64]int

	lastNode   uint64 // the newest node, and when this controller first saw it
	lastJoinAt time.Duration
}

// snapshotRoute is the group's leader and the node of a new replica. The zero value means none.
type snapshotRoute struct{ from, to uint64 }

func (p *replicaPlan) allJobs() []*replicaJob { return append([]*replicaJob{p.systemJob}, p.jobs...) }

func (p *replicaPlan) hasRoomFor(r snapshotRoute) bool {
	busiest := max(p.snapshotsOfNode[r.from], p.snapshotsOfNode[r.to])
	return p.snapshots < maxSnapshots && busiest < maxSnapshotsPerNode
}

func (p *replicaPlan) countSnapshot(r snapshotRoute, delta int) {
	if r != (snapshotRoute{}) {
		p.snapshots += delta
		p.snapshotsOfNode[r.from] += delta
		p.snapshotsOfNode[r.to] += delta
	}
}

// scheduleReplicas begins the next step of each group that is ready for one, or ends the change.
func (w *worker) scheduleReplicas(c *shardpb.Change) {
	p := &w.replicaPlan
	if isRepair(c) && c.Cancelled { // the replicas stay where they are
		if p.systemJob.pending == 0 && !slices.ContainsFunc(p.jobs, (*replicaJob).isPending) && w.isReady() {
			w.endCancelledRepair(c)
		}
		return
	}
	states := w.changeHostState()
	if !w.scheduleSystemGroup(c, states) {
		return
	}
	w.updatePlan(c, dataHosts(w.system.State, states))
	w.startJobs(c)
	if w.isReady() {
		w.concludeJobs(c)
	}
}

// endCancelledRepair first readmits a node that has lost its vote in the system group and is no learner yet. Outside
// that group, it would never get a topology again, and nobody would notice its return.
func (w *worker) endCancelledRepair(c *shardpb.Change) {
	query := &routing.Message{Query: &shardpb.MembersQuery{}}
	askOrRetry(w, routing.SystemGroup, query, w.stepTimeout(), func(m *shardpb.Members) {
		g, members := w.system.State.System, slices.Concat(m.Voters, m.Learners)
		absent := slices.IndexFunc(g.Replicas, func(node uint64) bool { return !slices.Contains(members, node) })
		switch {
		case m.Changing:
			w.retryLater()
		case absent >= 0:
			learner := consensus.ReplicaOn(consensus.NodeID(g.Replicas[absent]), g.ReplicaIds)
			readmit := consensus.MemberChange{AddLearners: []consensus.ReplicaID{learner}}
			w.replicaPlan.systemJob.changeMembers(g, m, readmit)
			w.retryLater()
		default:
			w.finishNodeChange(c)
		}
	})
}

// scheduleSystemGroup runs the job of the system group, and reports whether the data groups may continue. They let
// it go first unless it has to wait, because each node that it admits changes their plan.
func (ctl *clusterController) scheduleSystemGroup(c *shardpb.Change, states func(uint64) ring.HostState) bool {
	j, want := ctl.replicaPlan.systemJob, ctl.systemHosts(states)
	if !slices.Equal(j.want, want) {
		j.restart(want)
	}
	if !j.isFinished(c) && j.isReady() {
		j.beginStep()
	}
	return j.isSettled || j.failures > 0
}

// updatePlan places the replicas anew if the goal or the hosts have changed.
func (ctl *clusterController) updatePlan(c *shardpb.Change, hosts []ring.Host) {
	p, s := &ctl.replicaPlan, ctl.system.State
	goal := replicaGoal{c.Id, c.Cancelled, s.Replication, s.LastGroup, len(s.Groups)}
	if c.Kind == shardpb.ChangeKind_CHANGE_ADD_NODE && p.goal.changeID != 0 {
		p.goal.changeID = c.Id // the change before has done the work for all nodes that had joined
	}
	if p.goal == goal && slices.Equal(p.hosts, hosts) {
		return
	}
	p.goal, p.hosts = goal, hosts
	p.systemJob.restart(p.systemJob.want)

	earlier, present := make(map[uint64]*replicaJob), currentPlacement(s)
	for _, j := range p.jobs {
		earlier[j.group] = j
		on, exists := present[j.group]
		if !exists {
			j.setSnapshot(snapshotRoute{})
			continue
		}
		// Of too many replicas, Place keeps the first. These should be the new ones of a move that has begun.
		kept := slices.DeleteFunc(slices.Clone(on), func(n uint64) bool { return !j.isWanted(n) })
		present[j.group] = append(kept, slices.DeleteFunc(slices.Clone(on), j.isWanted)...)
	}
	wanted := ring.Place(present, hosts, int(s.Replication))
	hostOf := make(map[uint64]ring.Host)
	for _, h := range hosts {
		hostOf[h.Node] = h
	}
	p.jobs = nil
	for _, g := range s.Groups {
		j := earlier[g.Group]
		if j == nil {
			j = ctl.newReplicaJob(g.Group)
		}
		var want []ring.Host
		for _, n := range wanted[g.Group] {
			want = append(want, hostOf[n])
		}
		j.restart(want)
		j.urgency = urgencyOf(g, want, hostOf)
		p.jobs = append(p.jobs, j)
	}
	slices.SortStableFunc(p.jobs, func(a, b *replicaJob) int { return cmp.Compare(b.urgency, a.urgency) })
}

// urgency orders the jobs when they compete for snapshots.
type urgency int

const (
	onlyBalances   urgency = iota // the group's replicas move only to make the nodes' numbers even
	hasBegun                      // it has a replica too many
	restoresCopies                // it has too few replicas on nodes that are up and stay
)

func urgencyOf(g *shardpb.Group, want []ring.Host, hostOf map[uint64]ring.Host) urgency {
	healthy := count(g.Replicas, func(n uint64) bool {
		h, isHost := hostOf[n]
		return isHost && h.State == ring.HostUp
	})
	switch {
	case healthy < len(want):
		return restoresCopies
	case len(g.Replicas) > len(want):
		return hasBegun
	}
	return onlyBalances
}

// forgetPlan makes the next change look at all groups again.
func (p *replicaPlan) forgetPlan() {
	if p.goal == (replicaGoal{}) {
		return
	}
	p.goal, p.hasActed = replicaGoal{}, false
	p.systemJob.restart(nil)
	for _, j := range p.jobs {
		j.restart(nil)
		j.setSnapshot(snapshotRoute{})
	}
}

// areNodesJoining reports whether several nodes are joining, and more may follow.
func (ctl *clusterController) areNodesJoining() bool {
	p, s := &ctl.replicaPlan, ctl.system.State
	if p.lastNode != s.LastNode {
		p.lastNode, p.lastJoinAt = s.LastNode, ctl.now
	}
	return count(s.Changes, isPendingJoin) > 1 && !ctl.isDue(p.lastJoinAt+ctl.scaled(joinPause))
}

func isPendingJoin(c *shardpb.Change) bool {
	return c.Kind == shardpb.ChangeKind_CHANGE_ADD_NODE && !IsFinished(c)
}

// startJobs begins the next step of data groups, as far as the limits allow.
func (ctl *clusterController) startJobs(c *shardpb.Change) {
	p := &ctl.replicaPlan
	areJoining := ctl.areNodesJoining()
	free, freeForSilent := maxGroupRequests, maxSilentRequests
	for _, j := range p.jobs {
		if j.isPending() {
			free--
		}
		if j.isPending() && j.isSilent {
			freeForSilent--
		}
	}
	var silent []*replicaJob
	for _, j := range p.jobs {
		switch {
		case free <= 0:
			return
		case j.isFinished(c) || !j.isReady():
		case areJoining && j.urgency == onlyBalances && j.snapshot == (snapshotRoute{}):
		case j.isSilent:
			silent = append(silent, j)
		case j.claimAwaitedSnapshot():
			free--
			j.beginStep()
		}
	}
	slices.SortStableFunc(silent, func(a, b *replicaJob) int { return cmp.Compare(a.retryAt, b.retryAt) })
	for _, j := range silent[:max(0, min(len(silent), free, freeForSilent))] {
		j.beginStep()
	}
}

// concludeJobs ends the change if all jobs have finished, or reports what the remaining ones wait for.
func (w *worker) concludeJobs(c *shardpb.Change) {
	p := &w.replicaPlan
	all := p.allJobs()
	isAtWork := func(j *replicaJob) bool { return !j.isSettled && j.waitingDetail == "" }
	if slices.ContainsFunc(all, isAtWork) {
		return
	}
	waiting := find(all, func(j *replicaJob) bool { return !j.isFinished(c) })
	switch {
	case waiting != nil:
		w.reportWaiting(c, waiting.waitingDetail)
	case slices.ContainsFunc(all, (*replicaJob).isPending):
	case p.hasActed:
		p.hasActed = false
		for _, j := range all {
			j.isSettled = false
		}
		w.retryLater()
	default:
		w.concludeNodeChange(c)
	}
}
