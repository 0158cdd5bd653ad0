package lease

import (
	"slices"

	"github.com/tidwall/btree"

	"lockd/lease/leasepb"
)

// A move brings namespaces to a group, or is cancelled and gives them back. Until now their records were apart from the
// group's, so a lease may be known on both sides, and one side may not have heard yet that a multi-lock was committed
// or that a lease has ended. A group has only one record of each lease, so this file joins the records, and completes
// such work in the same entry (R23).

// mergeExportedRange makes an exported range active, and starts its timers as a new leader does (R-time, R25). Leases
// with records on both sides get a single one. Messages that one side still had to send to the other take effect in
// this entry.
func (s *State) mergeExportedRange(exported *ExportedRange) {
	s.scratch.hasNoBudget = true
	s.generation++ // another goroutine may encode the exported range, so its records must not change
	in := exported.state
	s.counter = max(s.counter, in.counter) // S2, R16
	s.format = max(s.format, in.format)
	s.raiseIndexes()
	s.invalidateAllTickets() // the home groups may have unlisted namespaces without a removal in this group
	s.activeRanges = s.activeRanges.withRanges(in.activeRanges)
	s.reserveTimers(in.leases.Len() + in.derived.lockDelays.Len() + in.derived.waiterCount + in.keyRecords.Len())
	for timer := range in.Timers {
		if timer.ID.Kind != TimerLane && timer.ID.Kind != TimerIdempotencyKey { // these start below
			s.startTimer(timer)
		}
	}
	s.adoptKeys(in)
	s.copyHistories(in)
	for r := range in.lanes.Scan {
		s.mergeLane(r)
	}
	merge := &moveMerge{groupState: s, mergedState: in}
	merge.mergeLocks()
	merge.mergeRequests()
	merge.mergeLeases()
	addItems(s.transactions, in.transactions)
	addItems(s.endedLeases, in.endedLeases)
	merge.resolveCommitted()
	merge.resolveReunitedLeases()
	merge.dropEndedLeases()
	merge.endDanglingLeases()
	for _, id := range merge.possiblyUnused {
		if l := s.liveLease(id); l != nil {
			s.removeUnusedOneShot(l)
		}
	}
	for t := range in.transactions.Scan {
		if now := s.transaction(t.id()); now != nil && now.isPending() {
			s.outcome.TransactionsToCoordinate = append(s.outcome.TransactionsToCoordinate, t.id())
		}
	}
	s.outcome.ActiveRangesChanged = true
}

// moveMerge is a Thaw or Activate while it is applied.
type moveMerge struct {
	groupState, mergedState *State
	// reunitedLeases are leases with a home record on one side and a remote lease on the
	// other.
	reunitedLeases []ID
	// danglingLeases are remote leases with their home in this group, which has no other
	// record of them: they have ended, or a late Prepare created them after the end.
	danglingLeases []ID
	possiblyUnused []ID // leases that may have no locks left
}

// mergeLocks adds the namespaces and locks, which have records on one side only.
func (merge *moveMerge) mergeLocks() {
	s, in := merge.groupState, merge.mergedState
	addItems(s.derived.namespaces, in.derived.namespaces)
	addItems(s.derived.namespacesByHash, in.derived.namespacesByHash)
	for lock := range in.locks.Scan {
		if lock.queue != nil {
			added := *lock
			added.holders = lock.holders.clone()
			added.slots = lock.slots.clone()
			added.queue = nil // mergeRequests fills it
			added.generation = s.generation
			lock = &added
		}
		s.locks.SetHint(lock, &s.scratch.hints.lock)
		s.indexLock(lock, indexed)
	}
	for entry := range in.derived.lockEntries.Scan {
		if !entry.isWaiting() {
			s.indexLockEntry(entry, indexed)
		}
	}
	s.derived.waiterCount += in.derived.waiterCount
	s.derived.recordBytes += in.derived.recordBytes
}

// mergeRequests gives the queued requests new arrival numbers, in their order, behind
// those of the group. The oldest request is then still behind no other.
func (merge *moveMerge) mergeRequests() {
	s := merge.groupState
	for r := range merge.mergedState.queuedRequests.Scan {
		added := *r
		s.lastArrivalNumber++
		added.arrivalNumber = s.lastArrivalNumber
		for i := range added.requestedLocks {
			if requested := &added.requestedLocks[i]; requested.needsGrant {
				entry := added.newQueueEntry(requested)
				s.lockRecord(requested.lock).enqueueEntry(entry)
				s.indexLockEntry(entry, indexed)
			}
		}
		s.queuedRequests.Set(&added)
		s.indexQueuedRequest(&added, indexed)
	}
}

