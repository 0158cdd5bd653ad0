package lease

import (
	"iter"
	"slices"

	"lockd/lease/leasepb"
)

// A multi-lock must get all of its locks or none, but they can be in several groups, and no entry changes more than
// one. Such a request becomes a transaction, which first sends a Prepare to the namespaces of its locks. Each reserves
// its locks with records called intents, and votes with their fencing tokens. The lease's home group may then report
// the grant to the client at any moment (txn_decide.go), so nobody else gets such a lock until its intent has become a
// holder or is removed (R9).

// intent reserves a lock for a transaction, and becomes a holder if the transaction
// commits. A lock has at most one intent. It excludes all other grants, so that its
// token, which is assigned when the intent is created, stays in order (R9). An intent is
// not changed after the entry that creates it.
type intent struct {
	lockEntry
	transactionID TransactionID
	// alreadyHeld is set if the lease held the lock before. The token is then that of the
	// holder (R10).
	alreadyHeld bool
	// wasQueued is set if the Prepare waited in the queue, which an event has reported.
	wasQueued bool
	// updatesHolder is set with alreadyHeld if owner and metadata are a holderUpdate, which the commit
	// applies (R28).
	updatesHolder bool
}

func (in *intent) update() holderUpdate {
	if !in.updatesHolder {
		return holderUpdate{}
	}
	return holderUpdate{owner: in.owner, metadata: in.metadata}
}

func lessIntent(a, b *intent) bool {
	return compareLockEntries(&a.lockEntry, &b.lockEntry) < 0
}

// intentsOf yields the intents of a lease in a namespace, or in all if namespace is "", in order
// of lock.
func (s *State) intentsOf(id ID, namespace string) iter.Seq[*intent] {
	return func(yield func(*intent) bool) {
		key := &s.scratch.lookupKeys.intent
		key.lease, key.lock = id, lockName{namespace: namespace}
		s.derived.intents.Ascend(key, func(in *intent) bool { return in.isOf(id, namespace) && yield(in) })
	}
}

// createIntent reserves a lock. The caller has checked that the lock can be granted.
func (s *State) createIntent(le *lease, requested requestedLock, t TransactionID, of *pendingAcquire) *intent {
	lock := s.mutableLock(requested.lock)
	in := &intent{transactionID: t, lockEntry: lockEntry{
		lease: le.id, lock: lock.name, mode: requested.mode, permits: requested.permits,
		permitLimit: requested.permitLimit, owner: of.owner, metadata: of.metadata,
	}}
	if requested.needsGrant {
		in.token = s.nextNumber()
		in.slots = s.chooseSlots(lock, &requested)
		s.takeSlots(lock, in.slots)
		lock.countPermitEntry(in.mode, in.permitLimit)
	} else {
		in.alreadyHeld, in.token = true, s.mustLockEntry(le.id, requested.lock).token
		if u := s.updateOfPending(of); !u.isEmpty() {
			in.updatesHolder, in.owner = true, u.owner
		}
	}
	lock.intent = in
	lock.resetPassedArrival()
	s.countTouchedRecords(1)
	le.uses.intents++
	s.derived.recordBytes += in.sizeBytes()
	s.derived.intents.Set(in)
	return in
}

