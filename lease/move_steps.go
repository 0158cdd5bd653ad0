package lease

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"lockd/lease/leasepb"
)

// The steps of a move (move.go) come from the system group's leader, and can arrive twice, or long after their move has
// ended. A late Purge could delete namespaces that have come back since, and their locks would be granted a second
// time. So each step is first checked against the numbers of the moves that are open or have ended in its ranges (R1).

// refuseStep returns nil if a step can be applied, a success if it has ended the move before,
// and a refusal if the move has ended, was begun with other ranges, or meets another open move.
// last is the step if it ends the move, else 0.
func (s *State) refuseStep(m rangeMove, last finalStep) *leasepb.Result {
	if s.endedMoves.wasEndedBy(m, last) {
		return &leasepb.Result{}
	}
	if s.endedMoves.lastNumberIn(m.ranges) >= m.number {
		return refuseMoveStep("the move has ended in these ranges")
	}
	for o := range s.OpenMoves {
		if isSame := o.Number == m.number; isSame && !slices.Equal(o.Ranges, m.ranges) || !isSame && m.ranges.overlapsWith(o.Ranges) {
			return refuseMoveStep("another move is under way in some of the ranges, or the move was begun with others")
		}
	}
	return nil
}

func refuseMoveStep(detail string) *leasepb.Result {
	return refuseWith(leasepb.Code_MOVE_REFUSED, detail)
}

// moveStep is a Freeze, Thaw, Purge or Discard.
type moveStep struct {
	move *leasepb.Move
	step func(*State, rangeMove) *leasepb.Result
}

func (cmd moveStep) validate() string { return validateMove(cmd.move) }

func (cmd moveStep) apply(s *State) *leasepb.Result { return cmd.step(s, newRangeMove(cmd.move)) }

// applyFreeze takes the records of the ranges out of the live state. No command can find
// and change them before Thaw or Activate (R7).
func (s *State) applyFreeze(m rangeMove) *leasepb.Result { return s.freezeOnce(m, false) }

// applyFreezeAfterCopy is applyFreeze for a move that copies ahead.
func (s *State) applyFreezeAfterCopy(m rangeMove) *leasepb.Result {
	return s.freezeOnce(m, !s.followsOldRule(oldRecordTimers))
}

func (s *State) freezeOnce(m rangeMove, copiesAhead bool) *leasepb.Result {
	switch answer := s.refuseStep(m, 0); {
	case answer != nil:
		return answer
	case s.FrozenRange(m.number) != nil: // a repeat
	case !s.activeRanges.containsRanges(m.ranges):
		return refuseMoveStep("the group does not own all of the ranges")
	default:
		s.freezeRanges(m, copiesAhead)
	}
	return &leasepb.Result{}
}

// applyThaw makes a frozen range active again.
func (s *State) applyThaw(m rangeMove) *leasepb.Result {
	if answer := s.refuseStep(m, stepThaw); answer != nil {
		return answer
	}
	s.endStream(m.number)
	if exported := s.FrozenRange(m.number); exported != nil {
		s.removeFrozenRange(m.number)
		s.mergeExportedRange(s.withoutOwnLanes(exported))
	}
	s.endedMoves = s.endedMoves.withEndedMove(m, stepThaw)
	return &leasepb.Result{}
}

// withoutOwnLanes returns what a Thaw merges. The group has kept its lanes, and restarting them all would double
// their table.
func (s *State) withoutOwnLanes(exported *ExportedRange) *ExportedRange {
	if s.followsOldRule(oldCountedLaneCopies) {
		return exported
	}
	rest := &State{replicatedState: exported.state.replicatedState, derived: exported.state.derived}
	rest.lanes = newOrderedTree(lessLaneRecord)
	return &ExportedRange{moveNumber: exported.moveNumber, state: rest}
}

func (s *State) applyPurge(m rangeMove) *leasepb.Result {
	if answer := s.refuseStep(m, stepPurge); answer != nil {
		return answer
	}
	if s.FrozenRange(m.number) == nil {
		return refuseMoveStep("the ranges are not frozen by the move")
	}
	s.endStream(m.number)
	s.abandonKeys(m.ranges)
	s.inheritRoom(keyRoom{}.minus(s.FrozenRange(m.number).state.keyRecords.usedRoom()))
	s.removeFrozenRange(m.number)
	s.endedMoves = s.endedMoves.withEndedMove(m, stepPurge)
	return &leasepb.Result{}
}

func (s *State) removeFrozenRange(number uint64) {
	s.frozenRanges = slices.DeleteFunc(slices.Clone(s.frozenRanges), func(exported *ExportedRange) bool {
		return exported.moveNumber == number
	})
}

// importChunk adds a chunk to a staged range. With the last chunk, it decodes and checks
// the exported range, so that Activate cannot fail.
type importChunk struct{ *leasepb.Import }

func (cmd importChunk) validate() string {
	switch {
	case len(cmd.GetChunk()) == 0 || len(cmd.Chunk) > MaxChunkBytes:
		return "the chunk is empty or too large"
	case cmd.ChunkCount != 0 && cmd.ChunkCount-1 != cmd.ChunkIndex:
		return "the number of chunks does not match the number of the last chunk"
	}
	return validateMove(cmd.Move)
}

