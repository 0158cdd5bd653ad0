package lease

import (
	"bytes"
	"cmp"
	"math"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// The work of a log entry is bounded, because the group's other work waits while an entry
// is applied, even the leader's heartbeats. Apply counts the records that an entry
// touches. An entry that uses up its budget
//
//   - returns a result with More if its proposer waits for the whole result: a release, a
//     forced release, a Drop. The leader proposes the same command again before it answers;
//   - otherwise adds unfinishedWork to the state: an ended lease that still has lock entries
//     here, or a lock that may have a request to grant in its queue. The leader proposes
//     ContinueUnfinished while there is unfinished work, also after an election or a move.
//
// Steps of moves have no budget. Their cost depends on the size of the moved ranges,
// which NextMoveBatch bounds.

// defaultRecordBudget is the number of records that an entry may touch: some 10 ms of
// work. An entry completes the request that it has begun, even beyond the budget.
const defaultRecordBudget = 2048

// maxBudgetOverrun is the number of records that an entry may touch beyond its budget:
// the last request or transaction that it grants or ends, with the requests that depend
// on one of its locks.
const maxBudgetOverrun = maxDependentRequests * 4 * MaxLocksPerAcquire

// maxDependentRequests bounds the queued requests of a lease that depend on one lock
// which the lease holds. They are cancelled when the lock is released.
const maxDependentRequests = 64

// RemainingCommand returns the command that continues one of which an entry has done only a
// part. part is the result of that entry. The home groups must know part.UnnotedLosses
// before the command is proposed.
func RemainingCommand(cmd *leasepb.Command, part *leasepb.Result) *leasepb.Command {
	rest := proto.CloneOf(cmd)
	if f := rest.GetForceRelease(); f != nil {
		f.LastToken, f.NotedToken = part.LastToken, max(f.NotedToken, part.NotedToken)
	}
	return rest
}

// SetRecordBudget sets how many records an entry may touch; 0 means the default. All
// replicas must have the same budget. Simulations use small ones, so that most commands
// need several entries.
func (s *State) SetRecordBudget(records int) { s.recordBudget = cmp.Or(records, defaultRecordBudget) }

// SetLaneBudget sets how many bytes the records of lanes may take; 0 means the default. All replicas of a group must
// have the same value, so only tests set another one.
func (s *State) SetLaneBudget(bytes int64) { s.laneBudget = cmp.Or(bytes, defaultLaneBudget) }

func (s *State) countTouchedRecords(records int) { s.scratch.touchedRecords += records }

// isBudgetExhausted reports whether the entry must leave its remaining work to later
// entries.
func (s *State) isBudgetExhausted() bool {
	return s.hasBudget() && s.scratch.touchedRecords >= s.recordBudget
}

// hasBudget reports whether the work of the current entry is limited.
func (s *State) hasBudget() bool {
	return !s.scratch.hasNoBudget && !s.followsOldRule(oldUnboundedWork)
}

// remainingReleases returns how many more holders the entry may remove. Half of the
// budget is for the released locks, which are then deleted or granted to others. Recording a
// hold in the history is work of the other half.
func (s *State) remainingReleases() int {
	if !s.hasBudget() {
		return math.MaxInt
	}
	return max(0, s.recordBudget/2-s.scratch.touchedRecords-s.scratch.recordedHolds)
}

// unfinishedWork is an ended lease, or a lock, for which an earlier entry had no budget
// left.
type unfinishedWork struct {
	number uint64 // of the group's counter; the smallest is continued first
	lease  ID
	lock   lockName
}

func lessUnfinishedWork(a, b unfinishedWork) bool {
	return cmp.Or(cmp.Compare(a.number, b.number), bytes.Compare(a.lease[:], b.lease[:]), a.lock.compare(b.lock)) < 0
}

func (l *lockRecord) unfinishedWork() unfinishedWork {
	return unfinishedWork{number: l.unfinishedNumber, lock: l.name}
}

func (e *endedLease) unfinishedWork() unfinishedWork {
	return unfinishedWork{number: e.unfinishedNumber, lease: e.id}
}

// HasUnfinishedWork reports whether the leader must propose ContinueUnfinished.
func (s *State) HasUnfinishedWork() bool { return s.derived.unfinishedWork.Len() > 0 }

// addUnfinishedLock records that grantAvailableLocks has not reached the end of a lock's
// queue.
func (s *State) addUnfinishedLock(lock *lockRecord) {
	if lock.unfinishedNumber == 0 {
		lock.unfinishedNumber = s.nextNumber()
		s.derived.unfinishedWork.Set(lock.unfinishedWork())
	}
}

func (s *State) removeUnfinishedLock(lock *lockRecord) {
	if lock.unfinishedNumber != 0 {
		s.derived.unfinishedWork.Delete(lock.unfinishedWork())
		lock.unfinishedNumber = 0
	}
}

// continueUnfinished continues unfinished work, the oldest first, as far as the budget
// allows.
type continueUnfinished struct{ *leasepb.ContinueUnfinished }

func (continueUnfinished) validate() string { return "" }

// apply releases further locks of ended leases, and schedules the unfinished locks, whose queues are served at the end
// of the entry.
func (continueUnfinished) apply(s *State) *leasepb.Result {
	var unfinished []unfinishedWork
	for work := range s.derived.unfinishedWork.Scan {
		if unfinished = append(unfinished, work); len(unfinished) >= s.remainingReleases() {
			break
		}
	}
	for _, work := range unfinished {
		switch {
		case s.remainingReleases() == 0:
			return &leasepb.Result{}
		case work.lock == lockName{}:
			s.releaseEndedLease(s.mustMutableLease(work.lease))
		default:
			s.countTouchedRecords(1)
			s.scheduleRecheck(s.mutableLock(work.lock))
		}
	}
	return &leasepb.Result{}
}