// mergeLeases adds the leases. A lease with records on both sides gets a single one.
func (merge *moveMerge) mergeLeases() {
	s := merge.groupState
	for l := range merge.mergedState.leases.Scan {
		own := s.leaseRecord(l.id)
		switch {
		case own == nil && l.isRemote:
			s.leases.Set(l)
			s.indexLease(l, indexed)
			if s.OwnsHash(l.id.HomeHash()) {
				merge.danglingLeases = append(merge.danglingLeases, l.id)
			}
		case own == nil:
			merge.mergeHomeLease(l)
		case own.isRemote && l.isRemote:
			own = s.mutableLease(own)
			own.uses = own.uses.plus(l.uses)
			own.staysIdle = own.staysIdle || l.staysIdle
			own.copyRegistration(l)
			s.noteLongAtHome(own, l.isLong())
			for ns := range l.remoteNamespaces.all {
				s.listNamespace(own, ns.namespace, ns.decisionNumber)
				if ns.isClosed && !s.followsOldRule(oldReopenedNamespace) {
					s.closeRemoteNamespace(l.id, ns.namespace)
				}
			}
		case own.isRemote:
			whole := *l
			whole.generation = s.generation
			whole.uses = whole.uses.plus(own.uses)
			s.indexLease(own, unindexed)
			merge.mergeHomeLease(&whole)
			merge.reunitedLeases = append(merge.reunitedLeases, l.id)
		case l.isRemote:
			own = s.mutableLease(own)
			own.uses = own.uses.plus(l.uses)
			merge.reunitedLeases = append(merge.reunitedLeases, l.id)
		default:
			s.panicInconsistent("lease %v has its home in both merged states", l.id)
		}
	}
	for _, l := range s.leasesIn(merge.mergedState.activeRanges) {
		if l.isRemote {
			merge.danglingLeases = append(merge.danglingLeases, l.id)
		}
	}
	for _, key := range remoteNamespaceKeysIn(s.derived.remoteNamespaces, merge.mergedState.activeRanges) {
		merge.unlistLocalNamespace(key.lease, key.namespace)
	}
}

func (merge *moveMerge) mergeHomeLease(l *lease) {
	merge.groupState.leases.SetHint(l, &merge.groupState.scratch.hints.lease)
	merge.groupState.indexLease(l, indexed)
	for ns := range l.remoteNamespaces.all {
		if merge.groupState.ownsNamespace(ns.namespace) {
			merge.unlistLocalNamespace(l.id, ns.namespace)
		}
	}
}

// unlistLocalNamespace removes a namespace that is now in this group from a lease's list.
func (merge *moveMerge) unlistLocalNamespace(id ID, namespace string) {
	merge.groupState.unlistNamespace(merge.groupState.mustMutableLease(id), namespace)
	merge.possiblyUnused = append(merge.possiblyUnused, id)
}

func addItems[T any](to, from *btree.BTreeG[T]) {
	for item := range from.Scan {
		to.Set(item)
	}
}

// resolveCommitted finishes the committed transactions in the namespaces that are now in
// this group. It runs before dropEndedLeases, which releases the locks of ended leases.
func (merge *moveMerge) resolveCommitted() {
	s := merge.groupState
	for _, t := range s.transactions.Items() {
		for _, namespace := range t.unacknowledged {
			if s.ownsNamespace(namespace) {
				finish{t.finishCommand(namespace)}.apply(s)
				finished{&leasepb.Finished{Acks: []*leasepb.FinishedAck{{Lease: t.lease[:], Number: t.number, Namespaces: []string{namespace}}}}}.apply(s)
			}
		}
	}
}

// resolveReunitedLeases restarts the pending transactions of reunited leases under new
// numbers. It removes the intents and queue entries of all others: late Prepares have
// left them (R12).
func (merge *moveMerge) resolveReunitedLeases() {
	s := merge.groupState
	var rounds []TransactionID
	for _, id := range merge.reunitedLeases {
		l := s.mustMutableLease(id)
		s.forgetRegainedLocks(l)
		pending := func(of TransactionID, name lockName) bool {
			t := s.transaction(of)
			if t == nil || !t.isPending() || t.lease != id || !t.includesLock(name) {
				return false
			}
			rounds = append(rounds, of)
			return true
		}
		left := slices.DeleteFunc(slices.Collect(s.intentsOf(id, "")), func(in *intent) bool {
			return pending(in.transactionID, in.lock)
		})
		queued := slices.DeleteFunc(slices.Collect(s.queuedRequestsOf(l, "")), func(r *queuedRequest) bool {
			return !r.isPrepare() || pending(r.transactionID, r.anchorLock())
		})
		for _, in := range left {
			s.resolveIntent(l, in, false, nil)
		}
		for _, r := range queued {
			s.cancelRequest(l, r, reasonUndone, leasepb.Code_LOCK_HELD)
		}
		merge.possiblyUnused = append(merge.possiblyUnused, id)
	}
	s.restartTransactions(rounds)
}

// dropEndedLeases releases the locks of ended leases in the namespaces that are now in
// this group, as a Drop does (R22).
func (merge *moveMerge) dropEndedLeases() {
	s := merge.groupState
	var drops []*leasepb.DropRemoteLease
	for e := range s.endedLeases.Scan {
		drops = append(drops, slices.DeleteFunc(s.DropCommands(e.id), func(d *leasepb.DropRemoteLease) bool { return !s.ownsNamespace(d.Namespace) })...)
	}
	for _, d := range drops {
		released := dropRemoteLease{d}.apply(s).Released
		remoteLeasesDropped{&leasepb.RemoteLeasesDropped{Acks: []*leasepb.RemoteLeaseDroppedAck{{Lease: d.Lease, Namespace: d.Namespace, Released: released}}}}.apply(s)
	}
}

func (merge *moveMerge) endDanglingLeases() {
	s := merge.groupState
	for _, id := range merge.danglingLeases {
		l := s.mustMutableLease(id)
		s.unlistAll(l) // the home is this group, and has no record of the lease
		s.endLockEntries(l, "", endCause{eventType: leasepb.EventType_EVENT_RELEASED, reason: reasonRevoked})
		s.noteRemoteRelease(l, "")
	}
}
