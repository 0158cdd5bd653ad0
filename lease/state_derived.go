package lease

import (
	"fmt"
	"math"
	"slices"

	"github.com/tidwall/btree"
)

// Apply must find records by more than their names, such as all locks of a lease that has expired, and cannot search
// the whole group for them. So it keeps indexes and totals, which snapshots leave out. A replica that starts from a
// snapshot must arrive at the same ones as a replica that has applied every entry, or the two would decide differently.
// This file rebuilds them, and has functions with which a move takes a record out of them or adds it.

// derivedState is computed from the replicatedState, and changes with it.
type derivedState struct {
	namespaces       *btree.BTreeG[*namespaceUsage]
	namespacesByHash *btree.BTreeG[*namespaceUsage]
	lockEntries      *btree.BTreeG[*lockEntry]
	lockDelays       *btree.BTreeG[*lockDelay]
	intents          *btree.BTreeG[*intent]
	remoteNamespaces *btree.BTreeG[remoteNamespaceKey] // of leases with their home here
	// remoteLeaseNamespaces are the namespaces of this group that remote leases list.
	remoteLeaseNamespaces *btree.BTreeG[remoteNamespaceKey]
	unfinishedWork        *btree.BTreeG[unfinishedWork]
	holdDependencies      *btree.BTreeG[holdDependency]
	jobWaits              *btree.BTreeG[jobWait]
	longLeaseIDs          *btree.BTreeG[ID]
	dayLeaseIDs           *btree.BTreeG[ID]
	jobHolders            *btree.BTreeG[*lockEntry] // see indexJobHolder
	firstRuns             *FirstRuns                // a view of jobHolders; nil if it is outdated
	leasesByMaker         leaseCounts
	// These find the leases that use a namespace other than their home (view_lease_index.go).
	guestEntries           *btree.BTreeG[*lockEntry]
	remoteNamespacesByName *btree.BTreeG[namespaceLease]
	laneRetentions         retentionIndex
	totals
}

type totals struct {
	heldLockCount int
	waiterCount   int
	// furtherAlternatives is the number of queue entries beyond the first of each request for any lock.
	furtherAlternatives int
	remoteLeaseCount    int
	lostLockCount       int   // in the records of all leases
	recordBytes         int64 // size of most records, in bytes (limit_size.go)
	laneBytes           int64 // what the records of lanes take of their budget
	laneMemoryBytes     int64 // with the copies of moves
	holdsBesideHolders  int   // lock-delays with hasHolder
	rankCount           int
	rankBytes           int64 // without their timers, which count as lock-delays
}

func newDerivedState() derivedState {
	return derivedState{
		namespaces:            newOrderedTree(func(a, b *namespaceUsage) bool { return a.name < b.name }),
		namespacesByHash:      newOrderedTree(lessNamespaceHash),
		lockEntries:           newOrderedTree(lessLockEntry),
		lockDelays:            newOrderedTree(lessLockDelay),
		intents:               newOrderedTree(lessIntent),
		remoteNamespaces:      newOrderedTree(lessRemoteNamespaceKey),
		remoteLeaseNamespaces: newOrderedTree(lessRemoteNamespaceKey),
		unfinishedWork:        newOrderedTree(lessUnfinishedWork),
		holdDependencies:      newOrderedTree(lessHoldDependency),
		jobWaits:              newOrderedTree(lessJobWait),
		longLeaseIDs:          newOrderedTree(func(a, b ID) bool { return a.compare(&b) < 0 }),
		dayLeaseIDs:           newOrderedTree(func(a, b ID) bool { return a.compare(&b) < 0 }),
		jobHolders:            newOrderedTree(lessByLockAndToken),
		leasesByMaker:         make(leaseCounts),

		guestEntries:           newGuestIndex(),
		remoteNamespacesByName: newOrderedTree(lessNamespaceLease),
		laneRetentions:         newRetentionIndex(),
	}
}

// deriveIndexes computes the derivedState, which must be empty. It changes no record.
func (s *State) deriveIndexes() {
	for l := range s.leases.Scan {
		s.indexLease(l, indexed)
		if !l.isRemote {
			s.mutableNamespace(l.homeNamespace).leaseCount++
		}
	}
	for lock := range s.locks.Scan {
		s.indexLock(lock, indexed)
		s.mutableNamespace(lock.name.namespace).lockCount++
	}
	s.deriveLockEntries()
	for r := range s.queuedRequests.Scan {
		s.indexQueuedRequest(r, indexed)
	}
	for r := range s.lanes.Scan {
		s.indexLane(r, indexed)
	}
	s.derived.recordBytes = s.computeRecordBytes()
}

// deriveLockEntries indexes the entries of all locks. It sorts them first: inserting them in the order of the locks
// would miss the processor's caches at most comparisons.
func (s *State) deriveLockEntries() {
	for _, e := range s.sortedLockEntries() {
		s.indexLockEntry(e.entry, indexed)
	}
}

// sortedEntry has a copy of its lease's id, so that most comparisons need not follow the pointer.
type sortedEntry struct {
	lease ID
	entry *lockEntry
}

// sortedLockEntries returns the entries of all locks in the order of their index: by lease, then by lock.
func (s *State) sortedLockEntries() []sortedEntry {
	entries := make([]sortedEntry, 0, s.locks.Len())
	for lock := range s.locks.Scan {
		for entry := range lock.allEntries {
			entries = append(entries, sortedEntry{entry.lease, entry})
		}
	}
	slices.SortFunc(entries, func(a, b sortedEntry) int {
		if order := a.lease.compare(&b.lease); order != 0 {
			return order
		}
		return a.entry.lock.compare(b.entry.lock)
	})
	return entries
}

