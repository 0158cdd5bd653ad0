package lease

import (
	"fmt"
	"iter"

	"github.com/tidwall/btree"

	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
)

// State is the replicated state of a group: its leases, locks and queues. The package comment has the rules that it
// keeps.
//
// Replicas that apply the same entries must reach the same state, also when they run different releases, and when a
// later release replays the log. So a change of what Apply does with an existing command needs a new format, and the
// old rule must stay (old_formats.go). Otherwise two replicas can disagree about who holds a lock.
//
// Its data are of three kinds. replicatedState is what a snapshot stores. derived has indexes and totals, which are
// rebuilt from that. outcome and scratch are valid for one entry.
type State struct {
	replicatedState
	derived derivedState
	// generation grows with every snapshot. A record of an older generation may be part
	// of a snapshot, and is copied before a change.
	generation uint64
	// recordBudget and laneBudget differ from their defaults only in tests.
	recordBudget int
	laneBudget   int64   // in bytes
	outcome      Outcome // of the current or last entry
	scratch      applyScratch
	stream       *recordStream // of the move that this replica copies ahead, or nil
}

// replicatedState is the part of a State that a snapshot contains.
type replicatedState struct {
	// format is the newest format that an applied command needed. A version that supports
	// it can read the snapshot.
	format        uint64
	activeRanges  hashRanges
	isInitialized bool // ClaimInitialRanges has no effect any more
	// Moves that have ended or are open here (R1). Each list is in order, and never
	// changed in place.
	endedMoves   endedMoves
	frozenRanges []*ExportedRange
	stagedRanges []*stagedRange
	// abandonedRanges have keys that a move has left behind, and that are yet to be deleted.
	abandonedRanges hashRanges
	clock           recordClock
	// inheritedRoom is what moves have added to the limits for keys.
	inheritedRoom keyRoom
	// counter is the last number given to an event, a token or an idempotency key (R16).
	// It never goes back.
	counter     uint64
	lockIndexes lockIndexes
	tickets     ticketBounds
	// lastArrivalNumber is the arrival number of the last request that was queued.
	lastArrivalNumber uint64

	leases         *btree.BTreeG[*lease]
	locks          *btree.BTreeG[*lockRecord]
	queuedRequests *btree.BTreeG[*queuedRequest]
	transactions   *btree.BTreeG[*transaction]
	endedLeases    *btree.BTreeG[*endedLease]
	keyRecords     *keyTable
	lanes          *btree.BTreeG[*laneRecord]
	history        *lockhistory.Table
}

// applyScratch is the working memory of one Apply.
type applyScratch struct {
	entryIndex      uint64 // only for the messages of a panic
	command         *leasepb.Command
	keyHash         *KeyHash // of the command's idempotency key, while its request may still wait
	startNumber     uint64   // of an earlier send of the superseding acquire, or 0
	locksToRecheck  []*lockRecord
	indexedCount    int                    // the first changed locks of the outcome, which have their new index
	counterBefore   uint64                 // when locks last got an index, or when the entry began
	requestedLocks  []requestedLock        // of the acquire
	grantedEntries  []*lockEntry           // granted by the command, in the order of the request
	releasedEntries []*lockEntry           // released by the command
	remoteReleases  []remoteLeaseNamespace // remote leases that may have lost locks
	endsHold        bool                   // of the release, or of the batch's current operation
	touchedRecords  int
	recordedHolds   int  // in the history
	hasNoBudget     bool // for steps of moves and for restores
	// droppedResult is the memory of a result that is dropped, and so need not list grants and released locks.
	droppedResult leasepb.Result
	dropsResult   bool
	lookupKeys    lookupKeys
	hints         pathHints
}

// pathHints remember where the last search of a tree has ended. An operation visits its lease, lock and holder
// several times, and the later visits then need hardly any comparison. A wrong hint only costs time.
type pathHints struct {
	lease, lock, lockEntry btree.PathHint
}

