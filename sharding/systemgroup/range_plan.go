package systemgroup

import (
	"slices"
	"time"

	"lockd/consensus"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A change of the groups is a list of shifts, which follows from the rings before and after the change. Each shift
// takes one or more moves (range_mover.go). This file decides which moves are opened.

const (
	// maxRangesPerMove and maxRecordsPerMove limit a move, because its two groups serve
	// no requests while they export and import the records, some microseconds for each. A
	// single namespace may have more.
	maxRangesPerMove  = 64
	maxRecordsPerMove = 2000
	// maxOpenMoves limits the moves at a time. All their chunks pass through the controller's node.
	maxOpenMoves = 16
)

const (
	// MovedRecordsPerSecond is the rate of a large move on a local network: 40,000 locks, each with its own lease.
	MovedRecordsPerSecond = 80_000
	// MaxMovedRecords limits the locks and leases that are frozen at a time, unless a change is forced.
	//
	// No lease of a frozen namespace is renewed, and a holder with a TTL of 10 s must lose nothing. It renews after a
	// third of its TTL, and lockd run stops its command a quarter before the end. That leaves 4 s, of which a move may
	// take half. The other half is for retries and slower machines.
	MaxMovedRecords = 2 * MovedRecordsPerSecond
	// MovedBytesPerSecond and MaxMovedBytes are the same for the size that those records have without metadata.
	MovedBytesPerSecond = 32 << 20
	MaxMovedBytes       = 2 * MovedBytesPerSecond
)

// rangeGoal is all that the ring after a change depends on.
type rangeGoal struct {
	changeID    uint64
	isCancelled bool
	lastGroup   uint64
}

// rangePlan is the state of the change of groups that is under way.
type rangePlan struct {
	goal           rangeGoal
	shifts         []ring.Move   // a shift stays until the ring shows that all of it has moved
	movers         []*rangeMover // of the moves in the log, and of those that are being opened
	silentGroups   map[consensus.GroupID]silentGroup
	cancelledMoves int
}

// silentGroup is a group that did not respond before a move. It is left alone for a while, because each attempt
// keeps the other group from its moves.
type silentGroup struct {
	failures int
	retryAt  time.Duration
}

// advanceMoves begins the next step of each move in the log.
func (ctl *clusterController) advanceMoves() {
	p, moves := &ctl.rangePlan, ctl.system.State.Moves
	p.movers = slices.DeleteFunc(p.movers, func(r *rangeMover) bool {
		return !slices.ContainsFunc(moves, r.carries) && r.isReady() // a refused move keeps its groups for a pause
	})
	for i, m := range moves {
		// A restored cluster can begin with several moves of one group.
		if slices.ContainsFunc(moves[:i], func(e *shardpb.Move) bool {
			return ctl.system.blocksMove(e, m.From, m.To)
		}) {
			continue
		}
		r := find(p.movers, func(r *rangeMover) bool { return r.carries(m) })
		if r == nil {
			r = ctl.addMover(m.From, m.To)
		}
		if r.isReady() {
			r.advanceMove(m)
		}
	}
}

func (ctl *clusterController) addMover(from, to uint64) *rangeMover {
	r := &rangeMover{clusterController: ctl, from: from, to: to}
	ctl.rangePlan.movers = append(ctl.rangePlan.movers, r)
	return r
}

// carries reports whether m is the mover's move. Until its first step, a mover knows only the two groups.
func (r *rangeMover) carries(m *shardpb.Move) bool {
	if r.progress.moveNumber != 0 {
		return r.progress.moveNumber == m.Number
	}
	return r.from == m.From && r.to == m.To
}

// moveRanges opens moves between groups that have none. It returns true when the ring is that of the change's goal,
// and all moves are closed.
func (ctl *clusterController) moveRanges(c *shardpb.Change) (isDone bool) {
	p, s := &ctl.rangePlan, ctl.system.State
	goal := rangeGoal{c.Id, c.Cancelled, s.LastGroup}
	if p.goal != goal {
		*p = rangePlan{movers: p.movers, silentGroups: make(map[consensus.GroupID]silentGroup)}
	}
	if p.goal == goal {
		ctl.openMoves(c)
	}
	// The ring is compared again at the end, because a move of an earlier goal may have been committed meanwhile.
	if p.goal != goal || len(p.shifts)+len(p.movers) == 0 {
		p.goal, p.shifts = goal, ctl.system.ring.MovesTo(targetRing(s, c), maxRangesPerMove)
		ctl.openMoves(c)
	}
	return len(p.shifts)+len(p.movers)+len(s.Moves) == 0
}

// openMoves starts a mover for each shift whose groups are free, up to the limit, and drops the finished shifts.
func (ctl *clusterController) openMoves(c *shardpb.Change) {
	p := &ctl.rangePlan
	if len(p.movers) >= maxOpenMoves {
		return
	}
	isBusy := make(map[consensus.GroupID]bool)
	for _, r := range p.movers {
		isBusy[consensus.GroupID(r.from)], isBusy[consensus.GroupID(r.to)] = true, true
	}
	for id, g := range p.silentGroups {
		isBusy[id] = isBusy[id] || !ctl.isDue(g.retryAt)
	}
	p.shifts = slices.DeleteFunc(p.shifts, func(s ring.Move) (isFinished bool) {
		if len(p.movers) >= maxOpenMoves || isBusy[s.From] || isBusy[s.To] {
			return false
		}
		if s.Ranges = ctl.system.ring.OwnedParts(s.Ranges, s.From); len(s.Ranges) == 0 {
			return true
		}
		isBusy[s.From], isBusy[s.To] = true, true
		ctl.addMover(uint64(s.From), uint64(s.To)).open(c, s)
		return false
	})
}

// open opens a move, but only if the receiving group responds: otherwise the ranges would be frozen in vain.
func (r *rangeMover) open(c *shardpb.Change, s ring.Move) {
	within := r.stepTimeout()
	probe := &routing.Message{Query: &shardpb.ExportedChunkQuery{}}
	size := &routing.Message{Query: &shardpb.CountQuery{Ranges: s.Ranges, MaxRecords: maxRecordsPerMove}}
	askGroupLeader(&r.worker, s.To, probe, within, func(_ *shardpb.ExportedChunk, err error) {
		if err != nil {
			r.avoidGroup(s.To)
			return
		}
		askGroupLeader(&r.worker, s.From, size, within, func(n *shardpb.Count, err error) {
			if err != nil || len(n.Ranges) == 0 {
				r.avoidGroup(s.From)
				return
			}
			delete(r.rangePlan.silentGroups, s.From)
			delete(r.rangePlan.silentGroups, s.To)
			records := n.Records + n.RecordedHolds
			if r.rangePlan.isTooBusyFor(records) {
				r.retryLater()
				return
			}
			r.records = records
			m := &shardpb.Move{Change: c.Id, From: r.from, To: r.to, Ranges: n.Ranges, Namespaces: n.Namespaces}
			m.CopiesAhead = n.CopiesAhead
			r.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_OpenMove{OpenMove: &shardpb.OpenMove{Move: m}}})
		})
	})
}

// isTooBusyFor reports whether the move of a large namespace must wait for others to end. Moves share the nodes and the
// controller's connections, so several that are each short enough would together pause renewals for too long.
func (p *rangePlan) isTooBusyFor(records uint64) bool {
	var moving uint64
	for _, r := range p.movers {
		moving += r.records
	}
	return records > maxRecordsPerMove && moving > 0 && moving+records > MaxMovedRecords
}

func (ctl *clusterController) avoidGroup(id consensus.GroupID) {
	g := ctl.rangePlan.silentGroups[id]
	pause := ctl.scaled(backoff(maxRetryPause/2, controllerStepTimeout, g.failures))
	ctl.rangePlan.silentGroups[id] = silentGroup{failures: g.failures + 1, retryAt: ctl.now + pause}
}