// The functions that index a record add it to the derivedState if change is indexed, and remove it if
// change is unindexed, so that the two directions cannot differ.
const (
	indexed   = 1
	unindexed = -1
)

func changeIndex[T any](tree *btree.BTreeG[T], item T, change int) {
	if change == indexed {
		tree.Set(item)
	} else {
		tree.Delete(item)
	}
}

// indexLease does not count the lease by namespace.
func (s *State) indexLease(l *lease, change int) {
	s.derived.lostLockCount += change * len(l.lostLocks)
	if l.isRemote {
		s.derived.remoteLeaseCount += change
	} else {
		s.derived.leasesByMaker.add(l.madeBy, change)
		s.indexLongLease(l, change)
	}
	s.indexRemoteNamespaces(l, change)
	if l.endRecord != nil {
		changeIndex(s.derived.unfinishedWork, l.endRecord.unfinishedWork(), change)
	}
}

// indexQueuedRequest counts the alternatives of a queued request, and records on which locks it depends.
func (s *State) indexQueuedRequest(r *queuedRequest, change int) {
	s.indexJobWait(r, change)
	if r.wantsAny() {
		s.derived.furtherAlternatives += change * (len(r.requestedLocks) - 1)
	}
	for i := range r.requestedLocks {
		if requested := &r.requestedLocks[i]; !requested.needsGrant {
			changeIndex(s.derived.holdDependencies, r.dependencyOn(requested.lock), change)
		}
	}
}

// deriveInRecords computes the queues of the locks, and the counts in records, which snapshots
// leave out. It returns an error if a record refers to one that does not exist.
func (s *State) deriveInRecords() error {
	if s.lastArrivalNumber > math.MaxInt64 { // a queue needs the number behind each of its entries
		return fmt.Errorf("the last arrival number is %d", s.lastArrivalNumber)
	}
	for r := range s.queuedRequests.Scan {
		if err := s.deriveQueueEntries(r); err != nil {
			return err
		}
	}
	for lock := range s.locks.Scan {
		if err := s.deriveLockCounts(lock); err != nil {
			return err
		}
	}
	for t := range s.transactions.Scan {
		if l := s.leaseRecord(t.lease); t.isPending() && l != nil {
			l.pendingTransactions = append(l.pendingTransactions, t.number)
		}
	}
	return nil
}

func (s *State) deriveQueueEntries(r *queuedRequest) error {
	if len(r.requestedLocks) == 0 {
		return fmt.Errorf("request %d is for no lock", r.arrivalNumber)
	}
	for i := range r.requestedLocks {
		requested := &r.requestedLocks[i]
		lock := s.lockRecord(requested.lock)
		if lock == nil || r.arrivalNumber > s.lastArrivalNumber {
			return fmt.Errorf("request %d is for %v, which has no record, or came after the last one", r.arrivalNumber,
				requested.lock)
		}
		requested.lock = lock.name // all entries share one string
		if requested.needsGrant {
			lock.enqueueEntry(r.newQueueEntry(requested))
		}
	}
	return nil
}

// deriveLockCounts completes a lock that was read from a snapshot. It counts the permits, computes the taken slots,
// gives the entries and the intent the lock's name, and counts the intent in its lease.
func (s *State) deriveLockCounts(lock *lockRecord) error {
	for _, d := range lock.lockDelays {
		lock.usedPermits += d.permits
		lock.countPermitEntry(d.mode, 0)
	}
	for entry := range lock.allEntries {
		entry.lock = lock.name
		lock.countPermitEntry(entry.mode, entry.permitLimit)
		if !entry.isWaiting() {
			lock.usedPermits += entry.permits
		}
	}
	if in := lock.intent; in != nil {
		owner := s.leaseRecord(in.lease)
		if owner == nil {
			return fmt.Errorf("lease %v has an intent on %v and does not exist", in.lease, lock.name)
		}
		in.lock = lock.name
		owner.uses.intents++
		if !in.alreadyHeld {
			lock.countPermitEntry(in.mode, in.permitLimit)
		}
	}
	return lock.deriveSlots()
}

// deriveLeaseCounts counts the holders and queue entries of each lease. It follows deriveIndexes, whose index has them
// in the order of the leases.
func (s *State) deriveLeaseCounts() error {
	for entry := range s.derived.lockEntries.Scan {
		switch owner := s.leaseRecord(entry.lease); {
		case owner == nil:
			return fmt.Errorf("lease %v has an entry for %v and does not exist", entry.lease, entry.lock)
		case entry.isWaiting():
			owner.uses.queued++
		default:
			owner.uses.held++
		}
	}
	return nil
}

// indexLock does not count the lock by namespace, nor index its entries.
func (s *State) indexLock(lock *lockRecord, change int) {
	d := &s.derived
	if lock.holders.len() > 0 {
		d.heldLockCount += change
	}
	d.waiterCount += change * lock.queue.len()
	if lock.intent != nil {
		changeIndex(d.intents, lock.intent, change)
	}
	if lock.barrier != nil {
		changeIndex(d.lockDelays, lock.barrier, change)
	}
	s.indexRank(lock.rank(), change)
	for _, delay := range lock.lockDelays {
		s.indexLockDelay(delay, change)
	}
	if lock.unfinishedNumber != 0 {
		changeIndex(d.unfinishedWork, lock.unfinishedWork(), change)
	}
}
