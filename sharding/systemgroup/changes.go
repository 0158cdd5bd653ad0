package systemgroup

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Commands of the system group for changes, groups and moves. Each command checks when it
// is applied whether it is still valid, because the leader that proposed it may have lost
// its leadership, and the next one may propose it again. Records are never changed in
// place, because other goroutines read them.

// MaxFinishedChanges is the number of finished changes that are kept.
const MaxFinishedChanges = 100

func (s *StateMachine) applyCommand(index uint64, cmd *shardpb.SystemCommand) *shardpb.SystemApplied {
	switch op := cmd.Op.(type) {
	case *shardpb.SystemCommand_Bootstrap:
		return s.bootstrap(op.Bootstrap)
	case *shardpb.SystemCommand_RegisterNode:
		return s.registerNode(op.RegisterNode.GetNode())
	case *shardpb.SystemCommand_QueueChange:
		return s.queueChange(index, op.QueueChange.GetChange(), cmd.AtUnixMs)
	case *shardpb.SystemCommand_SetChangeState:
		return s.setChangeState(op.SetChangeState, cmd.AtUnixMs)
	case *shardpb.SystemCommand_CancelChange:
		return s.cancelChange(op.CancelChange.GetChange(), cmd.AtUnixMs)
	case *shardpb.SystemCommand_AddGroups:
		return s.addGroups(op.AddGroups)
	case *shardpb.SystemCommand_DropGroup:
		return s.dropGroup(op.DropGroup.GetGroup())
	case *shardpb.SystemCommand_OpenMove:
		return s.openMove(index, op.OpenMove.GetMove())
	case *shardpb.SystemCommand_EndMove:
		return s.endMove(op.EndMove)
	case *shardpb.SystemCommand_AddNode:
		return s.admitNode(index, op.AddNode, cmd.AtUnixMs)
	case *shardpb.SystemCommand_PlaceReplica:
		return s.recordPlacement(op.PlaceReplica)
	case *shardpb.SystemCommand_RetireNode:
		return s.retireNode(op.RetireNode)
	case *shardpb.SystemCommand_ChangeAccess:
		return s.changeAccess(index, op.ChangeAccess, cmd.AtUnixMs)
	case *shardpb.SystemCommand_RotateLeaseKey:
		return s.rotateLeaseKey(index, op.RotateLeaseKey)
	case *shardpb.SystemCommand_ForgetLeaseKey:
		return s.forgetLeaseKey(op.ForgetLeaseKey)
	case *shardpb.SystemCommand_ShortenGrantPause:
		return s.shortenGrantPause(op.ShortenGrantPause)
	case *shardpb.SystemCommand_RaiseLongestTtl:
		return s.raiseLongestTTL(op.RaiseLongestTtl, s.State.Format)
	case *shardpb.SystemCommand_PinLeader:
		return s.pinLeader(index, op.PinLeader)
	case *shardpb.SystemCommand_CheckpointCountdowns:
		return s.checkpointCountdowns(op.CheckpointCountdowns)
	case *shardpb.SystemCommand_SetLeaderSpread:
		return s.setLeaderSpread(op.SetLeaderSpread)
	}
	return refusedResult("", "unknown operation")
}

// maxPendingChanges is the maximum number of unfinished changes.
const maxPendingChanges = 100

func refusedResult(why api.RefusalCode, format string, args ...any) *shardpb.SystemApplied {
	return &shardpb.SystemApplied{RefusalCode: string(why), Refused: fmt.Sprintf(format, args...)}
}