// lookupKeys contains the search keys of the trees, so that a look-up allocates no
// memory.
type lookupKeys struct {
	namespace     namespaceUsage
	lease         lease
	lock          lockRecord
	lockEntry     lockEntry
	queuedRequest queuedRequest
	transaction   transaction
	intent        intent
	lane          laneRecord
	endedLease    endedLease
}

// New returns the state of a new group. It owns no ranges, and refuses all commands
// except ClaimInitialRanges and the steps of moves.
func New() *State {
	return &State{
		recordBudget: defaultRecordBudget,
		laneBudget:   defaultLaneBudget,
		replicatedState: replicatedState{
			format:         firstFormat,
			leases:         newOrderedTree(lessLease),
			locks:          newOrderedTree(lessLockRecord),
			queuedRequests: newOrderedTree(lessQueuedRequest),
			transactions:   newOrderedTree(lessTransaction),
			endedLeases:    newOrderedTree(lessEndedLease),
			keyRecords:     newKeyTable(),
			lanes:          newOrderedTree(lessLaneRecord),
			history:        lockhistory.New(),
		},
		derived: newDerivedState(),
	}
}

func newOrderedTree[T any](less func(a, b T) bool) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(less, btree.Options{NoLocks: true})
}

// itemsFrom yields the items of a tree from a key on.
func itemsFrom[T any](tree *btree.BTreeG[T], key T) iter.Seq[T] {
	return func(yield func(T) bool) { tree.Ascend(key, yield) }
}

// firstOf returns the first item of a sequence, or the zero value.
func firstOf[T any](items iter.Seq[T]) (first T) {
	items(func(item T) bool {
		first = item
		return false
	})
	return first
}

// Outcome is the result of an entry, and the work that the entry leaves to the leader, because it needs a clock or
// another group. Its slices are valid until the next Apply.
type Outcome struct {
	Result *leasepb.Result
	// Events are in order of Index.
	Events []Event
	// Timers must be started and stopped by the leader, in this order. It need not start those of keys and lanes,
	// because AgeRecords ends them (R37), except under oldRecordTimers.
	Timers []TimerChange
	// AttemptResults are the results of attempts that waited before this entry.
	AttemptResults []AttemptResult
	// LeftPlaces may be remembered by the leader, for callers that return (R43).
	LeftPlaces []LeftPlace
	// TransactionsToCoordinate must be coordinated by the leader. DecidedTransactions are
	// no longer pending here.
	TransactionsToCoordinate, DecidedTransactions []TransactionID
	// EmptyRemoteLeases must be reported to the home groups of the leases. IdleRemoteLeases have lost
	// their last lock in a namespace, and keep their record.
	EmptyRemoteLeases, IdleRemoteLeases []EmptyRemoteLease
	// EndedLeases must be reported to other groups. FullyReleasedLeases have no locks
	// left in any group.
	EndedLeases         []ID
	FullyReleasedLeases []FullyReleasedLease
	// ActiveRangesChanged is set if a move has changed the active ranges. The leader must
	// then check all the work that it tracks.
	ActiveRangesChanged bool

	changedLocks []*lockRecord // returned by mutableLock
}

// Apply applies a log entry with its index and term. The index has no influence on the
// result, because clients see numbers of the group's own counter (R16).
func (s *State) Apply(index, term uint64, cmd *leasepb.Command) Outcome {
	s.beginEntry(index, cmd)
	s.outcome.Result = s.applyOperation(term, cmd)
	if a := cmd.GetAcquire(); a.GetForLockGroup() {
		s.outcome.Result.IsLeaseRemote = !s.OwnsHash(IDFromBytes(a.Lease).HomeHash())
	}
	s.endEntry()
	return s.outcome
}

// ApplyWithoutResult is Apply for a replica at which no request waits for the entry. It makes the
// same changes with fewer allocations, and the outcome has no Result.
func (s *State) ApplyWithoutResult(index, term uint64, cmd *leasepb.Command) Outcome {
	s.beginEntry(index, cmd)
	s.scratch.dropsResult = true
	s.applyOperation(term, cmd)
	s.endEntry()
	return s.outcome
}

