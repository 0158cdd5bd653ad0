package lease

import (
	"cmp"
	"math"
	"strings"

	"github.com/cespare/xxhash/v2"

	"lockd/lease/leasepb"
)

func lockNameOf(ref *leasepb.LockRef) lockName {
	return lockName{namespace: ref.GetNamespace(), lock: ref.GetLock()}
}

type lockName struct {
	namespace, lock string
}

// compare orders locks by namespace, then name, by bytes (R17).
func (n lockName) compare(o lockName) int {
	if c := strings.Compare(n.namespace, o.namespace); c != 0 {
		return c
	}
	return strings.Compare(n.lock, o.lock)
}

func (n lockName) lockRefMessage() *leasepb.LockRef {
	return &leasepb.LockRef{Namespace: n.namespace, Lock: n.lock}
}

func (n lockName) String() string { return n.namespace + "/" + n.lock }

// maxWaitersPerLock bounds the queue of one lock.
const maxWaitersPerLock = 100_000

// lockRecord is the record of a lock that has a holder, a queue, an intent, a barrier, a rank, a lock-delay or
// unfinished work (limit_work.go). Other locks have no record.
//
// Two checks decide every grant. hasRoomFor is about safety: it compares the request with the holders, and with what
// may stand for one, such as the intent of a transaction or the lock-delay of an expired lease. isNextInQueue is about
// fairness. A command that may have made room grants nothing itself. It calls scheduleRecheck, and at the end of the
// entry grantAvailableLocks serves the queue, or deletes the record if it is unused.
//
// A snapshot may share the record, so change only one that mutableLock has returned.
type lockRecord struct {
	name    lockName
	holders entryList  // in order of token
	queue   *waitQueue // nil if no request waits
	// lastToken is the last token that was granted, or may have been. If the record was deleted and created
	// again, lastToken is a number that is not below that token.
	lastToken uint64
	// intent is set while a transaction has reserved the lock.
	intent *intent
	// slots is set while the lock has a pool or a taken slot (slot.go).
	slots *slotTable
	// barrier is set while a forced release waits for other groups (release_barrier.go). It is never changed in place.
	barrier *lockDelay
	// newest is set once a superseding acquire was queued or granted (acquire_supersede.go).
	newest *newestRequest
	// lockDelays are the lock-delays that run, with the minimum holds of the holders, in order of index. Records of
	// snapshots and moves share the list, so it is replaced, and never changed.
	lockDelays  []*lockDelay
	usedPermits int32 // of all holders and lock-delays
	// permitLimit is the limit of a permit lock while any entry, intent or lock-delay
	// needs permits, else 0. After a resize, holders may have more permits.
	permitLimit      int32
	permitEntryCount int32 // entries, intents and lock-delays that need permits
	changeNoted      bool  // the lock waits in Outcome.changedLocks for its new index
	// recheckScheduled is set while the lock is in applyScratch.locksToRecheck.
	recheckScheduled bool
	index            uint64 // of the last change, set at the end of the entry
	// unfinishedNumber is the number of the lock's unfinishedWork, or 0.
	unfinishedNumber uint64
	generation       uint64 // see State.generation
}

// lockRecord returns the record of a lock for reading, or nil.
func (s *State) lockRecord(name lockName) *lockRecord {
	s.scratch.lookupKeys.lock.name = name
	lock, _ := s.locks.GetHint(&s.scratch.lookupKeys.lock, &s.scratch.hints.lock)
	return lock
}

// mutableLock returns the record of a lock for a change, and creates it if there is none.
// The lock gets a new index, by which a blocking read notices the change. That is no index of the raft log.
func (s *State) mutableLock(name lockName) *lockRecord {
	lock := s.mutableLockSameIndex(name)
	s.noteLockChange(lock)
	return lock
}

// mutableLockSameIndex is mutableLock for changes that clients cannot see.
func (s *State) mutableLockSameIndex(name lockName) *lockRecord {
	lock := s.lockRecord(name)
	switch {
	case lock == nil:
		n := s.mutableNamespace(name.namespace)
		n.lockCount++
		name.namespace = n.name // all locks of a namespace share one string
		lock = &lockRecord{name: name, lastToken: s.indexOfRemovedLock(name), generation: s.generation}
		s.locks.SetHint(lock, &s.scratch.hints.lock)
	case lock.generation != s.generation:
		clone := *lock
		clone.holders = lock.holders.clone()
		clone.queue = lock.queue.clone()
		clone.slots = lock.slots.clone()
		clone.generation = s.generation
		lock = &clone
		s.locks.Set(lock)
	}
	return lock
}

// isUnused reports whether the record of the lock can be deleted.
func (l *lockRecord) isUnused() bool {
	return l.holders.len() == 0 && l.queue == nil && len(l.lockDelays) == 0 && !l.isReserved() &&
		l.unfinishedNumber == 0 && l.rank() == nil
}

