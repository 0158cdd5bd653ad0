package lease

import (
	"bytes"
	"errors"
	"slices"

	"lockd/lease/leasepb"
)

// A group remembers recent requests, so that their retries take effect once: in keys (see keyRecord), and in the lanes
// of batches (see batch). These records must follow a range when it moves (see rangeMove). But a busy range has far
// more keys than locks, and its clients wait for as long as it is frozen. So such a move copies the keys and lanes
// ahead, while the old group still serves the range (R37):
//
//  1. The old group's leader sends the records in pages, and notes which ones change afterwards (move_stream.go).
//  2. It sends those changes until few are left. Then the range is frozen.
//  3. The last changes follow. Only then does the new group import the frozen range, which has the leases and locks,
//     and the keys of waiting requests.
//
// This file is the receiving side. A stream is all that one leader sends ahead for one move. It consists of pages, each
// of which is encoded as a small snapshot with only keys and lanes. A page travels in one or more chunks, and each
// chunk is one CopyRecords entry in the new group's log.
//
// No step of such a move may visit all keys, because the whole group would wait for it. So the new group stores the
// copies directly in its table of keys, and the old group leaves the originals in its own. Both sets can exist at once,
// because a group ignores a key while it does not own the key's namespace. In the end, one set is useless: the old
// group's after a Purge, or the new group's after a Discard. Those keys are called abandoned, and the entries that
// expire records (AgeRecords) delete them, a bounded number at a time.

// copiedStream is how much of a stream the new group has received. It is part of the move's stagedRange.
type copiedStream struct {
	id          uint64   // the term of the leader that sends it; 0 if the move does not copy ahead
	chunkCount  uint64   // received so far, and so the index of the next chunk
	isComplete  bool     // the last page has arrived, and the frozen range may follow
	partialPage [][]byte // the chunks of a page whose end has not arrived yet
}

func (stream *copiedStream) code(c *snapshotCodec) {
	c.codeNumber(&stream.id)
	c.codeNumber(&stream.chunkCount)
	c.codeFlags(&stream.isComplete)
	c.endRecord()
	codeChunks(c, &stream.partialPage)
}

// copyRecords is the command that delivers one chunk of a stream to the new group.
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
		return &leasepb.Result{} // a retry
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

// addPage stores the keys and lanes of a complete page. It removes its copies of the keys in deleted: the old group has
// deleted those, or their request is waiting and moves with the frozen range. If it returns an error, it has changed
// nothing.
func (s *State) addPage(m rangeMove, encoded []byte, deleted []*leasepb.RememberedKeyRef) error {
	page, err := DecodeSnapshot(bytes.NewReader(encoded))
	if err != nil {
		return err
	}
	if !slices.Equal(page.activeRanges, m.ranges) || page.keyRecords.pending.Len() > 0 {
		return errors.New("it has other ranges, or a pending key")
	}
	s.counter = max(s.counter, page.counter) // no number in a record may be above the group's counter
	before := s.keyRecords.usedRoom()
	for _, ref := range deleted {
		s.deleteKeyAt(keyRef{homeHash: ref.HomeHash, hash: KeyHash(ref.Hash)})
	}
	s.adoptKeys(page)
	// The limits for keys grow by what the copies take, so that they do not crowd out the group's own clients.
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
		return // one key is enough to know that there is work
	}
}

// deleteAbandonedKeys deletes up to limit abandoned keys within some ranges.
func (s *State) deleteAbandonedKeys(in hashRanges, limit int) {
	if len(s.abandonedRanges) == 0 {
		return
	}
	others := s.abandonedRanges.withoutRanges(in)
	selected := s.abandonedRanges.withoutRanges(others)
	var refs []keyRef
	for p := range s.keyRecords.packedIn(selected) {
		refs = append(refs, p.keyRef)
		if len(refs) == limit {
			break
		}
	}
	before := s.keyRecords.usedRoom()
	for _, ref := range refs {
		s.deleteKeyAt(ref)
	}
	s.inheritRoom(s.keyRecords.usedRoom().minus(before)) // gives back the room of the deleted keys
	if len(refs) < limit {
		s.abandonedRanges = others // no key is left in these ranges
	}
}

// mayStoreKeyOfOthers reports whether a move explains why the table has a key for a namespace that the group does not
// own. home is the hash of that namespace. The key may be abandoned, the original in a frozen range, or a copy in a
// staged one.
func (s *State) mayStoreKeyOfOthers(home uint64) bool {
	isCopied := func(staged *stagedRange) bool { return staged.stream.id != 0 && staged.ranges.containsHash(home) }
	return !s.followsOldRule(oldRecordTimers) &&
		(s.abandonedRanges.containsHash(home) || s.IsHashFrozen(home) || slices.ContainsFunc(s.stagedRanges, isCopied))
}