// newResult returns the empty result of the entry. It may be called once.
func (s *State) newResult() *leasepb.Result {
	if !s.scratch.dropsResult {
		return new(leasepb.Result)
	}
	return &s.scratch.droppedResult
}

// beginEntry resets the working memory, and raises the format of the group if the command names a newer one.
func (s *State) beginEntry(index uint64, cmd *leasepb.Command) {
	s.outcome = Outcome{
		Events:       reused(s.outcome.Events),
		Timers:       reused(s.outcome.Timers),
		changedLocks: reused(s.outcome.changedLocks),
	}
	s.scratch = applyScratch{
		entryIndex:      index,
		command:         cmd,
		endsHold:        cmd.GetEnding().GetEndsHold(),
		counterBefore:   s.counter,
		locksToRecheck:  reused(s.scratch.locksToRecheck),
		requestedLocks:  reused(s.scratch.requestedLocks),
		grantedEntries:  reused(s.scratch.grantedEntries),
		releasedEntries: reused(s.scratch.releasedEntries),
	}
	if newer := cmd.GetFormat(); newer > s.format {
		s.format = newer
		if s.counter > 0 {
			s.nextNumber() // the indexes of the locks must grow
		}
		s.raiseIndexes()
	}
}

// maxReusedItems bounds the lists that one entry leaves to the next. Those of a full batch fit.
const maxReusedItems = 3 * MaxBatchOperations

// reused empties a slice and keeps its memory, unless one large entry would then pin that memory for ever.
func reused[T any](list []T) []T {
	if cap(list) > maxReusedItems {
		return nil
	}
	return list[:0]
}

// endEntry does the work that the changes of an entry have made necessary.
func (s *State) endEntry() {
	s.grantAvailableLocks()
	s.removeEmptyRemoteLeases()
}

// applyOperation makes the checks that all commands have in common, and applies the command. One with an idempotency
// key or a number takes a detour through its record, so that a retry returns the first result (R8, R27).
func (s *State) applyOperation(term uint64, cmd *leasepb.Command) *leasepb.Result {
	op := operationOf(cmd)
	if refusal := s.refuseInapplicable(term, cmd, op); refusal != nil {
		return refusal
	}
	if r, ok := op.(release); ok && r.Step != leasepb.ReleaseStep_RELEASE_STEP_NONE {
		result := s.applyReleaseStep(cmd.Key, r)
		result.HasIdempotencyKey = ResultError(result) == nil
		return result
	}
	if cmd.Key != nil {
		result := s.applyWithKey(cmd.Key, op.(keyedOperation))
		result.HasIdempotencyKey = ResultError(result) == nil
		return result
	}
	if keyed, ok := op.(keyedOperation); ok && cmd.Request != nil && !s.followsOldRule(oldNoNumberedRequests) {
		return s.applyNumbered(cmd, keyed)
	}
	return op.apply(s)
}

// refuseInapplicable returns a refusal if a command is malformed, comes from a former leader or belongs to another
// group, else nil. op is nil if the command has no operation.
func (s *State) refuseInapplicable(term uint64, cmd *leasepb.Command, op operation) *leasepb.Result {
	if problem := validateKey(cmd.GetKey(), op); problem != "" {
		return refuseWith(leasepb.Code_INVALID, problem)
	}
	if op == nil {
		return refuseWith(leasepb.Code_INVALID, "the command has no operation")
	}
	if problem := op.validate(); problem != "" {
		return refuseWith(leasepb.Code_INVALID, problem)
	}
	if cmd.Term != term {
		if timed, ok := op.(timedOperation); cmd.Term != 0 || ok && timed.isLeaderOnly() {
			// The proposer no longer led the group when the command was appended. Its timers are void: it could
			// expire a lease that another leader has renewed since (R-time).
			return refuseWith(leasepb.Code_DROPPED, "proposed by the leader of another term")
		}
	}
	if placed, ok := op.(placedOperation); ok {
		return placed.ownership(s).refusal()
	}
	return nil
}