// resolveIntent removes an intent. If it is granted, the lease becomes a holder with the
// given recipients. resolveIntent returns the holder, or nil if the lease does not hold
// the lock.
func (s *State) resolveIntent(le *lease, in *intent, granted bool, to trackedAttempts) *lockEntry {
	lock := s.mutableLock(in.lock)
	lock.intent = nil
	s.freeSlots(lock, in.slots) // a holder or a lock-delay takes them again
	s.countTouchedRecords(1)
	le.uses.intents--
	s.derived.recordBytes -= in.sizeBytes()
	s.derived.intents.Delete(in)
	s.scheduleRecheck(lock)
	s.noteRemoteRelease(le, in.lock.namespace)
	if s.derived.holdDependencies.Len() > 0 {
		s.recheckDependentRequests(lock)
	}
	if in.alreadyHeld {
		entry := s.mustLockEntry(in.lease, in.lock)
		if granted {
			entry = s.updateHolder(entry, in.update())
			s.noteRelyingTransaction(entry, to)
		}
		return entry
	}
	if s.followsOldRule(oldLostResize) {
		lock.uncountPermitEntry(in.mode)
	} else {
		defer lock.uncountPermitEntry(in.mode) // last: a holder keeps the lock's limit
	}
	if !granted {
		if in.wasQueued {
			gone := in.lockEntry
			gone.token, gone.slots = 0, nil
			s.recordEvent(leasepb.EventType_EVENT_CANCELLED, &gone, reasonUndone)
		}
		return nil
	}
	entry := in.lockEntry
	entry.grantedAtMillis, entry.recipients = s.scratch.command.GetAtUnixMs(), to
	s.addHolder(le, lock, &entry)
	return &entry
}

// recheckDependentRequests schedules a recheck of the queued Prepares that depend on a
// lock: they also wait until its intent is removed.
func (s *State) recheckDependentRequests(lock *lockRecord) {
	if s.followsOldRule(oldQueueScan) {
		s.recheckAllWaitsOfHolders(lock)
		return
	}
	for _, r := range s.preparesDependingOn(lock.name) {
		record := s.mutableLock(r.anchorLock())
		record.queue.passedArrival = min(record.queue.passedArrival, r.arrivalNumber-1)
		s.scheduleRecheck(record)
	}
}

// prepare reserves the locks of one namespace, queues for them, or refuses. A repeat
// finds the intents, and returns the same vote. A Prepare that arrives after the end of
// its transaction leaves intents without a decision. The leader, or a request that meets
// such an intent, asks the home group, which answers that there is no such transaction
// (R12).
type prepare struct{ *leasepb.Prepare }

func (cmd prepare) validate() string {
	if cmd.GetTransaction() == nil || cmd.Acquire.GetOneShot() != nil || cmd.Acquire.GetSupersede() {
		return "malformed prepare"
	}
	if problem := (acquire{cmd.Acquire}).validate(); problem != "" {
		return problem
	}
	if cmd.Transaction.HomeHash != IDFromBytes(cmd.Acquire.Lease).HomeHash() {
		return "the transaction does not belong to the lease's home group"
	}
	for _, r := range cmd.Acquire.Locks {
		if r.Namespace != cmd.Acquire.Locks[0].Namespace {
			return "a prepare names locks of several namespaces"
		}
	}
	return ""
}

func (cmd prepare) ownership(s *State) ownership {
	return s.ownershipOfNamespace(cmd.Acquire.Locks[0].Namespace)
}

