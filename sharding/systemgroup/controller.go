package systemgroup

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The cluster controller carries out the changes that operators request, in their order. It runs at the leader of
// the system group, and finds each step by comparing the log with the goal of the change. A step may be repeated, so
// a new leader continues where the old one stopped.
//
// The steps of different groups run concurrently, each group or move with a worker of its own. A change of the
// replicas can also run beside a change of the groups (see runnableChanges).

// stalledAfter is the time without progress after which a change of the groups lets changes of replicas pass.
const stalledAfter = 10 * time.Second

// clusterController belongs to the system group's goroutine.
type clusterController struct {
	system       *StateMachine
	now          time.Duration
	wakeAt       time.Duration     // the earliest end of a pause in this turn; 0: none
	openRequests map[uint64]func() // their cancel functions, by number
	lastRequest  uint64
	stopped      bool
	proposals    []consensus.Proposal

	// groupChanger and replicaChanger start and end the two kinds of changes.
	groupChanger, replicaChanger, inspector, lostLeasesEnder, pinEnder, spreader worker

	groupProgress      groupProgress
	rangePlan          rangePlan
	replicaPlan        replicaPlan
	lostLeasesProgress lostLeasesProgress
	retireDeadline     time.Duration // when a retired node leaves the system group at the latest

	liveness  *liveness
	repairAt  time.Duration // when to look next whether a node needs a repair
	inspectAt time.Duration // when the groups are inspected next
	balancer  leaderBalancer
	loadWatch loadWatch
	pinEndsAt map[uint64]time.Duration // by the number of the pin
	// vacancies has the open VacateQuery for each member.
	vacancies map[uint64]*routing.Promise
}

// groupProgress tells since when a change of the groups has left the ring at one epoch.
type groupProgress struct {
	changeID, epoch uint64
	since           time.Duration
}

func newClusterController(s *StateMachine, now time.Duration) *clusterController {
	ctl := &clusterController{
		system: s, openRequests: make(map[uint64]func()),
		liveness: newLiveness(now, s.requests.Self, s.requests.ScaleTimeout), inspectAt: now + inspectionPause,
		balancer: leaderBalancer{calmSince: now}, pinEndsAt: make(map[uint64]time.Duration),
		vacancies: make(map[uint64]*routing.Promise), loadWatch: loadWatch{policy: spreadPolicy{quietSince: now}},
	}
	for _, w := range []*worker{
		&ctl.groupChanger, &ctl.replicaChanger, &ctl.inspector, &ctl.lostLeasesEnder, &ctl.pinEnder, &ctl.spreader,
	} {
		w.clusterController = ctl
	}
	ctl.replicaPlan.systemJob = ctl.newReplicaJob(uint64(routing.SystemGroup))
	ctl.replicaPlan.snapshotsOfNode = make(map[uint64]int)
	return ctl
}

// stop ends the controller with its leadership. Later answers are ignored.
func (ctl *clusterController) stop() {
	ctl.stopped = true
	for _, number := range slices.Sorted(maps.Keys(ctl.openRequests)) {
		ctl.openRequests[number]()
	}
	for _, member := range slices.Sorted(maps.Keys(ctl.vacancies)) {
		ctl.vacancies[member].Settle(nil, routing.ErrLeaderChanged)
	}
}

// isDue reports whether a time has come, and schedules a wakeup if it has not.
func (ctl *clusterController) isDue(at time.Duration) bool {
	if ctl.now < at {
		ctl.wakeAt = consensus.EarlierTime(ctl.wakeAt, at)
	}
	return ctl.now >= at
}

// collectProposals begins the next step of each worker that is ready.
func (ctl *clusterController) collectProposals(now time.Duration) (proposals []consensus.Proposal, wake time.Duration) {
	ctl.now, ctl.wakeAt = now, 0
	if now >= ctl.liveness.observeAt {
		members := ctl.liveness.withAbsentNodes(ctl.systemProgress(), ctl.system.State.System.GetReplicas())
		ctl.liveness.observe(now, ctl.system.State.Index, members)
		ctl.spreader.watchLoads()
	}
	ctl.advanceMoves()
	if ctl.lostLeasesEnder.isReady() {
		ctl.lostLeasesEnder.endLostLeases()
	}
	ctl.pinEnder.endExpiredPins()
	if ctl.liveness.isKnown {
		ctl.advanceChanges()
	}
	proposals, ctl.proposals = ctl.proposals, nil
	return proposals, consensus.EarlierTime(ctl.wakeAt, ctl.liveness.observeAt)
}

