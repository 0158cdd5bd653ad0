package sim

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// moveOfCommand returns the move to which a command belongs, nil if to none.
func moveOfCommand(cmd *leasepb.Command) *leasepb.Move {
	return cmp.Or(cmd.GetFreeze().GetMove(), cmd.GetImport().GetMove(), cmd.GetActivate().GetMove(), cmd.GetPurge().GetMove(), cmd.GetThaw().GetMove(), cmd.GetDiscard().GetMove())
}

// followedMove is the progress of a move, as the logs show it.
type followedMove struct {
	move        *shardpb.Move
	frozenState *lease.State // nil before the freeze and after the purge or the thaw
	frozenKeys  map[lease.TimerID]bool
	isActivated bool
}

func (c *followedMove) sourceGroup() consensus.GroupID { return consensus.GroupID(c.move.From) }

func (c *followedMove) targetGroup() consensus.GroupID { return consensus.GroupID(c.move.To) }

// applySystemEntry records an entry of the system group, which n is the first node to
// apply.
func (w *referenceModel) applySystemEntry(n *simulatedNode, r *groupRecord, e consensus.Entry, result any) {
	cmd := &shardpb.SystemCommand{}
	if err := proto.Unmarshal(e.Data, cmd); err != nil {
		w.sim.reportViolation("system group: entry %d: %v", e.Index, err)
		return
	}
	applied, ok := result.(*shardpb.SystemApplied)
	if !ok || applied.Refused != "" {
		return
	}
	before := w.topology
	w.topology = n.clusterCore.LearnedTopology()
	s := w.sim
	step := protocolStep{}
	switch op := cmd.Op.(type) {
	case *shardpb.SystemCommand_OpenMove:
		step = protocolStep{name: "open move", move: e.Index}
		s.eventCounts["moves opened"]++
		if len(w.topology.ActiveMoves) > 1 {
			s.eventCounts["moves opened beside others"]++
		}
	case *shardpb.SystemCommand_EndMove:
		number := op.EndMove.Number
		c := w.followedMoves[number]
		step.move = number
		switch {
		case op.EndMove.Closed:
			step.name = "close move"
			if c.move.State == shardpb.MoveState_MOVE_COMMITTED && (!c.isActivated || c.frozenState != nil) {
				s.reportViolation("R1: move %d is closed before it was activated and purged", number)
			}
			if c.move.State == shardpb.MoveState_MOVE_CANCELLED && c.frozenState != nil {
				s.reportViolation("R1: move %d is closed before its range was thawed", number)
			}
		case op.EndMove.State == shardpb.MoveState_MOVE_COMMITTED:
			step.name = "commit move"
			s.eventCounts["moves committed"]++
		default:
			step.name = "cancel move"
			s.eventCounts["moves cancelled"]++
		}
	case *shardpb.SystemCommand_AddGroups:
		s.eventCounts["groups added"] += len(op.AddGroups.Groups)
	case *shardpb.SystemCommand_DropGroup:
		s.eventCounts["groups removed"]++
		if last := w.groupRecords[consensus.GroupID(op.DropGroup.Group)]; last != nil {
			w.checkRemovedGroup(last)
		}
	case *shardpb.SystemCommand_SetChangeState:
		if w.openChanges[op.SetChangeState.Change] = true; op.SetChangeState.State != shardpb.ChangeState_CHANGE_RUNNING {
			delete(w.openChanges, op.SetChangeState.Change)
		}
		s.eventCounts["changes: "+op.SetChangeState.State.String()]++
	case *shardpb.SystemCommand_QueueChange:
		s.eventCounts[queuedChanges]++
		if c := op.QueueChange.Change; c.Kind == shardpb.ChangeKind_CHANGE_RESET_GROUP && applied.Change == e.Index {
			w.noteReset(consensus.GroupID(c.Group))
		} else if _, known := w.openChanges[applied.Change]; !known && applied.Change == e.Index {
			w.openChanges[applied.Change] = false
		}
	case *shardpb.SystemCommand_CancelChange:
		if id := op.CancelChange.Change; w.openChanges[id] {
			s.eventCounts["running changes cancelled"]++
		} else {
			delete(w.openChanges, id)
			s.eventCounts["queued changes cancelled"]++
		}
	case *shardpb.SystemCommand_AddNode:
		step = protocolStep{name: "join", node: consensus.NodeID(applied.Node)}
		if applied.Change == e.Index {
			w.openChanges[applied.Change] = false
			s.eventCounts["nodes that joined"]++
			if w.newestNodeID = max(w.newestNodeID, consensus.NodeID(s.cfg.NodeCount)); step.node <= w.newestNodeID {
				s.reportViolation("R21: raft id %d is assigned a second time", step.node)
			}
			w.newestNodeID = step.node
		}
	case *shardpb.SystemCommand_PlaceReplica:
		step = protocolStep{name: "place", group: consensus.GroupID(op.PlaceReplica.Group), node: consensus.NodeID(op.PlaceReplica.Node)}
		if op.PlaceReplica.Removed {
			step.name = "forget"
		}
	case *shardpb.SystemCommand_RetireNode:
		if step = (protocolStep{name: "retire", node: consensus.NodeID(op.RetireNode.Node)}); op.RetireNode.Forget {
			step = protocolStep{}
			s.eventCounts["nodes removed"]++
		} else if voters := n.hostedGroups[routing.SystemGroup].replica.Status().Voters; slices.Contains(voters, step.node) {
			s.reportViolation("R21: node %d is removed while it is a voter of the system group", step.node)
		}
	}
	w.followMachines(before, e, cmd)
	r.stepsByIndex[e.Index] = step
	for _, m := range w.topology.ActiveMoves {
		if m.Number == step.move {
			recordOf(w.followedMoves, m.Number).move = m
		}
	}
	if before != nil && w.topology.RingEpoch < before.RingEpoch {
		s.reportViolation("the epoch goes back from %d to %d", before.RingEpoch, w.topology.RingEpoch)
	}
}

