package lease

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	"lockd/lease/leasepb"
)

// This file has the records by which a group knows how far each move has come. The comment on rangeMove explains the
// whole mechanism.

// MaxChunkBytes is the greatest size of an Import's chunk, in bytes. The command must fit
// in a log entry together with all ranges of the move.
const MaxChunkBytes = 256 << 10

// rangeMove identifies a move, which transfers the namespaces of some hash ranges from one group to another.
//
// When a group is added or removed, namespaces change their group while clients use them. If two groups served a
// namespace at the same time, each could grant the same lock. So a group serves only the ranges that its own log has
// made active (R1), and the old group stops before the new one starts.
//
// # Steps
//
// The leader of the system group numbers the move, and drives it (sharding/systemgroup/range_mover.go). Every step is a
// log entry with the move's number and ranges (move_steps.go):
//
//	step      group  the ranges
//	Freeze    old    active → frozen
//	Import    new    absent → staged, a chunk at a time
//	Activate  new    staged → active
//	Purge     old    frozen → absent
//
// Freeze takes the records of the ranges out of the live state, into an ExportedRange, where no command can change them
// (R7, move_split.go). Import copies their encoding into a stagedRange, and decodes it with the last chunk, so that
// Activate cannot fail.
//
// The system group then commits the move in its own log. That is the point of no return: only the old group can serve
// the ranges before it, and only the new one after it. Activate merges the records into the live state, raises the
// group's counter so that tokens keep growing (R16), and starts the timers as a new leader would (R23, move_merge.go).
// Only then does the old group purge its copy.
//
// Until the commit, the move can be cancelled instead:
//
//	Thaw      old    frozen → active
//	Discard   new    staged → absent
//
// Clients of the ranges wait from the Freeze until the Activate or Thaw. To keep that short, a move copies the keys and
// lanes (see keyRecord and batch) before the Freeze if there are many of them (move_copy.go).
//
// # Late and repeated steps
//
// A step can arrive twice, or long after its move. Each part of the hash space therefore remembers the last move that
// ended there (endedMoves), and refuses all steps of that move and of earlier ones. Only a retry of the step that ended
// the move is reported as done. A Thaw or Discard that arrives before the step that it undoes is remembered too, so
// that the late Freeze or Import is refused.
type rangeMove struct {
	number uint64
	ranges hashRanges
}

func newRangeMove(m *leasepb.Move) rangeMove {
	return rangeMove{number: m.GetNumber(), ranges: newHashRanges(m.GetRanges())}
}

func validateMove(m *leasepb.Move) string {
	if m.GetNumber() == 0 || len(m.GetRanges()) == 0 {
		return "a move without a number or ranges"
	}
	return validateRanges(m.GetRanges())
}

type finalStep uint8

const (
	stepActivate finalStep = iota + 1
	stepPurge
	stepThaw
	stepDiscard
)

type endedMove struct {
	HashRange
	number    uint64
	finalStep finalStep
}

// endedMoves are in ascending order, without overlaps. The slice is never changed in
// place.
type endedMoves []endedMove

// lastNumberIn returns the greatest number of a move that ended in some ranges, or 0.
func (ended endedMoves) lastNumberIn(in hashRanges) (number uint64) {
	for _, move := range ended {
		if (hashRanges{move.HashRange}).overlapsWith(in) {
			number = max(number, move.number)
		}
	}
	return number
}

// wasEndedBy reports whether all ranges of a move remember this move and this step as the
// last.
func (ended endedMoves) wasEndedBy(m rangeMove, step finalStep) bool {
	var by []HashRange
	for _, move := range ended {
		if move.number == m.number && move.finalStep == step {
			by = append(by, move.HashRange)
		}
	}
	return normalizeRanges(by).containsRanges(m.ranges)
}

// withEndedMove returns a copy that contains the end of a move.
func (ended endedMoves) withEndedMove(m rangeMove, step finalStep) endedMoves {
	var all endedMoves
	for _, move := range ended {
		for _, r := range (hashRanges{move.HashRange}).withoutRanges(m.ranges) {
			all = append(all, endedMove{HashRange: r, number: move.number, finalStep: move.finalStep})
		}
	}
	for _, r := range m.ranges {
		all = append(all, endedMove{HashRange: r, number: m.number, finalStep: step})
	}
	slices.SortFunc(all, func(a, b endedMove) int { return cmp.Compare(a.First, b.First) })
	joined := all[:1]
	for _, move := range all[1:] {
		if last := &joined[len(joined)-1]; last.number == move.number && last.finalStep == move.finalStep &&
			last.Last+1 == move.First {
			last.Last = move.Last
		} else {
			joined = append(joined, move)
		}
	}
	return joined
}

// stagedRange has the imported chunks of a move. The record is never changed in place.
type stagedRange struct {
	rangeMove
	stream        copiedStream   // precedes the chunks
	chunkCount    uint64         // number of chunks received
	chunks        [][]byte       // until the last one is received
	checksum      uint64         // of all chunks, set with the last one
	exportedRange *ExportedRange // built from all chunks; nil if they are not valid
	isComplete    bool           // the last chunk was received
}

