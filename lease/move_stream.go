package lease

import (
	"bytes"
	"math"
	"slices"

	"github.com/tidwall/btree"

	"lockd/lease/leasepb"
)

// Namespaces are about to move, and their group has too many records of retries (idempotency keys, and the lanes of
// batches) to copy while the move keeps clients waiting (the freeze). So the old group's leader sends them ahead, in
// pages. Clients keep changing them meanwhile, and a retry that met an outdated copy could take effect twice. This file
// notes which records have changed since they were sent, and sends those again (R37). move_copy.go is the receiving
// side.

// maxFrozenPages bounds the changes that are left to copy when a stream allows the freeze, and so the time for which
// no lease in the ranges is renewed. A stream that falls further behind continues until the traffic lets it catch up.
const maxFrozenPages = 16

// recordStream produces the pages of a move that copies ahead: first all remembered keys of the ranges and all lanes,
// and then those that have changed since they were sent, up to the freeze. It exists only at the replica that was
// queried for it, and has no influence on any entry. If it is lost, the move is cancelled.
type recordStream struct {
	rangeMove
	id          uint64
	keys, lanes streamCursor
	isFrozen    bool
	backlog     int // the changes that the previous page has left, once the first pass is complete
	// chunks are those of the current page, which is kept for retries.
	chunks    []*leasepb.CopyRecords
	nextIndex uint64
}

// streamCursor is the position of a stream in one table.
type streamCursor struct {
	next    keyRef // the first pass continues here
	isAtEnd bool
	changed *btree.BTreeG[changedRef] // behind the first pass
}

type changedRef struct {
	keyRef
	isNew bool // the receiver has no copy
}

func newStreamCursor() streamCursor {
	return streamCursor{changed: newOrderedTree(func(a, b changedRef) bool { return lessKeyRef(a.keyRef, b.keyRef) })}
}

func (c *streamCursor) noteChange(ref keyRef, existed, exists bool) {
	if !c.isAtEnd && !lessKeyRef(ref, c.next) {
		return
	}
	switch known, found := c.changed.Get(changedRef{keyRef: ref}); {
	case !found:
		c.changed.Set(changedRef{keyRef: ref, isNew: !existed})
	case known.isNew && !exists:
		c.changed.Delete(known) // as most numbered requests are, within milliseconds
	}
}

func (s *State) noteKeyChange(ref keyRef, existed, exists bool) {
	if st := s.stream; st != nil && !st.isFrozen && st.ranges.containsHash(ref.homeHash) {
		st.keys.noteChange(ref, existed, exists)
	}
}

// noteLaneUse ignores uses after the freeze, because they have no outcome in the ranges.
func (s *State) noteLaneUse(r *laneRecord) {
	if st := s.stream; st != nil && !st.isFrozen {
		st.lanes.noteChange(r.ref(), true, true)
	}
}

func (s *State) streamOf(moveNumber uint64) *recordStream {
	if s.stream == nil || s.stream.number != moveNumber {
		return nil
	}
	return s.stream
}

func (s *State) endStream(moveNumber uint64) {
	if s.streamOf(moveNumber) != nil {
		s.stream = nil
	}
}

// RecordsToCopy returns a chunk of the keys and lanes that a move copies ahead, or nil if its stream is lost. Only the
// leader of the term may call it, for the chunks in their order; it may retry the latest one. The replicated state
// does not change.
func (s *State) RecordsToCopy(move *leasepb.Move, term, index uint64) *leasepb.CopyRecords {
	m := newRangeMove(move)
	isFrozen := s.FrozenRange(m.number) != nil
	if validateMove(move) != "" || s.refuseStep(m, 0) != nil || !isFrozen && !s.activeRanges.containsRanges(m.ranges) {
		return nil
	}
	// A stream never begins twice with one id, because the receiver would take its chunks for retries.
	if index == 0 && (s.stream == nil || s.stream.number < m.number || s.stream.id < term) {
		s.stream = &recordStream{
			rangeMove: m, id: term, keys: newStreamCursor(), lanes: newStreamCursor(),
			isFrozen: isFrozen, backlog: math.MaxInt,
		}
	}
	st := s.streamOf(m.number)
	if st == nil || st.id != term {
		return nil
	}
	if index == st.nextIndex {
		st.encodeNextPage(s, move)
	}
	if i := slices.IndexFunc(st.chunks, func(c *leasepb.CopyRecords) bool { return c.ChunkIndex == index }); i >= 0 {
		return st.chunks[i]
	}
	return nil
}

