package systemgroup

import (
	"cmp"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// The cluster controller carries out the changes that operators request, one at a time.
// It runs at the leader of the system group, and finds each step by comparing the log
// with the goal of the change. A step may be repeated, so a new leader continues where
// the old one stopped.
//
// A change of the groups is a list of moves, in an order that follows from the rings
// before and after the change. A move from group A to group B (R1) is
//
//	OpenMove   system log   gives the move its number
//	Freeze     A            A no longer serves the ranges
//	Import     B            in chunks, into a staging area
//	EndMove    system log   committed; it cannot be cancelled any more
//	Activate   B            B serves the ranges
//	Purge      A            A deletes them
//	EndMove    system log   closed
//
// If there is no progress before the commit, EndMove cancels the move, A thaws the
// ranges, and B discards its copy.

const (
	// maxRangesPerMove and maxRecordsPerMove limit a move, because its two groups serve
	// no requests while they export and import the records, some microseconds for each. A
	// single namespace may have more.
	maxRangesPerMove  = 64
	maxRecordsPerMove = 2000
	// freezeTimeout is how long an open move may take for a step before it is cancelled.
	// freezeTimeoutPerRecord is added for each record, or a large move would always be
	// cancelled.
	freezeTimeout          = time.Second
	freezeTimeoutPerRecord = 20 * time.Microsecond
	// controllerStepTimeout limits the time in which a group must carry out a step.
	controllerStepTimeout = 3 * time.Second
	controllerRetryPause  = 200 * time.Millisecond
)

// clusterController belongs to the system group's goroutine. It has one step in progress
// at most.
type clusterController struct {
	system        *StateMachine
	now           time.Duration
	stepPending   bool          // a proposal or a request has no answer yet
	retryAt       time.Duration // when to continue after a failure; 0: at once
	cancelRequest func()        // cancels the open request; may be nil
	stopped       bool
	proposals     []consensus.Proposal

	moveProgress       moveProgress
	moveRecords        uint64 // records of the move that was opened last
	schedulerProgress  schedulerProgress
	lostLeasesProgress lostLeasesProgress
	retireDeadline     time.Duration // when a retired node leaves the system group at the latest

	liveness  *liveness
	repairAt  time.Duration // when to look next whether a node needs a repair
	inspectAt time.Duration // when the groups are inspected next
	balanceAt time.Duration // when the cluster will have been calm for long enough to balance leaders
}

func newClusterController(s *StateMachine, now time.Duration) *clusterController {
	return &clusterController{system: s, liveness: newLiveness(now, s.requests.Self), inspectAt: now + inspectionPause, balanceAt: now + s.config.BalanceAfter}
}

// stop ends the controller with its leadership. Later answers are ignored.
func (o *clusterController) stop() {
	o.stopped = true
	if o.cancelRequest != nil {
		o.cancelRequest()
	}
}

// collectProposals begins the next step if none is in progress.
func (o *clusterController) collectProposals(now time.Duration) (proposals []consensus.Proposal, wake time.Duration) {
	o.now = now
	if now >= o.liveness.observeAt {
		var members []consensus.PeerProgress
		if g := o.system.requests.LocalReplica(routing.SystemGroup); g != nil { // nil: the node is stopping
			members = g.Progress()
		}
		o.liveness.observe(now, o.system.State.Index, members)
	}
	if !o.stepPending && now >= o.retryAt {
		o.retryAt = 0
		o.beginNextStep()
	}
	proposals, o.proposals = o.proposals, nil
	if o.stepPending {
		return proposals, o.liveness.observeAt
	}
	return proposals, consensus.EarlierTime(o.retryAt, o.liveness.observeAt)
}

func (o *clusterController) beginNextStep() {
	s := o.system.State
	c := o.system.currentChange()
	isCalm := c == nil && o.liveness.isDecided(o.now)
	if !isCalm {
		o.balanceAt = o.now + o.system.config.BalanceAfter
	}
	switch {
	case len(s.Moves) > 0:
		o.advanceMove(s.Moves[0])
	case o.endLostLeases():
	case c == nil && (!isCalm || o.now < o.repairAt):
	case c == nil:
		o.repairAt = o.now + livenessInterval // placements take too long for each turn
		if !o.queueRepair() && o.now >= o.inspectAt {
			o.inspectGroups()
		}
	case !o.liveness.isKnown:
		o.retryAt = o.liveness.observeAt
	case c.State == shardpb.ChangeState_CHANGE_QUEUED:
		o.startChange(c)
	case ChangesReplicas(c):
		o.scheduleReplicas(c)
	case c.Kind == shardpb.ChangeKind_CHANGE_ADD_GROUPS && len(c.Groups) == 0 && !c.Cancelled:
		o.proposeGroups(c)
	default:
		o.advanceGroupChange(c)
	}
}

// ChangesReplicas tells whether a change moves replicas, and not namespaces.
func ChangesReplicas(c *shardpb.Change) bool {
	return c.Node != 0 || c.Kind == shardpb.ChangeKind_CHANGE_SET_REPLICAS
}

// startChange starts a change, or ends it if it has become impossible since it was
// requested.
func (o *clusterController) startChange(c *shardpb.Change) {
	if r := o.system.changeRefusal(c); r != nil {
		o.proposeChangeState(&shardpb.SetChangeState{Change: c.Id, State: shardpb.ChangeState_CHANGE_FAILED, Detail: r.Refused})
		return
	}
	if ChangesReplicas(c) {
		o.proposeChangeState(&shardpb.SetChangeState{Change: c.Id, State: shardpb.ChangeState_CHANGE_RUNNING, Total: o.countReplicaSteps(c)})
		return
	}
	shifts := o.system.ring.MovesTo(targetRing(o.system.State, c), math.MaxInt)
	o.countNamespaces(shifts, 0, func(total uint64) {
		o.proposeChangeState(&shardpb.SetChangeState{Change: c.Id, State: shardpb.ChangeState_CHANGE_RUNNING, Total: total})
	})
}

// countNamespaces counts the namespaces in shifts, one group after the other.
func (o *clusterController) countNamespaces(shifts []ring.Move, sum uint64, then func(uint64)) {
	if len(shifts) == 0 {
		then(sum)
		return
	}
	askOrRetry(o, shifts[0].From, &routing.Message{Query: &shardpb.CountQuery{Ranges: shifts[0].Ranges}}, routing.LeaderTimeout, func(n *shardpb.Count) {
		o.countNamespaces(shifts[1:], sum+n.Namespaces, then)
	})
}

func (o *clusterController) proposeChangeState(a *shardpb.SetChangeState) {
	o.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_SetChangeState{SetChangeState: a}})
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

