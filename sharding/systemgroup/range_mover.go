package systemgroup

import (
	"time"

	"lockd/consensus"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// moveProgress is the progress of a move, as far as this leadership knows it.
type moveProgress struct {
	moveNumber uint64
	// lastStepAt is the time of the last successful step, or of the first attempt; 0: no attempt yet.
	lastStepAt time.Duration
	// stepTimeout is the maximum time between two successful steps before the commit.
	stepTimeout  time.Duration
	sourceFrozen bool
	nextChunkSeq uint64                 // of the next chunk to transfer
	fetchedChunk *shardpb.ExportedChunk // that chunk, if it is fetched
	allStaged    bool                   // all chunks are in the target's staging area
	targetActive bool                   // the target group has activated the ranges
}

// advanceMove starts the next step of a move.
func (o *clusterController) advanceMove(m *shardpb.Move) {
	v := &o.moveProgress
	if v.moveNumber != m.Number {
		*v = moveProgress{moveNumber: m.Number, stepTimeout: freezeTimeout + time.Duration(o.moveRecords)*freezeTimeoutPerRecord}
	}
	from, to := consensus.GroupID(m.From), consensus.GroupID(m.To)
	which := &leasepb.Move{Number: m.Number, Ranges: m.Ranges}
	// The system group stands for a group that was lost during the move.
	v.targetActive = v.targetActive || to == routing.SystemGroup
	switch m.State {
	case shardpb.MoveState_MOVE_OPEN:
		o.transferRanges(m, which)
	case shardpb.MoveState_MOVE_COMMITTED:
		if !v.targetActive {
			o.applyMoveStep(to, &leasepb.Command{Op: &leasepb.Command_Activate{Activate: &leasepb.Activate{Move: which, ChunkCount: m.ChunkCount, Checksum: m.Checksum}}},
				func() { v.targetActive = true })
			return
		}
		o.applyMoveStep(from, &leasepb.Command{Op: &leasepb.Command_Purge{Purge: &leasepb.Purge{Move: which}}}, o.closeMove)
	case shardpb.MoveState_MOVE_CANCELLED:
		// The target group discards its copy itself (shardLeader.discardStagedRanges): it may be
		// dead, and nothing else must wait for it.
		o.applyMoveStep(from, &leasepb.Command{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: which}}}, o.closeMove)
	}
}

// transferRanges does the steps up to the commit: it freezes the ranges in the source
// group, copies their content to the target group in chunks, and commits the move. It
// cancels the move if there is no progress for stepTimeout.
func (o *clusterController) transferRanges(m *shardpb.Move, which *leasepb.Move) {
	v := &o.moveProgress
	if v.lastStepAt != 0 && o.now >= v.lastStepAt+v.stepTimeout {
		o.proposeEndMove(&shardpb.EndMove{Number: m.Number, State: shardpb.MoveState_MOVE_CANCELLED})
		return
	}
	from, to := consensus.GroupID(m.From), consensus.GroupID(m.To)
	switch {
	case !v.sourceFrozen:
		if v.lastStepAt == 0 {
			v.lastStepAt = max(o.now, 1)
		}
		o.applyMoveStep(from, &leasepb.Command{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: which}}}, func() { v.sourceFrozen = true })
	case v.allStaged:
		o.proposeEndMove(&shardpb.EndMove{Number: m.Number, State: shardpb.MoveState_MOVE_COMMITTED, ChunkCount: v.fetchedChunk.ChunkCount, Checksum: v.fetchedChunk.Checksum})
	case v.fetchedChunk == nil:
		askOrRetry(o, from, &routing.Message{Query: &shardpb.ExportedChunkQuery{Move: m.Number, ChunkIndex: v.nextChunkSeq}}, o.remainingStepTime(), func(p *shardpb.ExportedChunk) {
			if p.ChunkCount == 0 {
				o.retryLater()
				return
			}
			v.fetchedChunk, v.lastStepAt = p, o.now
		})
	default:
		o.importChunk(to, which)
	}
}

func (o *clusterController) importChunk(to consensus.GroupID, which *leasepb.Move) {
	v := &o.moveProgress
	last := v.nextChunkSeq+1 == v.fetchedChunk.ChunkCount
	cmd := &leasepb.Import{Move: which, ChunkIndex: v.nextChunkSeq, Chunk: v.fetchedChunk.Chunk}
	if last {
		cmd.ChunkCount, cmd.Checksum = v.fetchedChunk.ChunkCount, v.fetchedChunk.Checksum
	}
	o.applyMoveStep(to, &leasepb.Command{Format: v.fetchedChunk.Format, Op: &leasepb.Command_Import{Import: cmd}}, func() {
		if last {
			v.allStaged = true
			return
		}
		v.nextChunkSeq, v.fetchedChunk = v.nextChunkSeq+1, nil
	})
}

func (o *clusterController) remainingStepTime() time.Duration {
	return max(controllerRetryPause, o.moveProgress.lastStepAt+o.moveProgress.stepTimeout-o.now)
}

// applyMoveStep lets a group apply a command of the move, and calls done on success. The system
// group has nothing to do: it stands for a lost group, and for the missing source of a restored range.
func (o *clusterController) applyMoveStep(group consensus.GroupID, cmd *leasepb.Command, done func()) {
	if group == routing.SystemGroup {
		done()
		return
	}
	cmd.AtUnixMs = o.system.requests.WallClock().UnixMilli()
	within := controllerStepTimeout
	if cmd.GetFreeze() != nil || cmd.GetImport() != nil {
		within = o.remainingStepTime()
	}
	askOrRetry(o, group, &routing.Message{Command: cmd}, within, func(*leasepb.Result) {
		o.moveProgress.lastStepAt = o.now
		done()
	})
}

func (o *clusterController) proposeEndMove(e *shardpb.EndMove) {
	o.proposeCommand(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_EndMove{EndMove: e}})
}

// closeMove deletes the move from the system group's state when both groups have finished.
func (o *clusterController) closeMove() {
	o.proposeEndMove(&shardpb.EndMove{Number: o.moveProgress.moveNumber, Closed: true})
}