func (ctl *clusterController) advanceChanges() {
	ofGroups, ofReplicas := ctl.runnableChanges()
	if ofGroups != nil && ctl.groupChanger.isReady() {
		ctl.groupChanger.advanceGroupChange(ofGroups)
	}
	switch w := &ctl.replicaChanger; {
	case ofReplicas == nil:
		ctl.replicaPlan.forgetPlan()
		if w.isReady() && ctl.now >= ctl.repairAt && ctl.liveness.isDecided(ctl.now) {
			ctl.repairAt = ctl.now + livenessInterval // placements take too long for each turn
			w.queueRepair()
		}
	case ofReplicas.State == shardpb.ChangeState_CHANGE_RUNNING:
		w.scheduleReplicas(ofReplicas)
	case w.isReady():
		w.startChange(ofReplicas)
	}
	if !ctl.isCalm() {
		ctl.balancer = leaderBalancer{calmSince: ctl.now}
	} else if ctl.inspector.isReady() && ctl.isInspectionDue() {
		ctl.inspector.inspectGroups()
	}
}

// isCalm reports whether no change is under way or being queued, and no node is coming or going.
func (ctl *clusterController) isCalm() bool {
	return ctl.system.currentChange() == nil && ctl.replicaChanger.pending == 0 && ctl.liveness.isDecided(ctl.now)
}

// runnableChanges returns the change of the groups and the change of the replicas to work on, or nil.
//
// Changes run in their order, with two exceptions. A repair does not wait for a change of the groups, which can take
// long. And no change of the replicas waits for one that has stalled, since a group without a quorum would then keep
// all others from getting their replicas back.
func (ctl *clusterController) runnableChanges() (ofGroups, ofReplicas *shardpb.Change) {
	s := ctl.system.State
	first, running := ctl.system.currentChange(), ctl.system.runningReplicaChange()
	if first == nil || ChangesReplicas(first) {
		return nil, cmp.Or(running, first)
	}
	if p := &ctl.groupProgress; p.changeID != first.Id || p.epoch != s.Epoch {
		*p = groupProgress{changeID: first.Id, epoch: s.Epoch, since: ctl.now}
	}
	hasStalled := ctl.now >= ctl.groupProgress.since+ctl.scaled(stalledAfter)
	return first, cmp.Or(running, find(s.Changes, func(c *shardpb.Change) bool {
		return !IsFinished(c) && ChangesReplicas(c) && (hasStalled || c.Kind == shardpb.ChangeKind_CHANGE_REPAIR)
	}))
}

// ChangesReplicas tells whether a change moves replicas, and not namespaces.
func ChangesReplicas(c *shardpb.Change) bool {
	return c.Node != 0 || c.Kind == shardpb.ChangeKind_CHANGE_SET_REPLICAS
}

// startChange starts a change, or ends it if it has become impossible since it was
// requested.
func (w *worker) startChange(c *shardpb.Change) {
	if r := w.system.changeRefusal(c); r != nil {
		w.proposeChangeState(&shardpb.SetChangeState{
			Change: c.Id, State: shardpb.ChangeState_CHANGE_FAILED, Detail: r.Refused,
		})
		return
	}
	if ChangesReplicas(c) {
		w.proposeChangeState(&shardpb.SetChangeState{
			Change: c.Id, State: shardpb.ChangeState_CHANGE_RUNNING, Total: w.countReplicaSteps(c),
		})
		return
	}
	w.queryGroups(countQueries(w.system.ring.MovesTo(targetRing(w.system.State, c), math.MaxInt)),
		func(counts []*shardpb.Count) {
			start := &shardpb.SetChangeState{Change: c.Id, State: shardpb.ChangeState_CHANGE_RUNNING}
			for _, n := range counts {
				start.Total += n.GetNamespaces() // the total catches up with a group that did not respond
			}
			w.proposeChangeState(start)
		})
}

