package systemgroup

import (
	"time"

	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// A move from group A to group B (R1) is
//
//	OpenMove   system log   gives the move its number
//	Checkpoint A            A logs the remaining time of the timers in the ranges (R25)
//	Freeze     A            A no longer serves the ranges
//	Import     B            in chunks, into a staging area
//	EndMove    system log   committed; it cannot be cancelled any more
//	Activate   B            B serves the ranges
//	Purge      A            A deletes them
//	EndMove    system log   closed
//
// If A has many keys or lanes, CopyRecords entries bring them to B before the Freeze, and the last changes after it
// (R37).
//
// If there is no progress before the commit, EndMove cancels the move, A thaws the
// ranges, and B discards its copy.

const (
	// freezeTimeout is how long an open move may take for a step before it is cancelled.
	// freezeTimeoutPerRecord is added for each record, or a large move would always be
	// cancelled. Each cancelled move of a change doubles freezeTimeout, up to maxFreezeTimeout, or no
	// move would complete on a slow network.
	freezeTimeout          = time.Second
	maxFreezeTimeout       = 4 * time.Second
	freezeTimeoutPerRecord = 20 * time.Microsecond
)

// rangeMover carries out one move between two groups.
type rangeMover struct {
	worker
	from, to uint64
	records  uint64 // 0 if an earlier controller has opened the move
	progress moveProgress
}

// moveProgress is the progress of a move, as far as this leadership knows it.
type moveProgress struct {
	moveNumber uint64
	// lastStepAt is the time of the last successful step, or of the first attempt; 0: no attempt yet.
	lastStepAt time.Duration
	// stepTimeout is the maximum time between two successful steps before the commit.
	stepTimeout    time.Duration
	isCheckpointed bool
	sourceFrozen   bool
	nextChunkSeq   uint64                 // of the next chunk to transfer
	fetchedChunk   *shardpb.ExportedChunk // that chunk, if it is fetched
	allStaged      bool                   // all chunks are in the target's staging area
	targetActive   bool                   // the target group has activated the ranges
	stream         streamProgress
}

// streamProgress is the progress of the keys and lanes that a move copies ahead.
type streamProgress struct {
	nextIndex              uint64
	fetched                *shardpb.ExportedChunk
	isCaughtUp, isComplete bool
	// isLost is set if another leader of the source group, or another controller, has begun the stream.
	isLost bool
}

// advanceMove starts the next step of a move.
func (r *rangeMover) advanceMove(m *shardpb.Move) {
	progress := &r.progress
	if progress.moveNumber != m.Number {
		timeout := r.scaled(backoff(freezeTimeout, maxFreezeTimeout, r.rangePlan.cancelledMoves))
		*progress = moveProgress{
			moveNumber: m.Number, stepTimeout: timeout + time.Duration(r.records)*freezeTimeoutPerRecord,
		}
	}
	from, to := consensus.GroupID(m.From), consensus.GroupID(m.To)
	which := &leasepb.Move{Number: m.Number, Ranges: m.Ranges}
	// The system group stands for a group that was lost during the move.
	progress.targetActive = progress.targetActive || to == routing.SystemGroup
	switch m.State {
	case shardpb.MoveState_MOVE_OPEN:
		r.transferRanges(m, which)
	case shardpb.MoveState_MOVE_COMMITTED:
		if !progress.targetActive {
			activate := &leasepb.Activate{Move: which, ChunkCount: m.ChunkCount, Checksum: m.Checksum}
			r.applyMoveStep(to, &leasepb.Command{Op: &leasepb.Command_Activate{Activate: activate}},
				func() { progress.targetActive = true })
			return
		}
		r.applyMoveStep(from, &leasepb.Command{Op: &leasepb.Command_Purge{Purge: &leasepb.Purge{Move: which}}}, r.closeMove)
	case shardpb.MoveState_MOVE_CANCELLED:
		// The target group discards its copy itself (shardLeader.discardStagedRanges): it may be
		// dead, and nothing else must wait for it.
		r.applyMoveStep(from, &leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: which}}}, r.closeMove)
	}
}