// checkRemovedGroup reports state that is left in a group when it is removed. The staged copy of a
// cancelled move may go with its group, and so may keys and lanes, which the moves have copied.
func (w *referenceModel) checkRemovedGroup(r *groupRecord) {
	if len(r.fullState.ActiveRanges()) > 0 {
		w.sim.reportViolation("group %d is removed while it owns hashes", r.id)
	}
	st := r.fullState.Stats()
	st.IdempotencyKeys, st.KeyBytes = 0, 0 // see checkMovedKeys
	if st.OpenMoves, st.Lanes, st.LaneBytes = 0, 0, 0; st != (lease.Stats{}) {
		w.sim.reportViolation("group %d is removed while it still stores %+v", r.id, st)
	}
	for m := range r.fullState.OpenMoves {
		if m.IsFrozen {
			w.sim.reportViolation("group %d is removed during move %+v", r.id, m)
		}
	}
}

// stateOwningHash returns the state that has the namespaces of a hash: that of the group
// that owns the hash, or the frozen range during a move. It returns nil before a group
// owns the hash.
func (w *referenceModel) stateOwningHash(hash uint64) *lease.State {
	if state := w.activeStateOf(hash); state != nil {
		return state
	}
	for _, c := range w.followedMoves {
		if c.frozenState != nil && !c.isActivated && c.frozenState.OwnsHash(hash) {
			return c.frozenState
		}
	}
	return nil
}

// activeStateOf returns the state of the group that owns a hash, nil if none does.
func (w *referenceModel) activeStateOf(hash uint64) *lease.State {
	if r := w.groupOwning(hash); r != nil {
		return r.fullState
	}
	return nil
}

// groupOwning returns the group that owns a hash, nil if none does.
func (w *referenceModel) groupOwning(hash uint64) *groupRecord {
	for _, r := range w.groupRecords {
		if r.fullState.OwnsHash(hash) {
			return r
		}
	}
	return nil
}

func hasLiveLease(s *lease.State, id lease.ID) bool {
	_, ok := s.Lease(id)
	return ok
}

