package lease

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
	"strings"

	"lockd/lease/leasepb"
)

// Some namespaces are about to be copied to another group, and a change during the copy would be lost. So a step of the
// move, the Freeze, takes their records out of the live state, where no command finds them (R7).
//
// This file separates the records that move from those that stay; move_merge.go joins
// them again. The two sides treat each other as different groups, which they may soon be.
// If a lease has locks on both sides, it keeps its record on the side of its home, and
// gets a remote lease on the other side. Both records have the same decision number.

// freezeRanges moves all records in the ranges of a move into an exported range. Its cost
// depends on the size of the ranges, not on that of the group.
//
// The whole group waits for it, so it visits each tree in that tree's order. Locks are ordered by name and their
// entries by lease: moving both together would miss the processor's caches at every entry.
func (s *State) freezeRanges(m rangeMove, copiesAhead bool) {
	s.scratch.hasNoBudget = true
	s.endWorkAcrossSplit(m)
	s.endEntry()
	for _, k := range remoteNamespaceKeysIn(s.derived.remoteLeaseNamespaces, m.ranges) {
		s.removeIdleNamespace(s.leaseRecord(k.lease), k.namespace)
	}
	split := &moveSplit{stayingState: s, movingState: New(), rangeMove: m, decisionNumber: s.nextNumber()}
	s.generation++ // from now on, another goroutine may encode the records that move
	split.movingState.format, split.movingState.activeRanges = s.format, m.ranges
	split.moveLockEntries()
	split.moveNamespaces()
	split.moveHomeLeases()
	split.createRemoteLeases()
	split.moveHomeRecords()
	split.moveHistories()
	if copiesAhead {
		s.keyRecords.movePendingTo(split.movingState.keyRecords, m.ranges)
	} else {
		split.moveKeysAndLanes()
	}
	if st := s.streamOf(m.number); st != nil {
		st.isFrozen = true
	}
	split.movingState.clock = s.clock
	split.movingState.counter, split.movingState.lastArrivalNumber = s.counter, s.lastArrivalNumber
	split.movingState.derived.recordBytes = split.movingState.computeRecordBytes()
	s.derived.recordBytes -= split.movingState.derived.recordBytes
	s.activeRanges = s.activeRanges.withoutRanges(m.ranges)
	i, _ := slices.BinarySearchFunc(s.frozenRanges, m.number, func(o *ExportedRange, n uint64) int { return cmp.Compare(o.moveNumber, n) })
	s.frozenRanges = slices.Insert(slices.Clone(s.frozenRanges), i, &ExportedRange{
		moveNumber: m.number, state: split.movingState,
	})
	s.outcome.ActiveRangesChanged = true
}

// endWorkAcrossSplit ends the work that a move would divide (R7). It restarts pending transactions if their home moves,
// or if it stays and they have intents or queue entries that move. It ends the other requests that would wait apart
// from their lease's home, unless the group of the lock decides them and the lease's TTL has started.
func (s *State) endWorkAcrossSplit(m rangeMove) {
	moves := m.ranges.containsHash
	var rounds []TransactionID
	var requests []*queuedRequest
	for _, t := range s.transactionsIn(m.ranges) {
		if t.isPending() {
			rounds = append(rounds, t.id())
		}
	}
	for _, n := range s.namespacesIn(m.ranges) {
		for lock := range s.locksOf(n.name) {
			if in := lock.intent; in != nil && s.OwnsHash(in.lease.HomeHash()) {
				rounds = append(rounds, in.transactionID)
			}
			for entry := range lock.queue.allEntries {
				if !s.OwnsHash(entry.lease.HomeHash()) || moves(entry.lease.HomeHash()) {
					continue // a remote lease, or the lease moves too
				}
				r := s.mustQueuedRequest(entry.arrivalNumber)
				if r.isPrepare() {
					rounds = append(rounds, r.transactionID)
				} else if r.anchorLock() == entry.lock {
					requests = append(requests, r)
				}
			}
		}
	}
	for _, l := range s.leasesIn(m.ranges) {
		for r := range s.queuedRequestsOf(l, "") {
			if !r.isPrepare() && !moves(HashNamespace(r.anchorLock().namespace)) {
				requests = append(requests, r)
			}
		}
	}
	s.restartTransactions(rounds)
	for _, r := range requests {
		// A lease without a running TTL must not list namespaces: no timer would end it.
		if !r.isForLockGroup() || !s.leaseRecord(r.lease).ttlStarted {
			s.endRequest(r, reasonMoved, leasepb.Code_WRONG_GROUP)
		}
	}
}

// namespacesIn returns the namespaces in use within some ranges, in order of name.
func (s *State) namespacesIn(in hashRanges) []*namespaceUsage {
	return slices.SortedFunc(s.namespacesByHash(in), func(a, b *namespaceUsage) int { return strings.Compare(a.name, b.name) })
}