// queueChange queues a change. A repeated request, recognized by its nonce, returns the
// existing change.
func (s *StateMachine) queueChange(index uint64, c *shardpb.Change, at int64) *shardpb.SystemApplied {
	if o := find(s.State.Changes, func(o *shardpb.Change) bool { return string(o.Nonce) == string(c.GetNonce()) }); o != nil {
		if string(o.Body) != string(c.GetBody()) && !s.isRetryWithAnotherHash(o, c) {
			return refusedResult(routing.RefusalKeyMismatch, "the key was used for another change")
		}
		return &shardpb.SystemApplied{Change: o.Id}
	}
	if waiting := len(s.State.Changes) - count(s.State.Changes, IsFinished); waiting >= maxPendingChanges {
		return refusedResult(routing.RefusalQuotaExceeded, "%d changes are under way or queued", waiting)
	}
	if problem := s.changeRefusal(c); problem != nil {
		return problem
	}
	made := &shardpb.Change{Id: index, Kind: c.Kind, Add: c.Add, Group: c.Group, Name: c.Name, Force: c.Force, Number: c.Number, AskedAt: at, Nonce: c.Nonce, Body: c.Body}
	if n := s.findNodeByName(c.Name); n != nil {
		made.Node = n.Id
	}
	if made.Kind == shardpb.ChangeKind_CHANGE_RESET_GROUP {
		made.Lost, made.ClosedMs, made.Founders, made.FirstCounter = c.Lost, c.ClosedMs, c.Founders, c.FirstCounter
		made.FollowsTtlBound = c.FollowsTtlBound
		made.StartedAt, made.FinishedAt = at, at
		s.resetGroup(index, made)
	}
	s.State.Changes = append(slices.Clone(s.State.Changes), made)
	s.forgetChanges()
	return &shardpb.SystemApplied{Change: index}
}

// changeRefusal returns the reason why a change is refused, or nil.
func (s *StateMachine) changeRefusal(c *shardpb.Change) *shardpb.SystemApplied {
	if refusal := s.closedGroupRefusal(); refusal != nil && (c.Kind == shardpb.ChangeKind_CHANGE_ADD_GROUPS || c.Kind == shardpb.ChangeKind_CHANGE_REMOVE_GROUP) {
		return refusal
	}
	switch c.Kind {
	case shardpb.ChangeKind_CHANGE_RESET_GROUP:
		return s.resetRefusal(c)
	case shardpb.ChangeKind_CHANGE_ADD_GROUPS:
		if n := len(s.State.Groups) + int(c.Add); c.Add < 1 || n > api.MaxGroups {
			return refusedResult(api.ChangeConflict, "%d groups and %d more: a cluster has at most %d", len(s.State.Groups), c.Add, api.MaxGroups)
		}
	case shardpb.ChangeKind_CHANGE_SET_REPLICAS:
	case shardpb.ChangeKind_CHANGE_REMOVE_GROUP:
		switch {
		case s.findGroup(c.Group) == nil:
			return refusedResult(routing.RefusalNotFound, "there is no data group %d", c.Group)
		case len(s.State.Groups) == 1:
			return refusedResult(api.LastGroup, "group %d is the last one, and its namespaces have nowhere to go", c.Group)
		}
		for _, o := range s.State.Changes {
			if o != c && !IsFinished(o) && o.Kind == c.Kind && o.Group == c.Group && o.Id != c.Id {
				return refusedResult(api.ChangeConflict, "change c%d removes group %d already", o.Id, c.Group)
			}
		}
	default:
		return s.nodeChangeRefusal(c)
	}
	return nil
}

// edited replaces a record by a copy, which the caller may change. Other goroutines read the records.
func edited[T interface {
	comparable
	proto.Message
}](records *[]T, record T) T {
	*records = slices.Clone(*records)
	i := slices.Index(*records, record)
	(*records)[i] = proto.CloneOf(record)
	return (*records)[i]
}

// find returns the first record that matches, or nil.
func find[T any](records []*T, matches func(*T) bool) *T {
	if i := slices.IndexFunc(records, matches); i >= 0 {
		return records[i]
	}
	return nil
}

// count returns the number of items that match.
func count[T any](items []T, matches func(T) bool) (n int) {
	for _, item := range items {
		if matches(item) {
			n++
		}
	}
	return n
}

func (s *StateMachine) findGroup(id uint64) *shardpb.Group {
	return find(s.State.Groups, func(g *shardpb.Group) bool { return g.Group == id })
}

func (s *StateMachine) findChange(id uint64) *shardpb.Change {
	return find(s.State.Changes, func(c *shardpb.Change) bool { return c.Id == id })
}

// currentChange returns the running change, or else the next one in the queue, or nil. Changes of
// groups wait while no namespaces can move, and the others do not wait for them.
func (s *StateMachine) currentChange() *shardpb.Change {
	isClosed := s.closedGroupRefusal() != nil
	return find(s.State.Changes, func(c *shardpb.Change) bool { return !IsFinished(c) && (ChangesReplicas(c) || !isClosed) })
}