func (staged *stagedRange) awaitsRecords() bool {
	return staged.stream.id != 0 && !staged.stream.isComplete
}

func (staged *stagedRange) isWellFormed() bool {
	switch {
	case staged.chunkCount == 0 && (staged.stream.id == 0 || staged.isComplete),
		staged.chunkCount > 0 && staged.awaitsRecords():
		return false
	case staged.isComplete:
		return len(staged.chunks) == 0
	}
	return staged.exportedRange == nil && uint64(len(staged.chunks)) == staged.chunkCount
}

// FrozenRange returns the range that a move has frozen, or nil.
func (s *State) FrozenRange(number uint64) *ExportedRange {
	isOfMove := func(exported *ExportedRange) bool { return exported.moveNumber == number }
	if i := slices.IndexFunc(s.frozenRanges, isOfMove); i >= 0 {
		return s.frozenRanges[i]
	}
	return nil
}

func (s *State) stagedRange(number uint64) *stagedRange {
	isOfMove := func(staged *stagedRange) bool { return staged.number == number }
	if i := slices.IndexFunc(s.stagedRanges, isOfMove); i >= 0 {
		return s.stagedRanges[i]
	}
	return nil
}

// OpenMove is a move that has not ended in this group.
type OpenMove struct {
	Number uint64
	Ranges []HashRange
	// IsFrozen is set if Freeze was applied here. Otherwise ChunkCount chunks were
	// imported, and CanActivate reports whether they are complete and valid.
	IsFrozen    bool
	ChunkCount  uint64
	CanActivate bool
}

// OpenMoves yields the moves that have not ended here: those with a frozen range, then
// those with a staged one, each in order of number.
func (s *State) OpenMoves(yield func(OpenMove) bool) {
	for _, exported := range s.frozenRanges {
		if !yield(OpenMove{Number: exported.moveNumber, Ranges: exported.state.activeRanges, IsFrozen: true}) {
			return
		}
	}
	for _, staged := range s.stagedRanges {
		open := OpenMove{
			Number: staged.number, Ranges: staged.ranges, ChunkCount: staged.chunkCount,
			CanActivate: staged.exportedRange != nil,
		}
		if !yield(open) {
			return
		}
	}
}

// checkMoves verifies the records of moves: every hash is active, frozen or staged at
// most once, open moves are later than those that ended in their ranges, and exported
// ranges keep all rules.
func (s *State) checkMoves() error {
	var before uint64
	var busy hashRanges
	for i, move := range s.endedMoves {
		if move.First > move.Last || i > 0 && s.endedMoves[i-1].Last >= move.First || move.number == 0 ||
			move.finalStep < stepActivate || move.finalStep > stepDiscard {
			return fmt.Errorf("record %d of ended moves is malformed", i)
		}
	}
	abandoned := s.abandonedRanges
	if !slices.Equal(normalizeRanges(slices.Clone(abandoned)), abandoned) || abandoned.overlapsWith(s.activeRanges) {
		return errors.New("the abandoned ranges are not sorted, or are active")
	}
	open := func(m rangeMove, first bool) error {
		switch {
		case !first && m.number <= before || m.number == 0:
			return fmt.Errorf("move %d is out of order", m.number)
		case len(m.ranges) == 0 || !slices.Equal(normalizeRanges(slices.Clone(m.ranges)), m.ranges):
			return fmt.Errorf("move %d: its ranges are not sorted", m.number)
		case m.ranges.overlapsWith(s.activeRanges) || m.ranges.overlapsWith(busy):
			return fmt.Errorf("move %d has ranges that are active or belong to another move", m.number)
		case s.endedMoves.lastNumberIn(m.ranges) >= m.number:
			return fmt.Errorf("move %d has ended in these ranges", m.number)
		}
		before, busy = m.number, busy.withRanges(m.ranges)
		return nil
	}
	for i, exported := range s.frozenRanges {
		m := rangeMove{number: exported.moveNumber, ranges: exported.state.activeRanges}
		if err := open(m, i == 0); err != nil {
			return err
		}
		if err := exported.checkInvariants(m); err != nil {
			return err
		}
		if exported.state.counter > s.counter {
			return fmt.Errorf("move %d: its counter is above that of the group", m.number)
		}
	}
	for i, staged := range s.stagedRanges {
		if err := open(staged.rangeMove, i == 0); err != nil {
			return err
		}
		if !s.isInitialized || !staged.isWellFormed() {
			return fmt.Errorf("the staged range of move %d is malformed", staged.number)
		}
		if staged.exportedRange != nil {
			if err := staged.exportedRange.checkInvariants(staged.rangeMove); err != nil {
				return err
			}
		}
	}
	return nil
}