// encodeNextPage fills a page, first with records that were never sent and then with those that have changed since, and
// replaces st.chunks with its chunks. The last chunk says whether the ranges may be frozen now (IsCaughtUp), and
// whether the stream is complete (IsLast).
func (st *recordStream) encodeNextPage(s *State, move *leasepb.Move) {
	p := &recordPage{from: s, records: New()}
	p.records.format, p.records.activeRanges = s.format, st.ranges
	p.records.counter, p.records.clock = s.counter, s.clock
	st.passOverKeys(p)
	st.passOverLanes(p)
	st.keys.takeChanges(p, p.addKey)
	st.lanes.takeChanges(p, p.addLane)

	var encoded bytes.Buffer
	if err := p.records.Snapshot().Encode(&encoded); err != nil {
		s.panicInconsistent("encode a page of move %d: %v", st.number, err)
	}
	st.chunks = nil
	for chunk := range slices.Chunk(encoded.Bytes(), MaxChunkBytes) {
		next := &leasepb.CopyRecords{Move: move, Stream: st.id, ChunkIndex: st.nextIndex, Chunk: chunk}
		st.chunks = append(st.chunks, next)
		st.nextIndex++
	}
	last := st.chunks[len(st.chunks)-1]
	last.EndsPage, last.DeletedKeys = true, p.deletedKeys
	if !st.keys.isAtEnd || !st.lanes.isAtEnd {
		return
	}
	backlog := st.keys.changed.Len() + st.lanes.changed.Len()
	isShrinking, isSmall := backlog < st.backlog, backlog <= maxFrozenPages*p.count
	last.IsCaughtUp = backlog == 0 || isSmall && !isShrinking
	last.IsLast = backlog == 0 && st.isFrozen
	st.backlog = backlog
}

func (st *recordStream) passOverKeys(p *recordPage) {
	c := &st.keys
	if c.isAtEnd {
		return
	}
	for _, r := range st.ranges {
		start := keyRef{homeHash: r.First}
		if lessKeyRef(start, c.next) {
			start = c.next
		}
		for k := range itemsFrom(p.from.keyRecords.tree, packedKey{keyRef: start}) {
			if k.homeHash > r.Last {
				break
			}
			if p.isFull() {
				c.next = k.keyRef
				return
			}
			p.addKey(k.keyRef)
		}
	}
	c.isAtEnd = true
}

func (st *recordStream) passOverLanes(p *recordPage) {
	c := &st.lanes
	if c.isAtEnd {
		return
	}
	for r := range itemsFrom(p.from.lanes, &laneRecord{id: laneID(c.next.hash)}) {
		if p.isFull() {
			c.next = r.ref()
			return
		}
		p.addLane(r.ref())
	}
	c.isAtEnd = true
}

func (c *streamCursor) takeChanges(p *recordPage, add func(keyRef)) {
	for !p.isFull() {
		first, found := c.changed.PopMin()
		if !found {
			return
		}
		add(first.keyRef)
	}
}

// recordPage is a page while it is filled.
type recordPage struct {
	from, records *State
	deletedKeys   []*leasepb.RememberedKeyRef
	count, bytes  int
}

// isFull leaves room for what the encoding adds, so that most pages are one chunk.
func (p *recordPage) isFull() bool {
	return p.count >= p.from.recordBudget || p.bytes >= MaxChunkBytes/2
}

// addKey sends a pending key as deleted. It moves with its request, in the exported range.
func (p *recordPage) addKey(ref keyRef) {
	p.count++
	table := p.records.keyRecords
	k, found := p.from.keyRecords.tree.Get(packedKey{keyRef: ref})
	if !found || k.summary(&table.codec).state.isPending() {
		p.deletedKeys = append(p.deletedKeys, &leasepb.RememberedKeyRef{HomeHash: ref.homeHash, Hash: ref.hash[:]})
		return
	}
	table.store(table.tree.Load, k)
	p.bytes += len(k.fields)
}

func (p *recordPage) addLane(ref keyRef) {
	p.count++
	if r := p.from.laneRecord(laneID(ref.hash)); r != nil {
		p.records.setLane(r)
		p.bytes += laneOutcomeBytes * (1 + len(r.outcomes))
	}
}