func (o *clusterController) proposeGroups(c *shardpb.Change) {
	add := &shardpb.AddGroups{Change: c.Id}
	s := o.system.State
	present := currentPlacement(s)
	for i := range c.Add {
		present[s.LastGroup+1+uint64(i)] = nil
	}
	hosts := dataHosts(s, o.liveness.hostState(o.now, math.MaxInt64))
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
			o.retryLater()
			return
		}
		add.Groups = append(add.Groups, &shardpb.Group{Weight: 1, Founders: on[:ring.VoterCount(len(on))]})
	}
	o.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_AddGroups{AddGroups: add}})
}

// advanceGroupChange opens the next move of a change, removes an empty group, or ends the
// change.
func (o *clusterController) advanceGroupChange(c *shardpb.Change) {
	if o.system.waitingPause() != nil {
		o.retryLater()
		return
	}
	if shifts := o.system.ring.MovesTo(targetRing(o.system.State, c), maxRangesPerMove); len(shifts) > 0 {
		o.openRangeMove(c, shifts[0])
		return
	}
	for _, g := range o.system.State.Groups {
		if removesGroup(c, g.Group) {
			o.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_DropGroup{DropGroup: &shardpb.DropGroup{Group: g.Group}}})
			return
		}
	}
	o.endChange(c, "")
}