// runningReplicaChange returns the change of replicas that has started, or nil. It need not be the current change.
func (s *StateMachine) runningReplicaChange() *shardpb.Change {
	return find(s.State.Changes, func(c *shardpb.Change) bool {
		return c.State == shardpb.ChangeState_CHANGE_RUNNING && ChangesReplicas(c)
	})
}

// IsFinished tells whether a change has ended, in whatever way.
func IsFinished(c *shardpb.Change) bool {
	return c.State != shardpb.ChangeState_CHANGE_QUEUED && c.State != shardpb.ChangeState_CHANGE_RUNNING
}

func (s *StateMachine) setChangeState(a *shardpb.SetChangeState, at int64) *shardpb.SystemApplied {
	c := s.findChange(a.GetChange())
	switch {
	case c == nil || IsFinished(c):
		return refusedResult("", "change c%d is over", a.GetChange())
	case a.State == shardpb.ChangeState_CHANGE_DONE && c.Cancelled && !s.followsOldRule(oldLateCancels):
		return refusedResult("", "change c%d was cancelled before it was done", a.Change)
	}
	c = edited(&s.State.Changes, c)
	if c.State == shardpb.ChangeState_CHANGE_QUEUED && a.State == shardpb.ChangeState_CHANGE_RUNNING {
		c.StartedAt, c.Total = at, a.Total
		s.setNodeFlags(c, true)
	}
	if c.State, c.Detail = a.State, a.Detail; IsFinished(c) {
		c.FinishedAt = at
		s.noteEndOfChange(c)
	}
	s.forgetChanges()
	return &shardpb.SystemApplied{Change: c.Id}
}

// cancelChange ends a queued change, and marks a running one to be undone.
func (s *StateMachine) cancelChange(id uint64, at int64) *shardpb.SystemApplied {
	c := s.findChange(id)
	switch {
	case c == nil:
		return refusedResult(routing.RefusalNotFound, "there is no change %d", id)
	case !s.isCancellable(c):
		return refusedResult(api.NotCancellable, "change c%d cannot be undone any more", id)
	case IsFinished(c):
		return refusedResult(api.NotCancellable, "change c%d is over", id)
	}
	if c = edited(&s.State.Changes, c); c.State == shardpb.ChangeState_CHANGE_RUNNING {
		s.setNodeFlags(c, false)
	} else {
		c.State, c.FinishedAt, c.Detail = shardpb.ChangeState_CHANGE_CANCELLED, at, "before it began"
		s.noteEndOfChange(c)
	}
	c.Cancelled = true
	isRemoval := c.Kind == shardpb.ChangeKind_CHANGE_REMOVE_NODE
	if n := s.findNode(c.Node); n != nil && isRemoval && !s.followsOldRule(oldUnmarkedCancels) {
		edited(&s.State.Nodes, n).RemovalCancelled = true
	}
	return &shardpb.SystemApplied{Change: id}
}

// forgetChanges deletes the oldest finished changes beyond MaxFinishedChanges.
func (s *StateMachine) forgetChanges() {
	n := count(s.State.Changes, IsFinished)
	s.State.Changes = slices.DeleteFunc(slices.Clone(s.State.Changes), func(c *shardpb.Change) bool {
		if n <= MaxFinishedChanges || !IsFinished(c) {
			return false
		}
		n--
		return true
	})
}

// addGroups creates the groups of a change, once.
func (s *StateMachine) addGroups(a *shardpb.AddGroups) *shardpb.SystemApplied {
	c := s.currentChange()
	if c == nil || c.Id != a.GetChange() || c.Cancelled || len(c.Groups) > 0 || len(a.Groups) != int(c.Add) {
		return refusedResult("", "change c%d cannot add groups in its present state", a.GetChange())
	}
	c, s.State.Groups = edited(&s.State.Changes, c), slices.Clone(s.State.Groups)
	for _, g := range a.Groups {
		s.State.LastGroup++
		c.Groups = append(c.Groups, s.State.LastGroup)
		s.State.Groups = append(s.State.Groups, &shardpb.Group{Group: s.State.LastGroup, Weight: g.Weight, Founders: g.Founders, Replicas: g.Founders})
	}
	return &shardpb.SystemApplied{Change: c.Id}
}