func (s *State) locksOf(namespace string) iter.Seq[*lockRecord] {
	return func(yield func(*lockRecord) bool) {
		s.locks.Ascend(&lockRecord{name: lockName{namespace: namespace}}, func(lock *lockRecord) bool {
			return lock.name.namespace == namespace && yield(lock)
		})
	}
}

// leasesIn returns the leases, also remote ones, with their home in some ranges, in order
// of id.
func (s *State) leasesIn(in hashRanges) []*lease {
	return slices.Collect(itemsIn(s.leases, in, func(hash uint64) *lease { return &lease{id: smallestLeaseID(hash)} }, func(l *lease) uint64 { return l.id.HomeHash() }))
}

func smallestLeaseID(hash uint64) (id ID) {
	binary.BigEndian.PutUint64(id[:], hash)
	return id
}

func (s *State) transactionsIn(in hashRanges) []*transaction {
	return slices.Collect(itemsIn(s.transactions, in, func(hash uint64) *transaction {
		return &transaction{lease: smallestLeaseID(hash)}
	}, func(t *transaction) uint64 { return t.lease.HomeHash() }))
}

func (s *State) endedLeasesIn(in hashRanges) []*endedLease {
	return slices.Collect(itemsIn(s.endedLeases, in, func(hash uint64) *endedLease { return &endedLease{id: smallestLeaseID(hash)} }, func(e *endedLease) uint64 { return e.id.HomeHash() }))
}

// moveSplit is a Freeze while it is applied.
type moveSplit struct {
	rangeMove
	stayingState, movingState *State
	decisionNumber            uint64 // for the namespaces that leases have on the other side
	remoteLeaseIDs            []ID   // leases with locks in the ranges and their home outside
}

// moveLockEntries moves the index of the holders and queue entries of the locks in the ranges.
func (split *moveSplit) moveLockEntries() {
	from, to := split.stayingState, split.movingState
	firstAt := func(hash uint64) *lockEntry { return &lockEntry{lease: smallestLeaseID(hash)} }
	homeOf := func(entry *lockEntry) uint64 { return entry.lease.HomeHash() }
	var entries []*lockEntry
	for entry := range itemsIn(from.derived.lockEntries, split.ranges, firstAt, homeOf) {
		if !entry.isGuest() {
			entries = append(entries, entry)
		}
	}
	for n := range from.namespacesByHash(split.ranges) {
		for entry := range itemsFrom(from.derived.guestEntries, &lockEntry{lock: lockName{namespace: n.name}}) {
			if entry.lock.namespace != n.name {
				break
			}
			entries = append(entries, entry)
		}
	}
	for _, entry := range entries {
		from.indexLockEntry(entry, unindexed)
		to.indexLockEntry(entry, indexed)
	}
}

func (split *moveSplit) moveNamespaces() {
	for _, n := range split.stayingState.namespacesIn(split.ranges) {
		split.stayingState.derived.namespaces.Delete(n)
		split.stayingState.derived.namespacesByHash.Delete(n)
		split.movingState.derived.namespaces.Set(n)
		split.movingState.derived.namespacesByHash.Set(n)
		for _, lock := range slices.Collect(split.stayingState.locksOf(n.name)) {
			split.moveLock(lock)
		}
	}
	slices.SortFunc(split.remoteLeaseIDs, func(a, b ID) int { return bytes.Compare(a[:], b[:]) })
	split.remoteLeaseIDs = slices.Compact(split.remoteLeaseIDs)
}

func (split *moveSplit) moveLock(lock *lockRecord) {
	from, to := split.stayingState, split.movingState
	from.locks.DeleteHint(lock, &from.scratch.hints.lock)
	to.locks.Load(lock)
	from.indexLock(lock, unindexed)
	to.indexLock(lock, indexed)
	for entry := range lock.allEntries {
		split.noteRemoteLease(entry.lease)
		if r := from.queuedRequest(entry.arrivalNumber); r != nil {
			// The request may have moved with another of its entries.
			from.queuedRequests.Delete(r)
			to.queuedRequests.Set(r)
			from.indexQueuedRequest(r, unindexed)
			to.indexQueuedRequest(r, indexed)
			for i := range r.attempts {
				from.stopWaitTimer(r, &r.attempts[i])
				split.redirectAttempt(r.lease, r.attempts[i].attemptID)
			}
		}
	}
	if lock.intent != nil {
		split.noteRemoteLease(lock.intent.lease)
	}
	if lock.barrier != nil {
		from.stopTimer(lock.barrier.expiryTimer())
	}
	if lock.rank() != nil {
		from.stopTimer(lock.rank().timer.expiryTimer())
	}
	for _, d := range lock.lockDelays {
		from.stopTimer(d.expiryTimer())
	}
}

func (split *moveSplit) noteRemoteLease(id ID) {
	if last := len(split.remoteLeaseIDs) - 1; !split.ranges.containsHash(id.HomeHash()) &&
		(last < 0 || split.remoteLeaseIDs[last] != id) {
		split.remoteLeaseIDs = append(split.remoteLeaseIDs, id)
	}
}