// checkMoveStep checks a step of a move that was just applied (R1). frozen tells whether the
// group had a frozen range of that move before the step.
func (w *referenceModel) checkMoveStep(r *groupRecord, frozen bool, cmd *leasepb.Command, o *lease.Outcome) {
	s := w.sim
	m := moveOfCommand(cmd)
	if m == nil {
		if cmd.GetClaimInitialRanges() != nil {
			w.checkHashOwnership()
		}
		return
	}
	if code := o.Result.Code; code == leasepb.Code_MOVE_REFUSED || code == leasepb.Code_MOVE_GAP || code == leasepb.Code_DROPPED { // DROPPED: a Discard of an earlier leader
		s.eventCounts["stale steps refused"]++
		return
	} else if code != leasepb.Code_OK {
		s.reportViolation("group %d answers %s to a step of move %d: %s", r.id, code, m.Number, o.Result.Detail)
		return
	}
	c := w.followedMoves[m.Number]
	if c == nil {
		s.reportViolation("R1: group %d applies a step of move %d, which the system group has never opened", r.id, m.Number)
		return
	}
	w.lastMoveStepAt = s.now
	open := slices.ContainsFunc(w.topology.ActiveMoves, func(o *shardpb.Move) bool { return o.Number == m.Number })
	state := c.move.State
	wrong := func(reason string) {
		s.reportViolation("R1: group %d, step of move %d (%s, from %d to %d, open: %v): %s", r.id, m.Number, state, c.move.From, c.move.To, open, reason)
	}
	thawed := cmd.GetThaw() != nil && o.ActiveRangesChanged
	purged := cmd.GetPurge() != nil && frozen && r.fullState.FrozenRange(m.Number) == nil
	switch {
	case cmd.GetFreeze() != nil && o.ActiveRangesChanged:
		if !open || state == shardpb.MoveState_MOVE_COMMITTED || c.sourceGroup() != r.id {
			wrong("unexpected freeze")
		}
		c.frozenState = w.decodeFrozenRange(r, m.Number)
		w.frozenByEntry = c.frozenState
	case cmd.GetActivate() != nil && o.ActiveRangesChanged:
		if !open || state != shardpb.MoveState_MOVE_COMMITTED || c.targetGroup() != r.id || c.frozenState == nil || c.isActivated {
			wrong("unexpected activation")
			return
		}
		if r.fullState.Counter() < c.frozenState.Counter() {
			wrong("R16: the token counter is behind that of the exported range")
		}
		c.isActivated = true
		w.countHolds("moved: holds", c.frozenState)
		st := c.frozenState.Stats()
		s.eventCounts["moved: namespaces"] += st.Namespaces
		s.eventCounts["moved: leases"] += st.Leases
		s.eventCounts["moved: locks"] += st.Locks
		s.eventCounts["moved: holders"] += st.LockHolders
		s.eventCounts["moved: queue entries"] += st.Waiters
		s.eventCounts["moved: lock-delays"] += st.LockDelays
		s.eventCounts["moved: idempotency keys"] += st.IdempotencyKeys
		s.eventCounts["moved: lanes"] += st.Lanes
		s.eventCounts["moved: transactions"] += st.Transactions
		s.eventCounts["moved: intents"] += st.Intents
	case thawed:
		if !open || state != shardpb.MoveState_MOVE_CANCELLED || c.sourceGroup() != r.id {
			wrong("unexpected thaw")
		}
		s.eventCounts["moves thawed"]++
		if st := c.frozenState; st != nil {
			s.eventCounts["thawed: locks"] += st.Stats().Locks
		}
		c.frozenState = nil
	case purged:
		if !open || state != shardpb.MoveState_MOVE_COMMITTED || c.sourceGroup() != r.id || !c.isActivated {
			wrong("unexpected purge")
		}
		c.frozenState = nil
	}
	if o.ActiveRangesChanged || purged {
		w.checkHashOwnership()
		if err := r.fullState.Check(); err != nil {
			s.reportViolation("group %d: %v", r.id, err)
		}
	}
}

// decodeFrozenRange encodes and decodes a frozen range, as its export to another group
// does.
func (w *referenceModel) decodeFrozenRange(r *groupRecord, number uint64) *lease.State {
	var b bytes.Buffer
	if err := r.fullState.FrozenRange(number).Encode(&b); err != nil {
		panic(err) // a buffer accepts every write
	}
	state, err := lease.DecodeSnapshot(&b)
	if err != nil {
		w.sim.reportViolation("decode the exported range of move %d: %v", number, err)
		return nil
	}
	return state
}

// checkHashOwnership reports a hash that two groups own, or that no group owns and no
// move has frozen. It reads the groups' own states.
func (w *referenceModel) checkHashOwnership() {
	type part struct {
		lease.HashRange
		group consensus.GroupID
	}
	var parts []part
	waiting := false // a new group has not taken its initial ranges yet
	for id, r := range w.groupRecords {
		for _, x := range r.fullState.ActiveRanges() {
			parts = append(parts, part{x, id})
		}
	}
	for _, g := range w.topology.DataGroups {
		r := w.groupRecords[consensus.GroupID(g.Group)]
		waiting = waiting || len(g.Ranges) > 0 && (r == nil || !r.fullState.IsInitialized())
	}
	active := len(parts)
	for _, c := range w.followedMoves {
		if c.frozenState != nil && !c.isActivated {
			for _, x := range c.frozenState.ActiveRanges() {
				parts = append(parts, part{x, 0})
			}
		}
	}
	slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.First, b.First) })
	next := uint64(0) // the first hash after the ranges so far; 0 again after the last hash
	for i, p := range parts {
		if i > 0 && p.First <= parts[i-1].Last {
			w.sim.reportViolation("R1: groups %d and %d both own the hashes from %x on (0: frozen)", parts[i-1].group, p.group, p.First)
			return
		}
		if p.First != next && !waiting {
			w.sim.reportViolation("R1: no group owns the hashes from %x to %x", next, p.First)
			return
		}
		next = p.Last + 1
	}
	if next != 0 && !waiting && active > 0 {
		w.sim.reportViolation("R1: no group owns the hashes from %x on", next)
	}
}