// apply accepts the chunks only in their order. A retry has no effect. A retry of the last chunk is refused unless its
// count and checksum match what is staged. If the complete range is not valid, it stays staged, but can never be
// activated.
func (cmd importChunk) apply(s *State) *leasepb.Result {
	m := newRangeMove(cmd.Move)
	staged := s.stagedRange(m.number)
	if answer := s.refuseStep(m, 0); answer != nil {
		return answer
	}
	if staged == nil {
		staged = &stagedRange{rangeMove: m}
	}
	switch {
	case s.activeRanges.overlapsWith(m.ranges) || s.FrozenRange(m.number) != nil:
		return refuseMoveStep("the group owns some of the ranges already")
	case staged.awaitsRecords():
		return refuseWith(leasepb.Code_MOVE_GAP, "some of the keys and lanes are missing")
	case staged.isComplete && staged.exportedRange == nil:
		return refuseWith(leasepb.Code_INVALID, "the imported chunks are not an exported range of this move")
	case cmd.ChunkIndex < staged.chunkCount && cmd.ChunkCount != 0 &&
		(!staged.isComplete || staged.chunkCount != cmd.ChunkCount || staged.checksum != cmd.Checksum):
		// The sender would commit the move although its exported range is not staged
		// here.
		return refuseWith(leasepb.Code_INVALID, "another exported range of this move was imported before")
	case cmd.ChunkIndex < staged.chunkCount:
		return &leasepb.Result{}
	case staged.isComplete || cmd.ChunkIndex > staged.chunkCount:
		return refuseWith(leasepb.Code_MOVE_GAP, "an earlier chunk is missing, or the last one was imported before")
	}
	more := *staged
	more.chunkCount++
	more.chunks = append(slices.Clone(staged.chunks), bytes.Clone(cmd.Chunk))
	result := &leasepb.Result{}
	if cmd.ChunkCount != 0 {
		var err error
		if more.exportedRange, err = more.decodeChunks(cmd.Checksum); err != nil {
			result = refuseWith(leasepb.Code_INVALID, "the imported chunks are not an exported range of this move: "+err.Error())
		}
		more.chunks, more.checksum, more.isComplete = nil, cmd.Checksum, true
	}
	s.setStagedRange(&more)
	s.isInitialized = true
	return result
}

// setStagedRange stores a staged range in order of number, in place of the earlier one.
func (s *State) setStagedRange(staged *stagedRange) {
	list := slices.DeleteFunc(slices.Clone(s.stagedRanges), func(o *stagedRange) bool {
		return o.number == staged.number
	})
	i, _ := slices.BinarySearchFunc(list, staged.number, func(o *stagedRange, n uint64) int {
		return cmp.Compare(o.number, n)
	})
	s.stagedRanges = slices.Insert(list, i, staged)
}

func (s *State) removeStagedRange(number uint64) {
	s.stagedRanges = slices.DeleteFunc(slices.Clone(s.stagedRanges), func(staged *stagedRange) bool {
		return staged.number == number
	})
}

type activate struct{ *leasepb.Activate }

func (cmd activate) validate() string { return validateMove(cmd.GetMove()) }

func (cmd activate) apply(s *State) *leasepb.Result {
	return s.applyActivate(newRangeMove(cmd.Move), cmd.ChunkCount, cmd.Checksum)
}

// applyActivate makes a staged range active if it has the chunks that were committed.
func (s *State) applyActivate(m rangeMove, chunks, checksum uint64) *leasepb.Result {
	staged := s.stagedRange(m.number)
	if answer := s.refuseStep(m, stepActivate); answer != nil {
		return answer
	}
	switch {
	case staged == nil || !staged.isComplete:
		return refuseWith(leasepb.Code_MOVE_GAP, "a chunk is missing")
	case staged.exportedRange == nil || staged.chunkCount != chunks || staged.checksum != checksum:
		return refuseWith(leasepb.Code_INVALID, "the staged range does not have the chunks that were committed")
	}
	s.removeStagedRange(m.number)
	s.deleteAbandonedKeys(m.ranges, math.MaxInt) // only if the range returns within moments, and with few keys
	s.mergeExportedRange(staged.exportedRange)
	s.endedMoves = s.endedMoves.withEndedMove(m, stepActivate)
	s.inheritRoom(staged.exportedRange.state.keyRecords.usedRoom())
	return &leasepb.Result{}
}

func (s *State) applyDiscard(m rangeMove) *leasepb.Result {
	if answer := s.refuseStep(m, stepDiscard); answer != nil {
		return answer
	}
	if s.stagedRange(m.number) != nil {
		s.abandonKeys(m.ranges)
	}
	s.removeStagedRange(m.number)
	s.endedMoves = s.endedMoves.withEndedMove(m, stepDiscard)
	return &leasepb.Result{}
}

// decodeChunks builds the exported range from all chunks, and checks it.
func (staged *stagedRange) decodeChunks(checksum uint64) (*ExportedRange, error) {
	encoded := slices.Concat(staged.chunks...)
	if xxhash.Sum64(encoded) != checksum {
		return nil, errors.New("wrong checksum of all chunks")
	}
	state, err := DecodeSnapshot(bytes.NewReader(encoded))
	if err != nil {
		return nil, err
	}
	exported := &ExportedRange{moveNumber: staged.number, state: state}
	if problem := exported.checkMatchesMove(staged.rangeMove); problem != nil {
		return nil, problem
	}
	return exported, nil
}