// redirectAttempt answers a waiting attempt with WRONG_GROUP, so that the router sends it
// to the new group.
func (split *moveSplit) redirectAttempt(lease ID, a AttemptID) {
	split.stayingState.addAttemptResult(AttemptResult{Attempt: a, Lease: lease, refusalCode: leasepb.Code_WRONG_GROUP})
}

// moveHomeLeases moves the leases with their home in the ranges. A lease with locks that
// stay keeps a remote lease here.
func (split *moveSplit) moveHomeLeases() {
	from, to := split.stayingState, split.movingState
	leases := from.leasesIn(split.ranges)
	from.reserveTimers(len(leases))
	for _, l := range leases {
		from.leases.DeleteHint(l, &from.scratch.hints.lease)
		from.indexLease(l, unindexed)
		if l.ttlStarted {
			from.stopTimer(l.expiryTimer())
		}
		if from.countUses(l.id).total() > 0 {
			stays, namespaces := newRemoteLeaseStub(from, l.id)
			moved := *l
			moved.uses = moved.uses.minus(stays.uses)
			moved.remoteNamespaces = moved.remoteNamespaces.withNumber(split.decisionNumber, namespaces...)
			stays.remoteNamespaces = namespaceList{}.withNumber(split.decisionNumber, namespaces...)
			l = &moved
			stays.generation, stays.staysIdle = from.generation, from.mayStayIdle(l)
			from.noteLongAtHome(stays, l.isLong())
			stays.holdMillis = l.holdMillis
			from.leases.Set(stays)
			from.indexLease(stays, indexed)
		}
		to.leases.Load(l)
		to.indexLease(l, indexed)
	}
}

// createRemoteLeases creates remote leases in the exported range, for leases that have
// locks there and their home outside.
func (split *moveSplit) createRemoteLeases() {
	for _, id := range split.remoteLeaseIDs {
		goes, namespaces := newRemoteLeaseStub(split.movingState, id)
		l := split.stayingState.mustMutableLease(id)
		l.uses = l.uses.minus(goes.uses)
		if l.isRemote {
			for ns := range l.remoteNamespaces.all {
				if split.ranges.containsHash(HashNamespace(ns.namespace)) { // the registration moves with its namespace
					goes.remoteNamespaces = goes.remoteNamespaces.with(ns)
					split.stayingState.unlistNamespace(l, ns.namespace)
				}
			}
			if l.uses.total() == 0 && l.remoteNamespaces.len() == 0 {
				split.stayingState.leases.Delete(l)
				split.stayingState.indexLease(l, unindexed)
			}
		} else {
			goes.remoteNamespaces = namespaceList{}.withNumber(split.decisionNumber, namespaces...)
			for _, namespace := range namespaces {
				split.stayingState.listNamespace(l, namespace, split.decisionNumber)
			}
		}
		goes.copyRegistration(l)
		goes.staysIdle = split.stayingState.mayStayIdle(l)
		split.movingState.noteLongAtHome(goes, l.isLong())
		goes.holdMillis = l.holdMillis
		split.movingState.leases.Set(goes)
		split.movingState.indexLease(goes, indexed)
	}
}

// moveHomeRecords moves transactions and ended leases with their home.
func (split *moveSplit) moveHomeRecords() {
	from, to := split.stayingState, split.movingState
	for _, t := range from.transactionsIn(split.ranges) {
		from.transactions.Delete(t)
		to.transactions.Set(t)
		for i := range t.attempts {
			from.stopTimer(t.waitTimer(&t.attempts[i]))
			split.redirectAttempt(t.lease, t.attempts[i].attemptID)
		}
	}
	from.outcome.TransactionsToCoordinate = slices.DeleteFunc(from.outcome.TransactionsToCoordinate,
		func(t TransactionID) bool { return split.ranges.containsHash(t.HomeHash) })
	for _, e := range from.endedLeasesIn(split.ranges) {
		from.endedLeases.Delete(e)
		to.endedLeases.Set(e)
	}
}

// moveKeysAndLanes moves the keys with their home, and copies all lanes (R31).
func (split *moveSplit) moveKeysAndLanes() {
	from, to := split.stayingState, split.movingState
	for r := range from.lanes.Scan {
		to.setLane(r)
	}
	from.keyRecords.moveTo(to.keyRecords, split.ranges)
	for k := range to.keyRecords.Summaries {
		if !k.state.isPending() {
			from.stopTimer(k.expiryTimer())
		}
	}
}

// newRemoteLeaseStub returns a remote lease for the locks that a lease has on one side, and their
// namespaces.
func newRemoteLeaseStub(side *State, id ID) (stub *lease, namespaces []string) {
	for at := range side.lockEntriesOf(id, "") {
		namespaces = insertName(namespaces, at.lock.namespace)
	}
	for in := range side.intentsOf(id, "") {
		namespaces = insertName(namespaces, in.lock.namespace)
	}
	return &lease{id: id, isRemote: true, ttlStarted: true, uses: side.countUses(id)}, namespaces
}