// nextNumber advances the counter from which tokens, events and the indexes of locks get their numbers (R16).
func (s *State) nextNumber() uint64 {
	s.counter++
	return s.counter
}

// panicInconsistent stops the replica, because its state contradicts itself.
func (s *State) panicInconsistent(format string, args ...any) {
	problem := fmt.Sprintf(format, args...)
	panic(fmt.Sprintf("lease: inconsistent state at log entry %d: %s", s.scratch.entryIndex, problem))
}

// Counter returns the last number given to an event, a token or an idempotency key. It
// never goes back.
func (s *State) Counter() uint64 { return s.counter }

// Format returns the newest format that an applied command needed. Its rules apply to all
// commands, so that replicas of different versions reach the same state.
func (s *State) Format() uint64 { return s.format }

// Stats contains the totals of a group.
type Stats struct {
	Namespaces      int // with a lock or a lease
	Leases          int
	Locks           int   // held, waited for, reserved, closed, or with a rank
	HeldLocks       int   // locks with a holder
	LockHolders     int   // leases that hold a lock, summed over the locks
	Waiters         int   // entries in queues; a request for any lock counts once
	LockDelays      int   // that run now, without the minimum holds of present holders
	IdempotencyKeys int   // remembered or pending, with those of numbered requests
	Bytes           int64 // memory of the records, which the quota of a group limits
	KeyBytes        int64 // memory of the keys, which Bytes does not include
	// Transactions are those of leases with their home here, EndedLeases are not yet
	// acknowledged by all groups, and Intents are locks reserved here.
	Transactions, EndedLeases, Intents int
	// Lanes have a record here. LaneBytes is the memory of these records, which Bytes does not include.
	Lanes     int
	LaneBytes int64
	// HistoryBytes is the memory of the locks' histories, which Bytes does not include.
	HistoryBytes int64
	// KeptRunBytes is the part of HistoryBytes that the last runs of closed locks have beyond the history's budget.
	KeptRunBytes int64
	// OpenMoves are frozen or staged. The other totals include only their copied keys and lanes.
	OpenMoves int
	// FirstQueuedAtUnixMs is the time at which the oldest waiting request was queued, and 0 if
	// there is none.
	FirstQueuedAtUnixMs int64
	// FirstJobQueuedAtUnixMs is the same without the standbys of leader elections.
	FirstJobQueuedAtUnixMs int64
}

// Stats returns the totals, at a cost that hardly grows with them.
func (s *State) Stats() Stats {
	var firstQueuedAt int64
	if r, isWaiting := s.queuedRequests.Min(); isWaiting {
		firstQueuedAt = r.queuedAtMillis
	}
	firstJob, _ := s.derived.jobWaits.Min() // the zero value if there is none
	return Stats{
		Namespaces:      s.derived.namespaces.Len(),
		Leases:          s.leases.Len() - s.derived.remoteLeaseCount,
		Locks:           s.locks.Len(),
		HeldLocks:       s.derived.heldLockCount,
		LockHolders:     s.derived.lockEntries.Len() - s.derived.waiterCount,
		Waiters:         s.derived.waiterCount - s.derived.furtherAlternatives,
		LockDelays:      s.derived.lockDelays.Len() - s.derived.rankCount - s.derived.holdsBesideHolders,
		IdempotencyKeys: s.keyRecords.Len(),
		Bytes:           s.stateBytes(),
		KeyBytes:        s.keyBytesApart(),

		Transactions: s.transactions.Len(), EndedLeases: s.endedLeases.Len(), Intents: s.derived.intents.Len(),
		Lanes: s.lanes.Len(), LaneBytes: s.derived.laneMemoryBytes, HistoryBytes: s.history.Bytes(),
		KeptRunBytes: s.history.KeptBytes(),
		OpenMoves:    len(s.frozenRanges) + len(s.stagedRanges), FirstQueuedAtUnixMs: firstQueuedAt,
		FirstJobQueuedAtUnixMs: firstJob.queuedAtMillis,
	}
}
