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

func (x *intent) update() holderUpdate {
	if !x.updatesHolder {
		return holderUpdate{}
	}
	return holderUpdate{owner: x.owner, metadata: x.metadata}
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
		s.derived.intents.Ascend(key, func(x *intent) bool { return x.isOf(id, namespace) && yield(x) })
	}
}

// createIntent reserves a lock. The caller has checked that the lock can be granted.
func (s *State) createIntent(le *lease, w requestedLock, t TransactionID, of *pendingAcquire) *intent {
	l := s.mutableLock(w.lock)
	x := &intent{transactionID: t, lockEntry: lockEntry{
		lease: le.id, lock: l.name, mode: w.mode, permits: w.permits, permitLimit: w.permitLimit, owner: of.owner, metadata: of.metadata,
	}}
	if w.needsGrant {
		x.token = s.nextNumber()
		x.slots = s.chooseSlots(l, &w)
		s.takeSlots(l, x.slots)
		l.countPermitEntry(x.mode, x.permitLimit)
	} else {
		x.alreadyHeld, x.token = true, s.mustLockEntry(le.id, w.lock).token
		if u := s.updateOfPending(of); !u.isEmpty() {
			x.updatesHolder, x.owner = true, u.owner
		}
	}
	l.intent = x
	l.resetPassedArrival()
	s.countTouchedRecords(1)
	le.uses.intents++
	s.derived.recordBytes += x.sizeBytes()
	s.derived.intents.Set(x)
	return x
}

// resolveIntent removes an intent. If it is granted, the lease becomes a holder with the
// given recipients. resolveIntent returns the holder, or nil if the lease does not hold
// the lock.
func (s *State) resolveIntent(le *lease, x *intent, granted bool, to trackedAttempts) *lockEntry {
	l := s.mutableLock(x.lock)
	l.intent = nil
	s.freeSlots(l, x.slots) // a holder or a lock-delay takes them again
	s.countTouchedRecords(1)
	le.uses.intents--
	s.derived.recordBytes -= x.sizeBytes()
	s.derived.intents.Delete(x)
	s.scheduleRecheck(l)
	s.noteRemoteRelease(le, x.lock.namespace)
	if s.derived.holdDependencies.Len() > 0 {
		s.recheckDependentRequests(l)
	}
	if x.alreadyHeld {
		p := s.mustLockEntry(x.lease, x.lock)
		if granted {
			p = s.updateHolder(p, x.update())
			s.noteRelyingTransaction(p, to)
		}
		return p
	}
	if s.followsOldRule(oldLostResize) {
		l.uncountPermitEntry(x.mode)
	} else {
		defer l.uncountPermitEntry(x.mode) // last: a holder keeps the lock's limit
	}
	if !granted {
		if x.wasQueued {
			gone := x.lockEntry
			gone.token, gone.slots = 0, nil
			s.recordEvent(leasepb.EventType_EVENT_CANCELLED, &gone, reasonUndone)
		}
		return nil
	}
	p := x.lockEntry
	p.grantedAtMillis, p.recipients = s.scratch.command.GetAtUnixMs(), to
	s.addHolder(le, l, &p)
	return &p
}

// recheckDependentRequests schedules a recheck of the queued Prepares that depend on a
// lock: they also wait until its intent is removed.
func (s *State) recheckDependentRequests(l *lockRecord) {
	if s.followsOldRule(oldQueueScan) {
		s.recheckAllWaitsOfHolders(l)
		return
	}
	for _, r := range s.preparesDependingOn(l.name) {
		k := s.mutableLock(r.anchorLock())
		k.queue.passedArrival = min(k.queue.passedArrival, r.arrivalNumber-1)
		s.scheduleRecheck(k)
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
	for _, w := range s.scratch.requestedLocks {
		// The earlier transaction of the lease may still commit or abort. Until then it
		// is not known whether the lease must wait for the lock.
		if l := s.lockRecord(w.lock); l != nil && l.intent != nil && (!w.needsGrant || l.intent.lease == a.id) {
			return refuseReserved(l.intent)
		}
		if l := s.lockRecord(w.lock); !w.needsGrant && l.barrier != nil {
			return refuseReservedLock(l) // an intent on a held lock would delay the forced release too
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
	for _, w := range s.scratch.requestedLocks {
		s.scratch.grantedEntries = append(s.scratch.grantedEntries, s.promisedEntry(s.createIntent(l, w, a.transactionID, &request)))
	}
	return s.scratch.grantedEntries
}

// promisedEntry returns the grant with which a participant votes: the intent, or the
// holder, as the commit will leave it, if the lease already holds the lock.
func (s *State) promisedEntry(x *intent) *lockEntry {
	if x.alreadyHeld && !s.followsOldRule(oldVotes) {
		return s.mustLockEntry(x.lease, x.lock).withUpdate(x.update())
	}
	return &x.lockEntry
}

// repeatPrepareVote returns the vote of a transaction that already has all its intents,
// or nil.
func (s *State) repeatPrepareVote(a *acquireContext) *leasepb.Result {
	var intents []*lockEntry
	for _, r := range a.cmd.Locks {
		if l := s.lockRecord(lockName{r.Namespace, r.Lock}); l != nil && l.intent != nil && l.intent.transactionID == a.transactionID && l.intent.lease == a.id {
			intents = append(intents, s.promisedEntry(l.intent))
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
		p := s.lockEntry(a.id, lockName{r.Namespace, r.Lock})
		if p == nil || !p.isWaiting() {
			continue
		}
		old := s.mustQueuedRequest(p.arrivalNumber)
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
		if x := s.lockRecord(name).intent; x != nil && x.updatesHolder {
			return refuseReserved(x)
		}
	}
	var reserved *lockRecord
	for _, w := range s.scratch.requestedLocks {
		if !slices.Contains(blocked, w.lock) {
			continue
		}
		l := s.lockRecord(w.lock)
		if !l.isReserved() || !l.withoutIntent().canGrantNow(w) {
			return refuseHeld(blocked)
		}
		reserved = l
	}
	return refuseReservedLock(reserved)
}

// withoutIntent returns a copy of the lock that has no intent and no barrier, only for reading.
func (l *lockRecord) withoutIntent() *lockRecord {
	without := *l
	without.intent, without.barrier = nil, nil
	return &without
}

func refuseReserved(x *intent) *leasepb.Result {
	r := refuseWith(leasepb.Code_RESERVED, "an unfinished transaction has an intent on the lock")
	r.Transaction = x.transactionID.Message()
	r.Lease = x.lease[:]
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
	for x := range s.derived.intents.Scan {
		if !yield(x.publicView()) {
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
	for x := range s.intentsOf(of, "") {
		if x.transactionID == t {
			namespaces = insertName(namespaces, x.lock.namespace)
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

func (x *intent) publicView() Intent {
	return Intent{Transaction: x.transactionID, Lease: x.lease, Namespace: x.lock.namespace, Lock: x.lock.lock, Token: x.token}
}
