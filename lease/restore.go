package lease

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"lockd/lease/leasepb"
)

// A cluster is rebuilt from a backup, or from the disks that have survived. The states of its groups may be of
// different moments, a move or a multi-lock may be half done, and greater fencing tokens may have been granted since.
// This file merges the states into one, finishes or undoes what was under way, and raises the counter so that tokens
// keep growing (R16). SplitOff then divides that state among the groups of the new cluster.

// CounterJump exceeds all numbers that one cluster can have used since a backup. A restore adds it to the counter if
// it has no better bound (R16).
const CounterJump = 1 << 40

var wholeHashSpace = hashRanges{{First: 0, Last: ^uint64(0)}}

// mergeGroups merges the states of groups that have no open move and no queued request. Each
// namespace must be in one of them.
func mergeGroups(groups []*State, least uint64) (*State, error) {
	s := New()
	s.isInitialized, s.format = true, OldestFormat
	for _, state := range groups {
		s.runAsEntry(func() { s.mergeExportedRange(&ExportedRange{state: state}) })
	}
	s.runAsEntry(s.abortPendingTransactions)
	s.runAsEntry(s.startTTLsOfHolders)
	s.runAsEntry(s.clearLeaseCheckpoints)
	if least > s.counter {
		s.counter = least // and no further: the next restore must be able to exceed it without seeing this state
	} else {
		s.counter += CounterJump
	}
	s.raiseIndexes()
	if left := s.transactions.Len() + s.endedLeases.Len() + s.derived.remoteLeaseCount; left > 0 {
		return nil, fmt.Errorf("%d transactions, ended leases and remote leases are unfinished", left)
	}
	return s, s.Check()
}

// runAsEntry runs do as if it were a log entry, without a budget.
func (s *State) runAsEntry(do func()) {
	s.beginEntry(0, nil)
	s.scratch.hasNoBudget = true
	do()
	s.endEntry()
}

// endOpenMoves ends all open moves of a group. The group owns the ranges for which isKept returns
// true, and deletes those of the others.
func (s *State) endOpenMoves(isKept func(OpenMove) bool) error {
	for _, o := range slices.Collect(s.OpenMoves) {
		m := rangeMove{number: o.Number, ranges: o.Ranges}
		if err := s.runStep(func() *leasepb.Result {
			switch kept := isKept(o); {
			case o.IsFrozen && kept:
				return s.applyThaw(m)
			case o.IsFrozen:
				return s.applyPurge(m)
			case kept:
				return s.applyActivate(m, o.ChunkCount, s.stagedRange(o.Number).checksum)
			}
			return s.applyDiscard(m)
		}); err != nil {
			return fmt.Errorf("end move %d: %w", o.Number, err)
		}
	}
	return nil
}

// runStep runs a step of a move as if it were a log entry. It cancels the requests that the
// step brings back, before they are granted.
func (s *State) runStep(step func() *leasepb.Result) error {
	var result *leasepb.Result
	s.runAsEntry(func() {
		result = step()
		s.cancelQueuedRequests()
	})
	return ResultError(result)
}

// cancelQueuedRequests cancels all queued requests, before grantAvailableLocks could
// grant one.
func (s *State) cancelQueuedRequests() {
	for _, r := range s.queuedRequests.Items() {
		s.endRequest(r, reasonUndone, leasepb.Code_UNAVAILABLE)
	}
}

// startTTLsOfHolders starts the TTL of leases with a lock. The home group of a one-shot lease
// starts it with the commit of the first grant, which its surviving log may lack.
func (s *State) startTTLsOfHolders() {
	for _, l := range s.leases.Items() {
		if l.uses.held > 0 && !l.ttlStarted {
			s.startLeaseTTL(s.mutableLease(l))
		}
	}
}

func (s *State) abortPendingTransactions() { s.abortTransactions(s.transactions.Items()) }

// abortTransactions aborts pending transactions, as far as the budget of the entry allows.
func (s *State) abortTransactions(pending []*transaction) {
	for _, t := range pending {
		if s.remainingReleases() == 0 {
			return
		}
		l := s.mustMutableLease(t.lease)
		s.abortTransaction(l, t, AttemptResult{refusalCode: leasepb.Code_UNAVAILABLE})
		s.removeUnusedOneShot(l)
	}
}

// Survivors is what CombineSurvivors has made of the groups of a cluster.
type Survivors struct {
	State *State
	// Moves were under way, in order of number.
	Moves []SurvivingMove
	// LostRanges are in none of the groups, and begin empty.
	LostRanges []HashRange
	// FinishedTransactions were committed, but not yet known to all groups.
	// AbortedTransactions were not committed.
	FinishedTransactions, AbortedTransactions int
}

// SurvivingMove is a move that was under way.
type SurvivingMove struct {
	Number uint64
	// Group is the index of the group whose content of the range counts.
	Group int
}

// CombineSurvivors merges the states of a cluster's groups into the first state of a new
// cluster. Each state is that of a log which survived the loss of some nodes. Such a log may lack
// its last entries, so the states may be of different moments, and contradict each other:
// several groups can have a range, or none. The latest content counts, and locks of leases
// without a record are released. The given states must not be used afterwards.
//
// least is the caller's bound for all tokens that were ever granted, and becomes the counter. If the states prove it
// too small, as they do for 0, the counter grows by CounterJump instead.
func CombineSurvivors(groups []*State, least uint64) (Survivors, error) {
	var out Survivors
	owned, moves := latestRanges(groups)
	out.Moves = moves
	var all hashRanges
	for i, s := range groups {
		s.runAsEntry(s.cancelQueuedRequests)
		if err := s.keepRanges(owned[i]); err != nil {
			return out, fmt.Errorf("group %d of %d: %w", i+1, len(groups), err)
		}
		all = all.withRanges(s.activeRanges)
		for t := range s.transactions.Scan {
			if t.isPending() {
				out.AbortedTransactions++
			} else {
				out.FinishedTransactions++
			}
		}
	}
	if lost := wholeHashSpace.withoutRanges(all); len(lost) > 0 {
		empty := New()
		empty.isInitialized, empty.activeRanges = true, lost
		out.LostRanges, groups = lost, append(slices.Clone(groups), empty)
	}
	var err error
	out.State, err = mergeGroups(groups, least)
	return out, err
}