// checkMovedLocks compares the moved locks with the histories of their events: a move changes no holder,
// and the waiting leases keep their order.
func (w *referenceModel) checkMovedLocks(cmd *leasepb.Command) {
	s := w.sim
	for name, l := range w.lockHistories {
		hash := lease.HashNamespace(name.namespace)
		if !lease.InRanges(moveOfCommand(cmd).GetRanges(), hash) {
			continue
		}
		state := w.stateOwningHash(hash)
		if state == nil {
			s.reportViolation("no group owns the namespace of %v", name)
			return
		}
		v := state.Lock(name.namespace, name.lock)
		w.checkSlotsOfHolders(v)
		for _, h := range v.Holders {
			if known, ok := l.holders[lease.IDFromBytes(h.Lease)]; !ok || known.mode != h.Mode || known.owner != h.Owner ||
				!w.grantRecord(grantKey{name, lease.IDFromBytes(h.Lease), h.Token}).wasGranted {
				s.reportViolation("a move makes %s a holder of %v with token %d", lease.IDFromBytes(h.Lease), name, h.Token)
			}
		}
		if len(v.Holders) != len(l.holders) {
			s.reportViolation("after a move %v has %d holders, before it had %d", name, len(v.Holders), len(l.holders))
		}
		queue := slices.Clone(l.queue)
		for x := range state.Intents { // an intent that has a token waits no more
			if x.Token != 0 && (lockName{x.Namespace, x.Lock}) == name {
				queue = slices.DeleteFunc(queue, func(q queueEntry) bool { return q.lease == x.Lease })
			}
		}
		if !slices.EqualFunc(v.Queue, queue, func(a *leasepb.Waiter, b queueEntry) bool { return lease.IDFromBytes(a.Lease) == b.lease }) {
			s.reportViolation("FIFO: after a move the queue of %v is %v, it was %v", name, v.Queue, queue)
		}
	}
}

// checkChangesFinished returns an error until no change is open, all nodes have the same
// topology, and each node has exactly the replicas of that topology.
func (s *Sim) checkChangesFinished() error {
	t := s.reference.topology
	if t == nil {
		return errors.New("the reference model has no topology")
	}
	if len(t.ActiveMoves) > 0 {
		return fmt.Errorf("move %d is %s", t.ActiveMoves[0].Number, t.ActiveMoves[0].State)
	}
	if n := len(s.reference.openChanges); n > 0 {
		return fmt.Errorf("%d changes have not finished", n)
	}
	return s.checkPlacement(t)
}

// checkRangeOwnership compares the ranges of the groups with the ring, and looks for
// replicas of removed groups. It is slow, so it is the last check of a run.
func (s *Sim) checkRangeOwnership() error {
	t := s.reference.topology
	state := hashState(s.nodes[0].hostedGroups[routing.SystemGroup].checkedMachine.Snapshot())
	for _, n := range s.nodes {
		if hashState(n.hostedGroups[routing.SystemGroup].checkedMachine.Snapshot()) != state {
			return fmt.Errorf("nodes %d and %d differ in the state of the system group", s.nodes[0].id, n.id)
		}
		stored, err := n.disk.store.GroupStates()
		if err != nil {
			return err
		}
		ids := n.groupIDs()
		for _, st := range stored {
			ids = append(ids, consensus.GroupID(st.Group))
		}
		for _, id := range ids {
			if id != routing.SystemGroup && !slices.Contains(t.Group(id).GetReplicas(), uint64(n.id)) {
				return fmt.Errorf("node %d still has a replica of group %d, which was removed there", n.id, id)
			}
		}
	}
	for id, r := range s.reference.groupRecords {
		if !slices.EqualFunc(r.fullState.ActiveRanges(), t.Ring.GroupRanges(id), func(a lease.HashRange, b *leasepb.HashRange) bool { return a.First == b.First && a.Last == b.Last }) {
			return fmt.Errorf("group %d owns other hashes than the ring assigns to it", id)
		}
	}
	return nil
}