// endChange ends a change as done, with a detail for operators, or as cancelled.
func (o *clusterController) endChange(c *shardpb.Change, detail string) {
	end := &shardpb.SetChangeState{Change: c.Id, State: shardpb.ChangeState_CHANGE_DONE, Detail: detail}
	if c.Cancelled {
		end.State = shardpb.ChangeState_CHANGE_CANCELLED
	}
	o.proposeChangeState(end)
}

// openRangeMove opens a move, but only if the receiving group answers: otherwise the
// ranges would be frozen in vain.
func (o *clusterController) openRangeMove(c *shardpb.Change, s ring.Move) {
	askOrRetry(o, s.To, &routing.Message{Query: &shardpb.ExportedChunkQuery{}}, routing.LeaderTimeout, func(*shardpb.ExportedChunk) {
		askOrRetry(o, s.From, &routing.Message{Query: &shardpb.CountQuery{Ranges: s.Ranges, MaxRecords: maxRecordsPerMove}}, routing.LeaderTimeout, func(n *shardpb.Count) {
			if len(n.Ranges) == 0 {
				o.retryLater()
				return
			}
			o.moveRecords = n.Records
			o.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_OpenMove{OpenMove: &shardpb.OpenMove{Move: &shardpb.Move{
				Change: c.Id, From: uint64(s.From), To: uint64(s.To), Ranges: n.Ranges, Namespaces: n.Namespaces,
			}}}})
		})
	})
}

// removesGroup tells whether a change removes a group. A cancelled one removes those that
// it has added.
func removesGroup(c *shardpb.Change, group uint64) bool {
	if c.Kind == shardpb.ChangeKind_CHANGE_REMOVE_GROUP {
		return !c.Cancelled && c.Group == group
	}
	return c.Cancelled && slices.Contains(c.Groups, group)
}

// proposeCommand proposes a command to the system group. The next step reads its effect
// from the state.
func (o *clusterController) proposeCommand(cmd *shardpb.SystemCommand) {
	cmd.AtUnixMs = o.system.requests.WallClock().UnixMilli()
	o.stepPending = true
	o.proposals = append(o.proposals, consensus.Proposal{Data: shardpb.MustMarshal(cmd), RequiredTerm: o.system.term, Done: func(applied any, err error) {
		o.stepPending = false
		if a, ok := applied.(*shardpb.SystemApplied); err != nil || !ok || a.Refused != "" {
			o.retryLater()
		}
	}})
}

// askGroupLeader sends a request to the leader of a group. It calls heard on the system
// group's goroutine, unless this leadership ends before. A result that refuses a command is an error.
func askGroupLeader[T proto.Message](o *clusterController, group consensus.GroupID, m *routing.Message, within time.Duration, heard func(answer T, err error)) {
	requests := o.system.requests
	o.stepPending = true
	e := requests.NewLeaderRequest(group, m)
	e.WaitForLeader(requests.Now() + within)
	o.cancelRequest = requests.Send(routing.SystemGroup, e, within, func(now time.Duration, err error) {
		if o.stopped {
			return
		}
		o.now, o.stepPending, o.cancelRequest = now, false, nil
		answer, err := routing.MessageAnswer[T](m, err)
		result, _ := proto.Message(answer).(*leasepb.Result)
		heard(answer, cmp.Or(err, lease.ResultError(result)))
	})
}

// askOrRetry is askGroupLeader for a step that the controller repeats after any error.
func askOrRetry[T proto.Message](o *clusterController, group consensus.GroupID, m *routing.Message, within time.Duration, then func(answer T)) {
	askGroupLeader(o, group, m, within, func(answer T, err error) {
		if err != nil {
			o.retryLater()
			return
		}
		then(answer)
	})
}

func (o *clusterController) retryLater() { o.retryAt = o.now + controllerRetryPause }
