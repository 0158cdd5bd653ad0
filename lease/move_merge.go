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
func (s *State) mergeExportedRange(p *ExportedRange) {
	s.scratch.hasNoBudget = true
	s.generation++ // another goroutine may encode the exported range, so its records must not change
	in := p.state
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
	u := &moveMerge{groupState: s, mergedState: in}
	u.mergeLocks()
	u.mergeRequests()
	u.mergeLeases()
	addItems(s.transactions, in.transactions)
	addItems(s.endedLeases, in.endedLeases)
	u.resolveCommitted()
	u.resolveReunitedLeases()
	u.dropEndedLeases()
	u.endDanglingLeases()
	for _, id := range u.possiblyUnused {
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
func (u *moveMerge) mergeLocks() {
	s, in := u.groupState, u.mergedState
	addItems(s.derived.namespaces, in.derived.namespaces)
	addItems(s.derived.namespacesByHash, in.derived.namespacesByHash)
	for l := range in.locks.Scan {
		if l.queue != nil {
			added := *l
			added.holders = l.holders.clone()
			added.slots = l.slots.clone()
			added.queue = nil // mergeRequests fills it
			added.generation = s.generation
			l = &added
		}
		s.locks.SetHint(l, &s.scratch.hints.lock)
		s.indexLock(l, indexed)
	}
	for p := range in.derived.lockEntries.Scan {
		if !p.isWaiting() {
			s.indexLockEntry(p, indexed)
		}
	}
	s.derived.waiterCount += in.derived.waiterCount
	s.derived.recordBytes += in.derived.recordBytes
}

// mergeRequests gives the queued requests new arrival numbers, in their order, behind
// those of the group. The oldest request is then still behind no other.
func (u *moveMerge) mergeRequests() {
	s := u.groupState
	for r := range u.mergedState.queuedRequests.Scan {
		added := *r
		s.lastArrivalNumber++
		added.arrivalNumber = s.lastArrivalNumber
		for i := range added.requestedLocks {
			if w := &added.requestedLocks[i]; w.needsGrant {
				p := added.newQueueEntry(w)
				s.lockRecord(w.lock).enqueueEntry(p)
				s.indexLockEntry(p, indexed)
			}
		}
		s.queuedRequests.Set(&added)
		s.indexQueuedRequest(&added, indexed)
	}
}

// mergeLeases adds the leases. A lease with records on both sides gets a single one.
func (u *moveMerge) mergeLeases() {
	s := u.groupState
	for l := range u.mergedState.leases.Scan {
		own := s.leaseRecord(l.id)
		switch {
		case own == nil && l.isRemote:
			s.leases.Set(l)
			s.indexLease(l, indexed)
			if s.OwnsHash(l.id.HomeHash()) {
				u.danglingLeases = append(u.danglingLeases, l.id)
			}
		case own == nil:
			u.mergeHomeLease(l)
		case own.isRemote && l.isRemote:
			own = s.mutableLease(own)
			own.uses = own.uses.plus(l.uses)
			own.staysIdle = own.staysIdle || l.staysIdle
			own.copyRegistration(l)
			s.noteLongAtHome(own, l.isLong())
			for f := range l.remoteNamespaces.all {
				s.listNamespace(own, f.namespace, f.decisionNumber)
				if f.isClosed && !s.followsOldRule(oldReopenedNamespace) {
					s.closeRemoteNamespace(l.id, f.namespace)
				}
			}
		case own.isRemote:
			whole := *l
			whole.generation = s.generation
			whole.uses = whole.uses.plus(own.uses)
			s.indexLease(own, unindexed)
			u.mergeHomeLease(&whole)
			u.reunitedLeases = append(u.reunitedLeases, l.id)
		case l.isRemote:
			own = s.mutableLease(own)
			own.uses = own.uses.plus(l.uses)
			u.reunitedLeases = append(u.reunitedLeases, l.id)
		default:
			s.panicInconsistent("lease %v has its home in both merged states", l.id)
		}
	}
	for _, l := range s.leasesIn(u.mergedState.activeRanges) {
		if l.isRemote {
			u.danglingLeases = append(u.danglingLeases, l.id)
		}
	}
	for _, o := range remoteNamespaceKeysIn(s.derived.remoteNamespaces, u.mergedState.activeRanges) {
		u.unlistLocalNamespace(o.lease, o.namespace)
	}
}

func (u *moveMerge) mergeHomeLease(l *lease) {
	u.groupState.leases.SetHint(l, &u.groupState.scratch.hints.lease)
	u.groupState.indexLease(l, indexed)
	for f := range l.remoteNamespaces.all {
		if u.groupState.ownsNamespace(f.namespace) {
			u.unlistLocalNamespace(l.id, f.namespace)
		}
	}
}

// unlistLocalNamespace removes a namespace that is now in this group from a lease's list.
func (u *moveMerge) unlistLocalNamespace(id ID, namespace string) {
	u.groupState.unlistNamespace(u.groupState.mustMutableLease(id), namespace)
	u.possiblyUnused = append(u.possiblyUnused, id)
}

func addItems[T any](to, from *btree.BTreeG[T]) {
	for item := range from.Scan {
		to.Set(item)
	}
}

// resolveCommitted finishes the committed transactions in the namespaces that are now in
// this group. It runs before dropEndedLeases, which releases the locks of ended leases.
func (u *moveMerge) resolveCommitted() {
	s := u.groupState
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
func (u *moveMerge) resolveReunitedLeases() {
	s := u.groupState
	var rounds []TransactionID
	for _, id := range u.reunitedLeases {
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
		left := slices.DeleteFunc(slices.Collect(s.intentsOf(id, "")), func(x *intent) bool { return pending(x.transactionID, x.lock) })
		queued := slices.DeleteFunc(slices.Collect(s.queuedRequestsOf(l, "")), func(r *queuedRequest) bool {
			return !r.isPrepare() || pending(r.transactionID, r.anchorLock())
		})
		for _, x := range left {
			s.resolveIntent(l, x, false, nil)
		}
		for _, r := range queued {
			s.cancelRequest(l, r, reasonUndone, leasepb.Code_LOCK_HELD)
		}
		u.possiblyUnused = append(u.possiblyUnused, id)
	}
	s.restartTransactions(rounds)
}

// dropEndedLeases releases the locks of ended leases in the namespaces that are now in
// this group, as a Drop does (R22).
func (u *moveMerge) dropEndedLeases() {
	s := u.groupState
	var drops []*leasepb.DropRemoteLease
	for e := range s.endedLeases.Scan {
		drops = append(drops, slices.DeleteFunc(s.DropCommands(e.id), func(d *leasepb.DropRemoteLease) bool { return !s.ownsNamespace(d.Namespace) })...)
	}
	for _, d := range drops {
		released := dropRemoteLease{d}.apply(s).Released
		remoteLeasesDropped{&leasepb.RemoteLeasesDropped{Acks: []*leasepb.RemoteLeaseDroppedAck{{Lease: d.Lease, Namespace: d.Namespace, Released: released}}}}.apply(s)
	}
}

func (u *moveMerge) endDanglingLeases() {
	s := u.groupState
	for _, id := range u.danglingLeases {
		l := s.mustMutableLease(id)
		s.unlistAll(l) // the home is this group, and has no record of the lease
		s.endLockEntries(l, "", endCause{eventType: leasepb.EventType_EVENT_RELEASED, reason: reasonRevoked})
		s.noteRemoteRelease(l, "")
	}
}