// apply creates the intents and returns the vote if all locks are available. Otherwise it queues the Prepare, or
// refuses if that must not wait. It first cancels what earlier rounds of the lease have left in the queues of these
// locks.
func (cmd prepare) apply(s *State) *leasepb.Result {
	if refusal := s.refuseMalformedHold(cmd.HoldMs); refusal != nil {
		return refusal
	}
	a := acquireContext{
		cmd: cmd.Acquire, id: IDFromBytes(cmd.Acquire.Lease), transactionID: TransactionIDOf(cmd.Transaction),
		leaseStays: cmd.LeaseStays, leaseIsLong: cmd.LeaseIsLong, leaseHoldMillis: s.holdInFormat(cmd.HoldMs),
	}
	a.lease = s.liveLease(a.id)
	if s.OwnsHash(a.id.HomeHash()) {
		if t := s.transaction(a.transactionID); a.lease == nil || t == nil || !t.isPending() {
			return refuseWith(leasepb.Code_DROPPED, "the transaction was decided before")
		} else if !t.matchesPrepare(&a) {
			return refuseWith(leasepb.Code_INVALID, "the prepare does not match the transaction")
		}
	}
	s.closeRemoteNamespace(a.id, cmd.Acquire.Locks[0].Namespace)
	a.lease = s.liveLease(a.id)
	if prepared := s.repeatPrepareVote(&a); prepared != nil {
		return prepared
	}
	if refusal := s.cancelSupersededRequests(&a); refusal != nil {
		return refusal
	}
	if refusal := s.findHeldLocks(&a); refusal != nil {
		return refusal
	}
	s.applyResizes(&a)
	if a.existingRequest != nil {
		return s.joinRequest(&a)
	}
	for _, requested := range s.scratch.requestedLocks {
		// The earlier transaction of the lease may still commit or abort. Until then it
		// is not known whether the lease must wait for the lock.
		if lock := s.lockRecord(requested.lock); lock != nil && lock.intent != nil &&
			(!requested.needsGrant || lock.intent.lease == a.id) {
			return refuseReserved(lock.intent)
		}
		if lock := s.lockRecord(requested.lock); !requested.needsGrant && lock.barrier != nil {
			return refuseReservedLock(lock) // an intent on a held lock would delay the forced release too
		}
	}
	if full := s.refuseIfFull(s.growthOf(&a)); full != nil && a.missingCount > 0 {
		return full
	}
	if full := s.refuseLargerHolders(&a, s.updateOfAcquire(a.cmd)); full != nil {
		return full
	}
	if full := s.refuseTooManyHolds(&a); full != nil {
		return full
	}
	blocked := s.unavailableLocks(s.scratch.requestedLocks)
	switch l := a.lease; {
	case l != nil && l.uses.total()+a.missingCount > maxLockEntriesPerLease:
		return refuseTooMany()
	case len(blocked) == 0:
		return resultGranted(a.lease, s.createIntents(&a))
	case cmd.Acquire.WaitMs == 0:
		return s.refuseBlocked(blocked)
	}
	return s.queueAcquire(&a)
}

func (s *State) createIntents(a *acquireContext) []*lockEntry {
	l := s.leaseForAcquire(a)
	a.lease = l
	request := s.newPendingAcquire(a, l)
	for _, requested := range s.scratch.requestedLocks {
		s.scratch.grantedEntries = append(s.scratch.grantedEntries,
			s.promisedEntry(s.createIntent(l, requested, a.transactionID, &request)))
	}
	return s.scratch.grantedEntries
}

// promisedEntry returns the grant with which a participant votes: the intent, or the
// holder, as the commit will leave it, if the lease already holds the lock.
func (s *State) promisedEntry(in *intent) *lockEntry {
	if in.alreadyHeld && !s.followsOldRule(oldVotes) {
		return s.mustLockEntry(in.lease, in.lock).withUpdate(in.update())
	}
	return &in.lockEntry
}

// repeatPrepareVote returns the vote of a transaction that already has all its intents,
// or nil.
func (s *State) repeatPrepareVote(a *acquireContext) *leasepb.Result {
	var intents []*lockEntry
	for _, r := range a.cmd.Locks {
		if lock := s.lockRecord(lockName{r.Namespace, r.Lock}); lock != nil && lock.intent != nil &&
			lock.intent.transactionID == a.transactionID && lock.intent.lease == a.id {
			intents = append(intents, s.promisedEntry(lock.intent))
		}
	}
	if len(intents) != len(a.cmd.Locks) {
		return nil
	}
	return resultGranted(a.lease, intents)
}