// dropGroup deletes a group that has no part of the ring and no move.
func (s *StateMachine) dropGroup(id uint64) *shardpb.SystemApplied {
	used := slices.Contains(s.ring.Groups(), consensus.GroupID(id)) ||
		slices.ContainsFunc(s.State.Moves, func(m *shardpb.Move) bool { return m.From == id || m.To == id })
	if used || s.findGroup(id) == nil {
		return refusedResult("", "group %d still has ranges or moves, or does not exist", id)
	}
	if c := s.currentChange(); (c == nil || !removesGroup(c, id)) && !s.followsOldRule(oldLateCancels) {
		return refusedResult("", "the removal of group %d was cancelled", id)
	}
	s.State.Groups = slices.DeleteFunc(slices.Clone(s.State.Groups), func(g *shardpb.Group) bool { return g.Group == id })
	s.State.Epoch++
	return &shardpb.SystemApplied{}
}

// blocksMove reports whether a move keeps another one, between two groups, from being opened. A group takes part in
// one move at a time, so it sees the moves in the order of their numbers (R1, R23).
func (s *StateMachine) blocksMove(m *shardpb.Move, from, to uint64) bool {
	sharesGroup := m.From == from || m.From == to || m.To == from || m.To == to
	return sharesGroup || s.followsOldRule(oldSerialChanges)
}

// openMove opens a move (R1).
func (s *StateMachine) openMove(index uint64, m *shardpb.Move) *shardpb.SystemApplied {
	c := s.currentChange()
	isBlocked := slices.ContainsFunc(s.State.Moves, func(o *shardpb.Move) bool { return s.blocksMove(o, m.From, m.To) })
	if c == nil || c.Id != m.GetChange() || isBlocked || s.findGroup(m.From) == nil || s.findGroup(m.To) == nil {
		return refusedResult("", "another move is open, or the change or a group of the move does not exist")
	}
	if s.waitingPause() != nil {
		return refusedResult("", "leases with a part in a lost group may still live, and must not move")
	}
	if !s.ring.OwnsRanges(m.Ranges, consensus.GroupID(m.From)) {
		return refusedResult("", "group %d does not own all ranges of the move", m.From)
	}
	s.State.Moves = append(slices.Clone(s.State.Moves), &shardpb.Move{
		Number: index, From: m.From, To: m.To, Ranges: m.Ranges, Change: m.Change, Namespaces: m.Namespaces,
		CopiesAhead: m.CopiesAhead,
	})
	return &shardpb.SystemApplied{}
}

// endMove commits or cancels an open move, or deletes a move that has ended in both groups.
func (s *StateMachine) endMove(e *shardpb.EndMove) *shardpb.SystemApplied {
	i := slices.IndexFunc(s.State.Moves, func(m *shardpb.Move) bool { return m.Number == e.GetNumber() })
	if i < 0 {
		return refusedResult("", "move %d has ended", e.GetNumber())
	}
	m := s.State.Moves[i]
	switch open := m.State == shardpb.MoveState_MOVE_OPEN; {
	case e.Closed == open || !e.Closed && e.State == shardpb.MoveState_MOVE_OPEN:
		return refusedResult("", "move %d is %s", m.Number, m.State)
	case e.Closed:
		s.State.Moves = slices.Delete(slices.Clone(s.State.Moves), i, i+1)
		return &shardpb.SystemApplied{}
	}
	m = edited(&s.State.Moves, m)
	m.State, m.ChunkCount, m.Checksum = e.State, e.ChunkCount, e.Checksum
	if m.State == shardpb.MoveState_MOVE_COMMITTED {
		s.replaceRing(s.ring.WithRanges(m.Ranges, consensus.GroupID(m.To)))
		s.State.Epoch++
		if c := s.findChange(m.Change); c != nil {
			c = edited(&s.State.Changes, c)
			c.Done += m.Namespaces
			c.Total = max(c.Total, c.Done)
		}
	}
	return &shardpb.SystemApplied{}
}