// countQueries returns a query for each group that gives up namespaces in shifts.
func countQueries(shifts []ring.Move) (queries []groupQuery) {
	ranges := make(map[consensus.GroupID][]*leasepb.HashRange)
	for _, s := range shifts {
		ranges[s.From] = append(ranges[s.From], s.Ranges...)
	}
	for _, from := range slices.Sorted(maps.Keys(ranges)) {
		slices.SortFunc(ranges[from], func(a, b *leasepb.HashRange) int { return cmp.Compare(a.First, b.First) })
		queries = append(queries, groupQuery{from, &shardpb.CountQuery{Ranges: ranges[from]}})
	}
	return queries
}

func (w *worker) proposeChangeState(a *shardpb.SetChangeState) {
	w.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_SetChangeState{SetChangeState: a}})
}

// targetRing returns the ring after a change, with the groups that are yet to be created.
func targetRing(s *shardpb.SystemState, c *shardpb.Change) *ring.Ring {
	var weights []ring.GroupWeight
	for _, g := range s.Groups {
		if !removesGroup(c, g.Group) {
			weights = append(weights, ring.GroupWeight{Group: consensus.GroupID(g.Group), Weight: g.Weight})
		}
	}
	if c.Kind == shardpb.ChangeKind_CHANGE_ADD_GROUPS && len(c.Groups) == 0 && !c.Cancelled {
		for i := range c.Add {
			weights = append(weights, ring.GroupWeight{Group: consensus.GroupID(s.LastGroup + 1 + uint64(i)), Weight: 1})
		}
	}
	return ring.New(weights)
}

func (w *worker) proposeGroups(c *shardpb.Change) {
	add := &shardpb.AddGroups{Change: c.Id}
	s := w.system.State
	present := currentPlacement(s)
	for i := range c.Add {
		present[s.LastGroup+1+uint64(i)] = nil
	}
	hosts := dataHosts(s, w.liveness.hostState(w.now, math.MaxInt64))
	up := count(hosts, func(h ring.Host) bool { return h.State == ring.HostUp })
	// With only two replicas, a group has one voter, and ends with its node. So nodes that are down take
	// part if that gives the group three replicas. Most of them answer, or this node would not lead.
	for i := range hosts {
		if up < ring.VoterCount(min(len(hosts), int(s.Replication), 3)) && hosts[i].State == ring.HostDown {
			hosts[i].State = ring.HostUp
			up++
		}
	}
	wanted := ring.Place(present, hosts, int(s.Replication))
	for i := range c.Add {
		on := wanted[s.LastGroup+1+uint64(i)]
		if len(on) == 0 { // no node is up and stays
			w.retryLater()
			return
		}
		add.Groups = append(add.Groups, &shardpb.Group{Weight: 1, Founders: on[:ring.VoterCount(len(on))]})
	}
	w.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_AddGroups{AddGroups: add}})
}

// advanceGroupChange takes the next step of a change of the groups: it starts the change, creates groups, opens
// moves, removes an empty group, or ends the change.
func (w *worker) advanceGroupChange(c *shardpb.Change) {
	switch {
	case c.State == shardpb.ChangeState_CHANGE_QUEUED:
		w.startChange(c)
		return
	case c.Kind == shardpb.ChangeKind_CHANGE_ADD_GROUPS && len(c.Groups) == 0 && !c.Cancelled:
		w.proposeGroups(c)
		return
	case w.system.waitingPause() != nil || !w.moveRanges(c):
		return
	}
	for _, g := range w.system.State.Groups {
		if removesGroup(c, g.Group) {
			drop := &shardpb.DropGroup{Group: g.Group}
			w.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_DropGroup{DropGroup: drop}})
			return
		}
	}
	w.endChange(c, "")
}

// endChange ends a change as done, with a detail for operators, or as cancelled.
func (w *worker) endChange(c *shardpb.Change, detail string) {
	end := &shardpb.SetChangeState{Change: c.Id, State: shardpb.ChangeState_CHANGE_DONE, Detail: detail}
	if c.Cancelled {
		end.State = shardpb.ChangeState_CHANGE_CANCELLED
	}
	w.proposeChangeState(end)
}

// removesGroup tells whether a change removes a group. A cancelled one removes those that
// it has added.
func removesGroup(c *shardpb.Change, group uint64) bool {
	if c.Kind == shardpb.ChangeKind_CHANGE_REMOVE_GROUP {
		return !c.Cancelled && c.Group == group
	}
	return c.Cancelled && slices.Contains(c.Groups, group)
}