// hasRoomFor reports whether the holders, intent, barrier and lock-delays allow one more
// holder. It ignores the queue.
func (l *lockRecord) hasRoomFor(mode leasepb.Mode, permits int32) bool {
	if l.intent != nil {
		return false // the transaction may still commit, and make its lease a holder (R9)
	}
	if l.barrier != nil {
		return false // a forced release waits for other groups (R24)
	}
	switch inUse, isTaken := l.modeInUse(); {
	case !isTaken:
		return true
	case inUse != mode:
		return false
	}
	return mode == modeShared || mode == modePermit && l.usedPermits+permits <= l.permitLimit
}

// modeInUse returns the mode in which the lock is held, or stays taken by a lock-delay
// (R14).
func (l *lockRecord) modeInUse() (mode leasepb.Mode, isTaken bool) {
	if len(l.lockDelays) > 0 {
		return l.lockDelays[0].mode, true
	}
	if first := l.holders.firstEntry(); first != nil {
		return first.mode, true
	}
	return 0, false
}

// canGrantNow reports whether a new request can be granted immediately. Requests are granted
// in order of arrival. The only exception is a shared request: it may pass shared
// requests at the head of the queue that wait only for other locks.
func (l *lockRecord) canGrantNow(want requestedLock) bool {
	return l.hasRoomFor(want.mode, want.permits) && l.isNextInQueue(want.mode, math.MaxUint64)
}

// isNextInQueue reports whether no earlier request must be granted before the one with
// this arrival number.
func (l *lockRecord) isNextInQueue(mode leasepb.Mode, arrival uint64) bool {
	if mode == modeShared {
		return l.queue.onlySharedBefore(arrival)
	}
	first := l.queue.firstEntry()
	return first == nil || first.arrivalNumber >= arrival
}

func (l *lockRecord) enqueueEntry(entry *lockEntry) {
	if l.queue == nil {
		l.queue = new(waitQueue)
	}
	l.queue.listFor(entry).insertEntry(entry)
}

// dequeueEntry removes an entry from the queue, and returns false if the entry is not
// there.
func (l *lockRecord) dequeueEntry(entry *lockEntry) bool {
	if l.queue == nil || !l.queue.listFor(entry).removeEntry(entry.arrivalNumber) {
		return false
	}
	if l.queue.len() == 0 {
		l.queue = nil
	}
	return true
}

// resetPassedArrival makes grantFromQueue examine the whole queue again. It is called
// when the lock stops admitting shared holders.
func (l *lockRecord) resetPassedArrival() {
	if l.queue != nil {
		l.queue.passedArrival = 0
	}
}

// countPermitEntry and uncountPermitEntry keep the limit as long as any entry, intent or
// lock-delay needs permits.
func (l *lockRecord) countPermitEntry(mode leasepb.Mode, limit int32) {
	if mode == modePermit {
		l.permitEntryCount++
		l.permitLimit = cmp.Or(l.permitLimit, limit)
	}
}

func (l *lockRecord) uncountPermitEntry(mode leasepb.Mode) {
	if mode != modePermit {
		return
	}
	l.permitEntryCount--
	if l.permitEntryCount == 0 {
		l.permitLimit = 0
	}
}

// isLimitUndecided reports whether only an intent sets the limit. Until its transaction
// is decided, it is not known whether the lock has this limit (R4).
func (l *lockRecord) isLimitUndecided() bool {
	return l.permitEntryCount == 1 && l.intent != nil && !l.intent.alreadyHeld && l.intent.mode == modePermit
}

// scheduleRecheck makes grantAvailableLocks examine the lock at the end of the entry.
func (s *State) scheduleRecheck(lock *lockRecord) {
	if !lock.recheckScheduled {
		lock.recheckScheduled = true
		s.scratch.locksToRecheck = append(s.scratch.locksToRecheck, lock)
	}
}

// grantAvailableLocks grants the locks that the entry has made available, in the order in
// which they were scheduled, and deletes the records of unused locks. Locks for which the
// entry has no budget left become unfinished work.
func (s *State) grantAvailableLocks() {
	// A granted request for several locks adds more of them to this list.
	for i := 0; i < len(s.scratch.locksToRecheck); i++ {
		lock := s.scratch.locksToRecheck[i]
		lock.recheckScheduled = false
		s.dropUnusedSlotTable(lock)
		if !s.grantFromQueue(lock) {
			s.addUnfinishedLock(lock)
			continue
		}
		s.removeUnfinishedLock(lock)
		// A request that has left this queue for another alternative has scheduled the lock again.
		if lock.isUnused() && !lock.recheckScheduled {
			s.deleteLockRecord(lock)
		}
	}
	s.scratch.locksToRecheck = s.scratch.locksToRecheck[:0]
	s.indexChangedLocks()
}

func (s *State) deleteLockRecord(lock *lockRecord) {
	s.locks.DeleteHint(lock, &s.scratch.hints.lock)
	n := s.mutableNamespace(lock.name.namespace)
	n.lockCount--
	s.removeUnusedNamespace(n)
}