// transferRanges does the steps up to the commit: it freezes the ranges in the source
// group, copies their content to the target group in chunks, and commits the move. It
// cancels the move if there is no progress for stepTimeout.
func (r *rangeMover) transferRanges(m *shardpb.Move, which *leasepb.Move) {
	progress := &r.progress
	if progress.lastStepAt != 0 && r.now >= progress.lastStepAt+progress.stepTimeout {
		r.rangePlan.cancelledMoves++
		r.proposeEndMove(&shardpb.EndMove{Number: m.Number, State: shardpb.MoveState_MOVE_CANCELLED})
		return
	}
	if progress.lastStepAt == 0 {
		progress.lastStepAt = max(r.now, 1)
	}
	from, to := consensus.GroupID(m.From), consensus.GroupID(m.To)
	switch {
	case progress.stream.isLost:
		r.proposeEndMove(&shardpb.EndMove{Number: m.Number, State: shardpb.MoveState_MOVE_CANCELLED})
	case m.CopiesAhead && !progress.stream.isComplete && (!progress.stream.isCaughtUp || progress.sourceFrozen):
		r.copyRecords(m)
	case !progress.isCheckpointed && from != routing.SystemGroup:
		r.checkpointTimers(m)
	case !progress.sourceFrozen:
		freeze := &leasepb.Freeze{Move: which, CopiesAhead: m.CopiesAhead}
		r.applyMoveStep(from, &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: freeze}},
			func() { progress.sourceFrozen = true })
	case progress.allStaged:
		r.proposeEndMove(&shardpb.EndMove{
			Number: m.Number, State: shardpb.MoveState_MOVE_COMMITTED,
			ChunkCount: progress.fetchedChunk.ChunkCount, Checksum: progress.fetchedChunk.Checksum,
		})
	case progress.fetchedChunk == nil:
		query := &routing.Message{Query: &shardpb.ExportedChunkQuery{Move: m.Number, ChunkIndex: progress.nextChunkSeq}}
		askOrRetry(&r.worker, from, query, r.remainingStepTime(), func(p *shardpb.ExportedChunk) {
			if p.ChunkCount == 0 {
				r.retryLater()
				return
			}
			progress.fetchedChunk, progress.lastStepAt = p, r.now
		})
	default:
		r.importChunk(to, which)
	}
}

// checkpointTimers lets the target group continue the timers of the ranges, such as that of a minimum hold, from their
// remaining time. It comes last before the Freeze, because the time between the two is added to each timer.
func (r *rangeMover) checkpointTimers(m *shardpb.Move) {
	query := &routing.Message{Query: &shardpb.CheckpointQuery{Ranges: m.Ranges}}
	askOrRetry(&r.worker, consensus.GroupID(m.From), query, r.remainingStepTime(), func(*shardpb.SystemApplied) {
		r.progress.isCheckpointed, r.progress.lastStepAt = true, r.now
	})
}

// copyRecords fetches the next chunk of keys and lanes, or passes it on.
func (r *rangeMover) copyRecords(m *shardpb.Move) {
	st := &r.progress.stream
	if st.fetched == nil {
		query := &shardpb.ExportedChunkQuery{Move: m.Number, ChunkIndex: st.nextIndex, RecordsOf: m.Ranges}
		message := &routing.Message{Query: query}
		askOrRetry(&r.worker, consensus.GroupID(m.From), message, r.remainingStepTime(), func(p *shardpb.ExportedChunk) {
			st.fetched, st.isLost, r.progress.lastStepAt = p, p.Records == nil, r.now
		})
		return
	}
	records := st.fetched.Records
	cmd := &leasepb.Command{Format: st.fetched.Format, Op: &leasepb.Command_CopyRecords{CopyRecords: records}}
	r.applyMoveStep(consensus.GroupID(m.To), cmd, func() {
		*st = streamProgress{nextIndex: st.nextIndex + 1, isCaughtUp: records.IsCaughtUp, isComplete: records.IsLast}
	})
}

func (r *rangeMover) importChunk(to consensus.GroupID, which *leasepb.Move) {
	progress := &r.progress
	last := progress.nextChunkSeq+1 == progress.fetchedChunk.ChunkCount
	cmd := &leasepb.Import{Move: which, ChunkIndex: progress.nextChunkSeq, Chunk: progress.fetchedChunk.Chunk}
	if last {
		cmd.ChunkCount, cmd.Checksum = progress.fetchedChunk.ChunkCount, progress.fetchedChunk.Checksum
	}
	r.applyMoveStep(to, &leasepb.Command{
		Format: progress.fetchedChunk.Format, Op: &leasepb.Command_Import{Import: cmd},
	}, func() {
		if last {
			progress.allStaged = true
			return
		}
		progress.nextChunkSeq, progress.fetchedChunk = progress.nextChunkSeq+1, nil
	})
}

func (r *rangeMover) remainingStepTime() time.Duration {
	return max(r.scaled(maxRetryPause), r.progress.lastStepAt+r.progress.stepTimeout-r.now)
}

// applyMoveStep lets a group apply a command of the move, and calls done on success. The system
// group has nothing to do: it stands for a lost group, and for the missing source of a restored range.
func (r *rangeMover) applyMoveStep(group consensus.GroupID, cmd *leasepb.Command, done func()) {
	if group == routing.SystemGroup {
		done()
		return
	}
	cmd.AtUnixMs = r.system.requests.WallClock().UnixMilli()
	within := max(r.stepTimeout(), r.progress.stepTimeout)
	if cmd.GetFreeze() != nil || cmd.GetImport() != nil || cmd.GetCopyRecords() != nil {
		within = r.remainingStepTime()
	}
	askOrRetry(&r.worker, group, &routing.Message{Command: cmd}, within, func(*leasepb.Result) {
		r.progress.lastStepAt, r.failures = r.now, 0
		done()
	})
}

func (r *rangeMover) proposeEndMove(e *shardpb.EndMove) {
	r.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_EndMove{EndMove: e}})
}

// closeMove deletes the move from the system group's state when both groups have finished.
func (r *rangeMover) closeMove() {
	r.proposeEndMove(&shardpb.EndMove{Number: r.progress.moveNumber, Closed: true})
}