// CombineBackups is CombineSurvivors for snapshots of all groups, between which no move was committed. A
// group that serves a range then has its content: a copy of the range elsewhere may be of a later moment,
// and contain one lock of a multi-lock.
func CombineBackups(groups []*State, least uint64) (*State, error) {
	for _, s := range groups {
		for _, m := range slices.Collect(s.OpenMoves) {
			isServed := slices.ContainsFunc(groups, func(o *State) bool { return o.activeRanges.overlapsWith(m.Ranges) })
			if !m.IsFrozen && isServed {
				move := rangeMove{number: m.Number, ranges: m.Ranges}
				if err := s.runStep(func() *leasepb.Result { return s.applyDiscard(move) }); err != nil {
					return nil, err
				}
			}
		}
	}
	all, err := CombineSurvivors(groups, least)
	if err == nil && len(all.LostRanges) > 0 {
		err = errors.New("no group of the backup has some of the namespaces")
	}
	return all.State, err
}

// WithoutLeases returns a state without leases, whose locks keep only their ranks and histories. All its tokens will
// be greater than those of s.
func (s *State) WithoutLeases() *State {
	empty := New()
	empty.isInitialized, empty.activeRanges, empty.format, empty.counter = true, s.activeRanges, s.format, s.counter
	empty.raiseIndexes()
	empty.copyRanks(s)
	empty.copyHistories(s)
	empty.openHistories()
	return empty
}

// rangeVersion is the content that a group has of a range. moveNumber is that of the last move of
// the range that this group knows: it has served the range since then, or the content is what the
// move has frozen.
type rangeVersion struct {
	ranges     hashRanges
	group      int
	moveNumber uint64
}

// latestRanges returns for each group the ranges of which it has the latest content, and who
// has that of each open move. The numbers of moves only grow, and a frozen range does not
// change (R1, R7). So a range that was served after a move is later than what that move has
// frozen, and the two copies of a frozen range are equal.
func latestRanges(groups []*State) (owned []hashRanges, moves []SurvivingMove) {
	var versions []rangeVersion
	for i, s := range groups {
		neverMoved := s.activeRanges
		for _, e := range s.endedMoves {
			part := hashRanges{e.HashRange}
			part = part.withoutRanges(wholeHashSpace.withoutRanges(s.activeRanges))
			neverMoved = neverMoved.withoutRanges(part)
			versions = append(versions, rangeVersion{ranges: part, group: i, moveNumber: e.number})
		}
		versions = append(versions, rangeVersion{ranges: neverMoved, group: i})
	}
	for i, s := range groups { // behind what the groups have served since the same move
		for m := range s.OpenMoves {
			if m.IsFrozen || m.CanActivate {
				versions = append(versions, rangeVersion{ranges: m.Ranges, group: i, moveNumber: m.Number})
			}
		}
	}
	slices.SortStableFunc(versions, func(a, b rangeVersion) int { return cmp.Compare(b.moveNumber, a.moveNumber) })
	owned = make([]hashRanges, len(groups))
	var taken hashRanges
	latest := make(map[uint64]int) // group with the latest content of a move's range
	for _, v := range versions {
		part := v.ranges.withoutRanges(taken)
		owned[v.group], taken = owned[v.group].withRanges(part), taken.withRanges(part)
		if _, known := latest[v.moveNumber]; !known && len(part) > 0 {
			latest[v.moveNumber] = v.group
		}
	}
	for _, s := range groups {
		for m := range s.OpenMoves {
			if by, known := latest[m.Number]; known {
				moves = append(moves, SurvivingMove{Number: m.Number, Group: by})
			}
		}
	}
	slices.SortFunc(moves, func(a, b SurvivingMove) int { return cmp.Compare(a.Number, b.Number) })
	return owned, slices.Compact(moves)
}

// keepRanges ends all open moves of a group, and deletes its content outside some ranges.
func (s *State) keepRanges(kept hashRanges) error {
	if err := s.endOpenMoves(func(m OpenMove) bool { return kept.overlapsWith(m.Ranges) }); err != nil {
		return err
	}
	s.runAsEntry(func() { continueUnfinished{}.apply(s) })
	outdated := rangeMove{number: math.MaxUint64, ranges: s.activeRanges.withoutRanges(kept)}
	if len(outdated.ranges) == 0 {
		return nil
	}
	for _, step := range []func(rangeMove) *leasepb.Result{s.applyFreeze, s.applyPurge} {
		if err := s.runStep(func() *leasepb.Result { return step(outdated) }); err != nil {
			return fmt.Errorf("delete an outdated range: %w", err)
		}
	}
	return nil
}

// SplitOff takes the records of some ranges out of the state. The result is the first state of a
// group that has these ranges.
func (s *State) SplitOff(ranges []*leasepb.HashRange) (*Snapshot, error) {
	m := rangeMove{number: uint64(len(s.frozenRanges)) + 1, ranges: newHashRanges(ranges)}
	if err := s.runStep(func() *leasepb.Result { return s.applyFreeze(m) }); err != nil {
		return nil, err
	}
	part := s.FrozenRange(m.number).state
	part.isInitialized = true
	return part.Snapshot(), nil
}
