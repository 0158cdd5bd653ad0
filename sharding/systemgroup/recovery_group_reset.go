package systemgroup

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A data group that has lost its majority for good is reset, if the system group still has its
// own (R26):
//
//	QueueChange     system log   a new group gets the namespaces, and is closed
//	EndLostLeases   all others   leases with a part in the lost group end, and their locks stay
//	                             taken for a while
//	Begin           system log   the time for which the new group is closed begins
//	Claim           the group    when that time is over: it serves the namespaces, without
//	                             locks and leases
//
// The first entry does not wait for other changes, because they may wait for the lost group.

// resetRefusal returns the reason why a group cannot be reset, or nil.
func (s *StateMachine) resetRefusal(c *shardpb.Change) *shardpb.SystemApplied {
	if s.findGroup(c.Group) == nil {
		return refusedResult(routing.RefusalNotFound, "there is no data group %d", c.Group)
	}
	for _, name := range c.Lost {
		if s.findNodeByName(name) == nil {
			return refusedResult(routing.RefusalNotFound, "there is no node %q", name)
		}
	}
	if len(c.Founders) == 0 || slices.ContainsFunc(c.Founders, func(id uint64) bool { return s.findNode(id) == nil }) {
		return refusedResult(api.TooFewNodes, "no node is up that could have the new group")
	}
	return nil
}

// closedGroupRefusal returns the reason why no namespaces can move now, or nil.
func (s *StateMachine) closedGroupRefusal() *shardpb.SystemApplied {
	for _, p := range s.State.GrantPauses {
		if p.Group != 0 {
			return refusedResult(api.ChangeConflict, "group %d replaces a lost one, and is closed for up to %v: its namespaces cannot move before", p.Group, time.Duration(p.LeftMs)*time.Millisecond)
		}
	}
	return nil
}

// resetGroup replaces a lost group by a new one.
func (s *StateMachine) resetGroup(index uint64, c *shardpb.Change) {
	lost := s.findGroup(c.Group)
	s.State.LastGroup++
	id := s.State.LastGroup
	ranges := s.ring.GroupRanges(consensus.GroupID(lost.Group))
	s.State.Groups = append(slices.DeleteFunc(slices.Clone(s.State.Groups), func(g *shardpb.Group) bool { return g == lost }), &shardpb.Group{
		Group: id, Weight: max(lost.Weight, 1), Founders: c.Founders, Replicas: c.Founders, Ranges: ranges, FirstCounter: c.FirstCounter,
	})
	if len(ranges) > 0 {
		s.replaceRing(s.ring.WithRanges(ranges, consensus.GroupID(id)))
	}
	s.State.Epoch++
	for _, m := range s.State.Moves {
		if m.From == lost.Group || m.To == lost.Group {
			removeFromMove(edited(&s.State.Moves, m), lost.Group)
		}
	}
	if c.FollowsTtlBound { // it may have grown since the request read it
		c.ClosedMs = max(c.ClosedMs, s.State.LongestTtlMs)
	}
	s.State.GrantPauses = append(slices.Clone(s.State.GrantPauses), &shardpb.GrantPause{
		Number: index, LeftMs: c.ClosedMs, Ranges: ranges, Group: id, Waits: true, FollowsTtlBound: c.FollowsTtlBound,
	})
	c.Groups, c.State = []uint64{id}, shardpb.ChangeState_CHANGE_DONE
	c.Detail = fmt.Sprintf("its namespaces are in group %d, which is closed for %v; lost: %s", id, time.Duration(c.ClosedMs)*time.Millisecond, strings.Join(c.Lost, ", "))
}

// removeFromMove leaves out a lost group of a move. The other group still has to finish: it keeps
// what it has frozen only if the move was not committed.
func removeFromMove(m *shardpb.Move, lost uint64) {
	if m.State == shardpb.MoveState_MOVE_OPEN {
		m.State = shardpb.MoveState_MOVE_CANCELLED
	}
	if m.From == lost {
		m.From = uint64(routing.SystemGroup)
	} else {
		m.To = uint64(routing.SystemGroup)
	}
}

// waitingPause returns the pause whose time has not begun, because leases with a part in a lost
// group may still live, or nil. A move could hide such leases.
func (s *StateMachine) waitingPause() *shardpb.GrantPause {
	return find(s.State.GrantPauses, func(p *shardpb.GrantPause) bool { return p.Waits })
}

// extendWaitingPauses follows a rise of the bound for TTLs. Until a pause begins, a lease with a lock in the lost group
// can still get a longer TTL from its home, and its holder then relies on that lock for as long (S1).
func (s *StateMachine) extendWaitingPauses() {
	for _, p := range s.State.GrantPauses {
		if p.Waits && p.FollowsTtlBound && p.LeftMs < s.State.LongestTtlMs {
			edited(&s.State.GrantPauses, p).LeftMs = s.State.LongestTtlMs
		}
	}
}

// lostLeasesRetryPause is the pause before a group is asked again to end lost leases.
const lostLeasesRetryPause = time.Second

// lostLeasesProgress has the groups that have ended the leases with a part in a lost group. A new
// leader asks all groups again, which does no harm.
type lostLeasesProgress struct {
	pauseNumber uint64
	endedGroups []uint64
	retryAt     time.Duration
}

// endLostLeases asks the next group to end its lost leases. When all have done so, the time of the
// pause begins.
//
// It first waits until all moves are closed, and openMove refuses new ones. A lease in a frozen or staged range is in
// neither group's records: it would be missed, and be renewed later without the lock that it has lost (S1).
func (w *worker) endLostLeases() {
	p, progress := w.system.waitingPause(), &w.lostLeasesProgress
	if p == nil || len(w.system.State.Moves) > 0 || !w.isDue(progress.retryAt) {
		return
	}
	if progress.pauseNumber != p.Number {
		*progress = lostLeasesProgress{pauseNumber: p.Number}
	}
	next := find(w.system.State.Groups, func(g *shardpb.Group) bool {
		return g.Group != p.Group && !slices.Contains(progress.endedGroups, g.Group)
	})
	if next == nil {
		w.proposeCommand(newPauseCommand(&shardpb.ShortenGrantPause{Number: p.Number, LeftMs: p.LeftMs, Begins: true}))
		return
	}
	cmd := &leasepb.Command{AtUnixMs: w.system.requests.WallClock().UnixMilli(), Op: &leasepb.Command_EndLostLeases{
		EndLostLeases: &leasepb.EndLostLeases{Ranges: p.Ranges, LockDelayMs: p.LeftMs},
	}}
	m := &routing.Message{Command: cmd}
	askGroupLeader(w, consensus.GroupID(next.Group), m, w.stepTimeout(), func(_ *leasepb.Result, err error) {
		if err != nil {
			progress.retryAt = w.now + lostLeasesRetryPause
			return
		}
		progress.endedGroups = append(progress.endedGroups, next.Group)
	})
}