// cancelSupersededRequests cancels the queued requests of earlier rounds of the lease.
// The home group numbers overlapping rounds one after the other, so a round with a
// smaller number has ended.
func (s *State) cancelSupersededRequests(a *acquireContext) *leasepb.Result {
	for _, r := range a.cmd.Locks {
		entry := s.lockEntry(a.id, lockName{r.Namespace, r.Lock})
		if entry == nil || !entry.isWaiting() {
			continue
		}
		old := s.mustQueuedRequest(entry.arrivalNumber)
		switch {
		case old.transactionID == TransactionID{}, old.transactionID == a.transactionID:
			continue
		case s.numberPrecedes(a.transactionID.Number, old.transactionID.Number):
			return refuseWith(leasepb.Code_DROPPED, "the transaction was decided before")
		}
		a.lease = s.mutableLease(a.lease)
		s.cancelRequest(a.lease, old, reasonUndone, leasepb.Code_LOCK_HELD)
	}
	return nil
}

// refuseBlocked refuses an acquire that does not wait. If only intents of unfinished
// transactions block its locks, it returns RESERVED: the caller can wait for these
// transactions (R4). It also does so if an intent may have changed a holder's values, which LOCK_HELD would show (R28).
func (s *State) refuseBlocked(blocked []lockName) *leasepb.Result {
	for _, name := range blocked {
		if in := s.lockRecord(name).intent; in != nil && in.updatesHolder {
			return refuseReserved(in)
		}
	}
	var reserved *lockRecord
	for _, requested := range s.scratch.requestedLocks {
		if !slices.Contains(blocked, requested.lock) {
			continue
		}
		lock := s.lockRecord(requested.lock)
		if !lock.isReserved() || !lock.withoutIntent().canGrantNow(requested) {
			return refuseHeld(blocked)
		}
		reserved = lock
	}
	return refuseReservedLock(reserved)
}

// withoutIntent returns a copy of the lock that has no intent and no barrier, only for reading.
func (l *lockRecord) withoutIntent() *lockRecord {
	without := *l
	without.intent, without.barrier = nil, nil
	return &without
}

func refuseReserved(in *intent) *leasepb.Result {
	r := refuseWith(leasepb.Code_RESERVED, "an unfinished transaction has an intent on the lock")
	r.Transaction = in.transactionID.Message()
	r.Lease = in.lease[:]
	return r
}

// Intent is an intent or a queued Prepare, which the leader of a participant tracks until
// the transaction is finished.
type Intent struct {
	Transaction     TransactionID
	Lease           ID
	Namespace, Lock string
	Token           uint64 // 0 for a queued Prepare
}

// Intents yields all intents, then one lock of each queued Prepare.
func (s *State) Intents(yield func(Intent) bool) {
	for in := range s.derived.intents.Scan {
		if !yield(in.publicView()) {
			return
		}
	}
	for r := range s.queuedRequests.Scan {
		at := r.anchorLock()
		if r.isPrepare() && !yield(Intent{Transaction: r.transactionID, Lease: r.lease, Namespace: at.namespace, Lock: at.lock}) {
			return
		}
	}
}

// ReservedNamespaces returns the namespaces in which a transaction of a lease has intents
// or queue entries in this group, in order.
func (s *State) ReservedNamespaces(t TransactionID, of ID) (namespaces []string) {
	for in := range s.intentsOf(of, "") {
		if in.transactionID == t {
			namespaces = insertName(namespaces, in.lock.namespace)
		}
	}
	if l := s.leaseRecord(of); l != nil {
		for r := range s.queuedRequestsOf(l, "") {
			if r.transactionID == t {
				namespaces = insertName(namespaces, r.anchorLock().namespace)
			}
		}
	}
	return namespaces
}

// Reservation returns the intent that reserves a lock or may update its holder, or nothing.
func (s *State) Reservation(namespace, name string) []Intent {
	return s.lockRecord(lockName{namespace: namespace, lock: name}).reservation()
}

func (l *lockRecord) reservation() []Intent {
	if l == nil || l.intent == nil || l.intent.alreadyHeld && !l.intent.updatesHolder {
		return nil
	}
	return []Intent{l.intent.publicView()}
}

func (in *intent) publicView() Intent {
	return Intent{
		Transaction: in.transactionID, Lease: in.lease, Namespace: in.lock.namespace, Lock: in.lock.lock,
		Token: in.token,
	}
}