// grantFromQueue grants requests from the head of the queue. If a shared request at the
// head still waits for other locks, the shared requests directly behind it are examined
// too, because they do not delay it. Any other request blocks those behind it.
// grantFromQueue returns false if the budget ends first.
func (s *State) grantFromQueue(lock *lockRecord) bool {
	passed := uint64(0) // the arrival number of the last shared request that was skipped
	if lock.queue != nil {
		passed = lock.queue.passedArrival
	}
	for !s.isBudgetExhausted() {
		s.countTouchedRecords(1)
		entry := lock.queue.nextCandidate(passed)
		if entry != nil && lock.exceedsLimit(entry) {
			s.refuseTooLarge(entry)
			continue
		}
		if entry == nil || !lock.hasRoomFor(entry.mode, entry.permits) {
			return true
		}
		r := s.mustQueuedRequest(entry.arrivalNumber)
		s.countTouchedRecords(len(r.requestedLocks))
		switch {
		case s.canGrantRequest(r):
			s.grantQueuedRequest(r)
		case entry.mode != modeShared:
			return true
		default:
			passed = entry.arrivalNumber
			if !s.followsOldRule(oldQueueScan) {
				lock.queue.passedArrival = passed
			}
		}
	}
	return false
}

func lessLockRecord(a, b *lockRecord) bool { return a.name.compare(b.name) < 0 }

// allEntries yields the holders, then the queue.
func (l *lockRecord) allEntries(yield func(*lockEntry) bool) {
	for entry := range l.holders.allEntries {
		if !yield(entry) {
			return
		}
	}
	l.queue.allEntries(yield)
}

// Every lock has an index, and clients wait until the index grows. It is the value of the
// group's counter after the last entry that changed the lock. Every change that clients
// can see needs the record from mutableLock, which also gives the lock a new index, so no
// change can be missed.
//
// Locks without a record have their indexes in one table, where locks with the same hash
// slot share one index. It never goes back, and seldom grows because of another lock.

// lockIndexes has the indexes of the locks without a record. No lock has an index below least.
type lockIndexes struct {
	least   uint64
	removed []uint64 // by hash slot
}

// removedIndexSlots is the number of slots.
const removedIndexSlots = 4096

// noteLockChange gives the lock a new index at the end of the entry.
func (s *State) noteLockChange(lock *lockRecord) {
	if !lock.changeNoted {
		lock.changeNoted = true
		s.outcome.changedLocks = append(s.outcome.changedLocks, lock)
	}
}

// indexChangedLocks gives the changed locks their new index. If the entry has not taken a
// number from the counter, it takes one here, so that the index grows.
func (s *State) indexChangedLocks() {
	scratch, changed := &s.scratch, s.outcome.changedLocks
	if scratch.indexedCount == len(changed) {
		return
	}
	hasOwnIndex := !s.followsOldRule(oldSharedIndex)
	if hasOwnIndex && s.counter == scratch.counterBefore {
		s.nextNumber()
	}
	scratch.counterBefore = s.counter
	for _, lock := range changed[scratch.indexedCount:] {
		lock.changeNoted = false
		if !hasOwnIndex {
			continue
		}
		if lock.isUnused() {
			s.keepRemovedLockIndex(lock.name)
		} else {
			lock.index = s.counter
		}
	}
	scratch.indexedCount = len(changed)
}

// keepRemovedLockIndex stores the index of a lock when its record is deleted.
func (s *State) keepRemovedLockIndex(name lockName) {
	if s.lockIndexes.removed == nil {
		s.lockIndexes.removed = make([]uint64, removedIndexSlots)
	}
	s.lockIndexes.removed[removedIndexSlot(name)] = s.counter
}

func removedIndexSlot(name lockName) uint64 {
	return (HashNamespace(name.namespace)*31 + xxhash.Sum64String(name.lock)) % removedIndexSlots
}

// raiseIndexes raises the indexes of all locks above those that they had in another
// group, in another format, or before a restore (R16).
func (s *State) raiseIndexes() {
	if s.followsOldRule(oldSharedIndex) {
		return
	}
	s.lockIndexes.least = s.counter
	s.scratch.counterBefore = s.counter // later changes of this entry get a greater index
}

// indexOfRemovedLock returns the index of a lock without a record. It is not below any
// token that was granted for the lock.
func (s *State) indexOfRemovedLock(name lockName) uint64 {
	if s.followsOldRule(oldSharedIndex) {
		return s.counter
	}
	if s.lockIndexes.removed == nil {
		return s.lockIndexes.least
	}
	return max(s.lockIndexes.least, s.lockIndexes.removed[removedIndexSlot(name)])
}

// LockIndex returns the index of a lock, which grows with every change that clients can
// see.
func (s *State) LockIndex(namespace, name string) uint64 {
	n := lockName{namespace: namespace, lock: name}
	lock := s.lockRecord(n)
	if lock == nil || s.followsOldRule(oldSharedIndex) {
		return s.indexOfRemovedLock(n)
	}
	return max(s.lockIndexes.least, lock.index)
}

// ChangedLocks yields the locks that the entry has changed. A lock can come twice.
func (o *Outcome) ChangedLocks(yield func(namespace, lock string) bool) {
	for _, record := range o.changedLocks {
		if !yield(record.name.namespace, record.name.lock) {
			return
		}
	}
}