// MoveBatch is a part of some ranges that is small enough for one move.
type MoveBatch struct {
	Ranges         []*leasepb.HashRange
	NamespaceCount int
	RecordCount    int // locks, leases, idempotency keys, and the last runs of closed locks
	HoldCount      int // the other holds in the histories of the locks
	// CopiesAhead is set if there are too many keys or lanes to copy while the ranges are frozen (R37). RecordCount
	// then leaves out the keys.
	CopiesAhead bool
}

// NextMoveBatch returns the first part of some ranges that has at most so many locks, leases and last runs of closed
// locks, and at most so many idempotency keys and recorded holds. It has at least one hash, however many
// records belong to that. A move should be small, because the group's other work waits
// while it exports, decodes or merges a range.
func (s *State) NextMoveBatch(of []*leasepb.HashRange, most int) MoveBatch {
	part := s.rangesWithHoldLimit(s.rangesWithKeyLimit(of, most), most)
	batch := MoveBatch{Ranges: part}
	last, keptRuns := uint64(0), 0
	for n := range s.namespacesByHash(newHashRanges(part)) {
		runs := s.countKeptRuns(hashRanges{{First: n.hash, Last: n.hash}})
		size := n.lockCount + n.leaseCount + runs
		if batch.NamespaceCount > 0 && n.hash != last && batch.RecordCount+size > most {
			batch.Ranges = rangesUpTo(part, n.hash-1)
			break
		}
		last, keptRuns = n.hash, keptRuns+runs
		batch.RecordCount += size
		batch.NamespaceCount++
	}
	batch.HoldCount = max(0, s.countHolds(batch.Ranges)-keptRuns) // namespaces with one hash count their runs twice
	isTooMany := func(n int) bool { return n > s.recordBudget && !s.followsOldRule(oldRecordTimers) }
	keys := 0
	for range s.keyRecords.packedIn(newHashRanges(batch.Ranges)) {
		if keys++; isTooMany(keys) {
			break
		}
	}
	if batch.CopiesAhead = isTooMany(keys) || isTooMany(s.lanes.Len()); !batch.CopiesAhead {
		batch.RecordCount += keys
	}
	return batch
}

// rangesWithKeyLimit returns the first part of some ranges, up to the hash at which they reach so many idempotency
// keys. It has at least one hash.
func (s *State) rangesWithKeyLimit(of []*leasepb.HashRange, most int) []*leasepb.HashRange {
	if s.keyRecords.Len() <= most {
		return of
	}
	in, n := newHashRanges(of), 0
	for k := range s.keyRecords.packedIn(in) {
		if n++; n < most {
			continue
		}
		for next := range s.keyRecords.packedIn(in.withoutRanges(hashRanges{{Last: k.homeHash}})) {
			return rangesUpTo(of, next.homeHash-1)
		}
		break
	}
	return of
}

// rangesUpTo returns the part of some ranges up to and including a hash.
func rangesUpTo(of []*leasepb.HashRange, hash uint64) (part []*leasepb.HashRange) {
	for _, r := range of {
		if r.First <= hash {
			part = append(part, &leasepb.HashRange{First: r.First, Last: min(r.Last, hash)})
		}
	}
	return part
}

// ExportedRange contains all records of a move's ranges, apart from the live state:
// frozen in the old group, or staged in the new one. It never changes, and any goroutine
// may encode it.
type ExportedRange struct {
	moveNumber uint64
	state      *State
}

// IsHashFrozen reports whether the namespaces with this hash are frozen in the group.
func (s *State) IsHashFrozen(hash uint64) bool {
	return slices.ContainsFunc(s.frozenRanges, func(exported *ExportedRange) bool {
		return exported.state.OwnsHash(hash)
	})
}

// Encode writes the exported range in the format of a snapshot. It contains the group's
// counter (R16). Equal ranges give equal bytes.
func (exported *ExportedRange) Encode(w io.Writer) error {
	return (&Snapshot{replicatedState: exported.state.replicatedState}).Encode(w)
}

// Format returns the format that a reader of the encoded range must support.
func (exported *ExportedRange) Format() uint64 { return exported.state.format }

// checkMatchesMove returns an error if the state cannot be the exported range of a move.
func (exported *ExportedRange) checkMatchesMove(m rangeMove) error {
	state := &exported.state.replicatedState
	switch {
	case !slices.Equal(state.activeRanges, m.ranges):
		return fmt.Errorf("the exported range of move %d does not have the ranges of the move", m.number)
	case state.isInitialized || len(state.endedMoves)+len(state.frozenRanges)+len(state.stagedRanges) > 0:
		return fmt.Errorf("the exported range of move %d contains records of moves", m.number)
	}
	return nil
}

// checkInvariants returns an error if the exported range does not match its move, or
// breaks a rule of the package.
func (exported *ExportedRange) checkInvariants(m rangeMove) error {
	if err := exported.checkMatchesMove(m); err != nil {
		return err
	}
	if err := exported.state.Check(); err != nil {
		return fmt.Errorf("exported range of move %d: %w", m.number, err)
	}
	return nil
}
