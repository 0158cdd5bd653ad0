package lease

import (
	"bytes"
	"errors"
	"slices"

	"lockd/lease/leasepb"
)

// A busy range has far more keys than locks. Its move copies keys and lanes ahead, while the old group still serves
// the range, so that the freeze does not grow with the traffic (R37). move_stream.go produces the copies.
//
// No step of such a move visits all keys. The new group stores the copies directly in its table, and the old group
// leaves the originals in its own. A key is invisible while its group does not own its home. The side that loses, by
// Purge or Discard, abandons its keys, and AgeRecords entries delete them.

// copiedStream is what a staged range has received of a recordStream.
type copiedStream struct {
	id          uint64 // 0 if the move does not copy ahead
	chunkCount  uint64
	isComplete  bool
	partialPage [][]byte
}

func (stream *copiedStream) code(c *snapshotCodec) {
	c.codeNumber(&stream.id)
	c.codeNumber(&stream.chunkCount)
	c.codeFlags(&stream.isComplete)
	c.endRecord()
	codeChunks(c, &stream.partialPage)
}

type copyRecords struct{ *leasepb.CopyRecords }

func (cmd copyRecords) validate() string {
	switch {
	case len(cmd.GetChunk()) == 0 || len(cmd.Chunk) > MaxChunkBytes:
		return "the chunk is empty or too large"
	case cmd.Stream == 0 || cmd.IsLast && !cmd.EndsPage:
		return "the stream has no id, or ends within a page"
	}
	for _, ref := range cmd.DeletedKeys {
		if len(ref.GetHash()) != len(KeyHash{}) || !InRanges(cmd.Move.GetRanges(), ref.HomeHash) {
			return "a deleted key is malformed, or outside the move"
		}
	}
	return validateMove(cmd.Move)
}

// apply adds the next chunk of a stream to the move's staged range. With the last chunk of a page, it stores the page's
// keys and lanes in the group's tables. A chunk that was received before succeeds without an effect.
func (cmd copyRecords) apply(s *State) *leasepb.Result {
	if s.followsOldRule(oldRecordTimers) {
		return refuseWith(leasepb.Code_INVALID, "the group's format cannot copy records ahead")
	}
	m := newRangeMove(cmd.Move)
	if refusal := s.refuseStep(m, 0); refusal != nil {
		return refusal
	}
	staged := stagedRange{rangeMove: m, stream: copiedStream{id: cmd.Stream}}
	if known := s.stagedRange(m.number); known != nil {
		staged = *known
	}
	switch {
	case s.activeRanges.overlapsWith(m.ranges) || s.FrozenRange(m.number) != nil:
		return refuseMoveStep("the group owns some of the ranges already")
	case s.abandonedRanges.overlapsWith(m.ranges):
		return refuseMoveStep("the keys of an earlier move are still being deleted")
	case staged.stream.id != cmd.Stream:
		return refuseMoveStep("the move was begun with another stream")
	case cmd.ChunkIndex < staged.stream.chunkCount:
		return &leasepb.Result{}
	case staged.stream.isComplete || cmd.ChunkIndex > staged.stream.chunkCount:
		return refuseWith(leasepb.Code_MOVE_GAP, "an earlier chunk is missing, or the stream has ended")
	}
	staged.stream.chunkCount++
	staged.stream.partialPage = append(slices.Clone(staged.stream.partialPage), bytes.Clone(cmd.Chunk))
	if cmd.EndsPage {
		if err := s.addPage(m, slices.Concat(staged.stream.partialPage...), cmd.DeletedKeys); err != nil {
			return refuseWith(leasepb.Code_INVALID, "the chunks are not a page of this move: "+err.Error())
		}
		staged.stream.partialPage, staged.stream.isComplete = nil, cmd.IsLast
	}
	s.setStagedRange(&staged)
	s.isInitialized = true
	return &leasepb.Result{}
}

// addPage changes nothing if it returns an error.
func (s *State) addPage(m rangeMove, encoded []byte, deleted []*leasepb.RememberedKeyRef) error {
	page, err := DecodeSnapshot(bytes.NewReader(encoded))
	if err != nil {
		return err
	}
	if !slices.Equal(page.activeRanges, m.ranges) || page.keyRecords.pending.Len() > 0 {
		return errors.New("it has other ranges, or a pending key")
	}
	s.counter = max(s.counter, page.counter) // the records contain its numbers
	before := s.keyRecords.usedRoom()
	for _, ref := range deleted {
		s.deleteKeyAt(keyRef{homeHash: ref.HomeHash, hash: KeyHash(ref.Hash)})
	}
	s.adoptKeys(page)
	s.inheritRoom(s.keyRecords.usedRoom().minus(before))
	for r := range page.lanes.Scan {
		s.mergeLane(r)
	}
	return nil
}

// abandonKeys schedules the deletion of the keys in ranges that the group will not serve.
func (s *State) abandonKeys(in hashRanges) {
	for range s.keyRecords.packedIn(in) {
		s.abandonedRanges = s.abandonedRanges.withRanges(in)
		return
	}
}

// deleteAbandonedKeys deletes up to limit abandoned keys within some ranges.
func (s *State) deleteAbandonedKeys(in hashRanges, limit int) {
	if len(s.abandonedRanges) == 0 {
		return
	}
	others := s.abandonedRanges.withoutRanges(in)
	var refs []keyRef
	for p := range s.keyRecords.packedIn(s.abandonedRanges.withoutRanges(others)) {
		if refs = append(refs, p.keyRef); len(refs) == limit {
			break
		}
	}
	before := s.keyRecords.usedRoom()
	for _, ref := range refs {
		s.deleteKeyAt(ref)
	}
	s.inheritRoom(s.keyRecords.usedRoom().minus(before))
	if len(refs) < limit {
		s.abandonedRanges = others
	}
}

// mayStoreKeyOfOthers reports whether the table may have a remembered key whose home the group does not own.
func (s *State) mayStoreKeyOfOthers(home uint64) bool {
	isCopied := func(staged *stagedRange) bool { return staged.stream.id != 0 && staged.ranges.containsHash(home) }
	return !s.followsOldRule(oldRecordTimers) &&
		(s.abandonedRanges.containsHash(home) || s.IsHashFrozen(home) || slices.ContainsFunc(s.stagedRanges, isCopied))
}
