package lease

import (
	"cmp"
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// acquire is the command that requests one or more locks for a lease. It has one of four outcomes:
//
//   - All locks are available in this group, and are granted with new fencing tokens.
//   - Some are not, and the request may wait. It enters their queues, and a later entry grants it (grantFromQueue).
//   - Some belong to other groups, or it must wait in several namespaces. It begins a transaction (txn.go).
//   - It is refused.
//
// Clients and nodes retry, so the lease may already hold the locks or wait for them. Such an acquire gets the existing
// tokens, or joins the existing request. applyAcquire has the steps in their order.
type acquire struct{ *leasepb.Acquire }

const (
	malformedSupersede    = "a superseding acquire names several locks, or a decision"
	malformedForLockGroup = "an acquire for the group of the locks names several namespaces, or has no lease"
)

// validate returns the problem of an acquire whose fields are out of range or do not fit together, or "".
func (cmd acquire) validate() string {
	switch {
	case !isValidLeaseID(cmd.GetLease()):
		return "malformed lease id"
	case len(cmd.Locks) == 0 || len(cmd.Locks) > MaxLocksPerAcquire:
		return "no locks, or too many"
	case cmd.WaitMs < 0 || cmd.WaitMs > maxDurationMillis:
		return "the wait is out of range"
	case cmd.Supersede && len(cmd.Locks) > 1:
		return malformedSupersede
	case cmd.Rank > maxRank || cmd.Rank != 0 && !cmd.Supersede:
		return "the rank is out of range, or its acquire does not supersede"
	case cmd.EarlyRound != nil && (cmd.OneShot == nil || !isEarlyNumber(cmd.EarlyRound.Number)):
		return "malformed early round"
	}
	if problem := cmd.validateLocks(); problem != "" {
		return problem
	}
	if problem := cmp.Or(cmd.validateOldDirect(), cmd.validateAny()); problem != "" {
		return problem
	}
	if cmd.ForLockGroup && !IsForOneNamespace(cmd.Acquire) {
		return malformedForLockGroup
	}
	isAtHome := IDFromBytes(cmd.Lease).HomeHash() == HashNamespace(cmd.Locks[0].Namespace)
	if cmd.IsFinal && (!isAtHome || len(cmd.Locks) > 1 || cmd.WaitMs > 0) {
		return "a final acquire waits, or names other locks than one in the home namespace"
	}
	if cmd.OneShot == nil {
		return ""
	}
	if !isAtHome {
		return "the lease id does not belong to the namespace of the first lock"
	}
	return validateNewLease(cmd.OneShot)
}

// validateLocks returns the problem of the first malformed lock, or "".
func (cmd acquire) validateLocks() string {
	for i, r := range cmd.Locks {
		if !isValidLockName(r.GetNamespace(), r.GetLock()) {
			return "malformed lock"
		}
		if problem := validateLockMode(r); problem != "" {
			return problem
		}
		if problem := validateSlots(r); problem != "" {
			return problem
		}
		for _, before := range cmd.Locks[:i] {
			if before.Lock == r.Lock && before.Namespace == r.Namespace {
				return "a lock is named twice"
			}
		}
	}
	return ""
}

// validateLockMode returns the problem of a request whose permits and limit do not fit its mode, or "".
func validateLockMode(r *leasepb.LockRequest) string {
	if r.Mode == modePermit {
		if r.Permits < 1 || r.Permits > r.Limit || r.Limit > MaxPermitLimit {
			return "permits out of range"
		}
		return ""
	}
	isKnownMode := r.Mode == modeExclusive || r.Mode == modeShared
	if !isKnownMode || r.Permits != 1 || r.Limit != 0 || r.Resize {
		return "malformed mode"
	}
	return ""
}

// isLeaderOnly is true for an early round of a transaction. The next leader does not know such a round, and lets the
// participants remove its intents, so the entry must not take effect in a later term (R44).
func (cmd acquire) isLeaderOnly() bool { return cmd.EarlyRound != nil }

func (cmd acquire) ownership(s *State) ownership {
	if cmd.ForLockGroup || cmd.isOldDirect() {
		return s.ownershipOfNamespace(cmd.Locks[0].Namespace)
	}
	return s.ownershipOfLease(cmd.Lease)
}

func (cmd acquire) newKeyRecord() keyRecord {
	k := newKeyWithLease(replayWhileHeld, cmd.Lease)
	k.homeHash, k.attemptID = cmd.keyHome(), attemptIDOf(cmd.Attempt)
	return k
}

func (cmd acquire) apply(s *State) *leasepb.Result {
	if refusal := s.refuseMisplacedSupersede(cmd); refusal != nil {
		return refusal
	}
	if cmd.Any && s.followsOldRule(oldNoAny) {
		return refuseWith(leasepb.Code_INVALID, "the group's format has no acquires for any lock")
	}
	if refusal := s.refuseMalformedAgain(cmd.Acquire); refusal != nil {
		return refusal
	}
	if refusal := s.refuseMalformedHold(cmd.OneShot.GetHoldMs(), cmd.Registration.GetHoldMs()); refusal != nil {
		return refusal
	}
	if result := s.applyOldAcquire(cmd); result != nil {
		return result
	}
	if cmd.ForLockGroup {
		return s.acquireInLockGroup(cmd.Acquire)
	}
	return s.applyAcquire(cmd.Acquire, IDFromBytes(cmd.Lease), false)
}

// applyAcquire grants all requested locks, queues the request, begins a transaction, or
// refuses. id is the lease; for a retry with an idempotency key, it is the lease of the
// first request, and isRepeat is set.
func (s *State) applyAcquire(cmd *leasepb.Acquire, id ID, isRepeat bool) *leasepb.Result {
	a := acquireContext{cmd: cmd, id: id, lease: s.liveLease(id), keyHash: s.scratch.keyHash, isRepeat: isRepeat}
	if refusal := s.refuseUnusableLease(&a); refusal != nil {
		return refusal
	}
	if refusal := s.refuseOutranked(&a); refusal != nil {
		return refusal
	}
	if refusal := s.findHeldLocks(&a); refusal != nil {
		return refusal
	}
	s.applyResizes(&a)
	if result := s.continueEarlierAcquire(&a); result != nil {
		return result
	}
	if refusal := s.refuseWithoutRoom(&a); refusal != nil {
		return refusal
	}
	return s.grantOrWait(&a)
}

// refuseUnusableLease returns a refusal if the lease may not acquire locks, else nil. It may have ended between the
// proposal and this entry, so only this check counts.
func (s *State) refuseUnusableLease(a *acquireContext) *leasepb.Result {
	createsLease := a.lease == nil && a.cmd.OneShot != nil && !s.hasEnded(a.id)
	if createsLease {
		return nil
	}
	return refuseEndedOrFenced(a.lease)
}

// continueEarlierAcquire returns the result of an acquire whose lease already holds all the locks, or waits for some.
// It returns nil for a new request.
func (s *State) continueEarlierAcquire(a *acquireContext) *leasepb.Result {
	if a.cmd.Any && a.lease != nil {
		return s.continueAny(a)
	}
	if s.isResendOfQueued(a) {
		return s.joinRequest(a) // also if a later transaction asks for a lock that the lease holds
	}
	if result := s.meetTransaction(a); result != nil {
		return result
	}
	switch {
	case a.missingCount == 0:
		return s.repeatGrant(a)
	case a.existingRequest != nil && !a.replacesOwnRequest():
		return s.joinRequest(a)
	}
	return nil
}

// refuseWithoutRoom returns a refusal if a new request exceeds a limit of its lock, lease, caller or group, else nil.
func (s *State) refuseWithoutRoom(a *acquireContext) *leasepb.Result {
	if refusal := s.refuseTooManyHolds(a); refusal != nil {
		return refusal
	}
	l := a.lease
	if l == nil {
		return s.refuseNewLease(a.cmd.OneShot, s.growthOf(a))
	}
	entries := l.uses.total() + a.missingCount
	mayOverflowInMove := !l.isRemote && entries+l.remoteNamespaces.len() > maxNamespacesAfterMoves
	if entries > maxLockEntriesPerLease || mayOverflowInMove {
		return refuseTooMany()
	}
	return s.refuseIfFull(s.growthOf(a))
}

// grantOrWait decides a new request: it is granted, refused, queued, or begins a transaction.
func (s *State) grantOrWait(a *acquireContext) *leasepb.Result {
	if a.cmd.Any {
		return s.grantAnyOrWait(a)
	}
	if s.isAgain(a.cmd) {
		return s.grantAgain(a)
	}
	needsOtherGroups := s.hasLockElsewhere(s.scratch.requestedLocks)
	blocked := s.unavailableLocks(s.scratch.requestedLocks)
	switch {
	case len(blocked) == 0 && !needsOtherGroups:
		return s.grantUnlessDone(a)
	case len(blocked) > 0 && a.cmd.WaitMs == 0:
		return s.refuseBlocked(blocked)
	case needsOtherGroups, spansNamespaces(s.scratch.requestedLocks):
		return s.beginTransaction(a)
	case a.isOldDirect():
		return refuseWithoutTransaction()
	}
	return s.queueAcquire(a)
}

// hasLockElsewhere reports whether one of the requested locks belongs to another group.
func (s *State) hasLockElsewhere(wants []requestedLock) bool {
	return slices.ContainsFunc(wants, func(requested requestedLock) bool {
		return !s.ownsNamespace(requested.lock.namespace)
	})
}

// repeatGrant handles an acquire for locks that the lease already holds. It returns the existing tokens: a new one
// would fence off the work that the holder has begun with the old one.
func (s *State) repeatGrant(a *acquireContext) *leasepb.Result {
	update := s.updateOfAcquire(a.cmd)
	if refusal := s.refuseLargerHolders(a, update); refusal != nil {
		return refusal
	}
	if refusal := s.refuseRankOfHolder(a); refusal != nil {
		return refusal
	}
	isRepeated := false
	for _, want := range s.scratch.requestedLocks {
		holder := s.updateHolder(s.mustLockEntry(a.id, want.lock), update)
		s.scratch.grantedEntries = append(s.scratch.grantedEntries, holder)
		// If the attempt is a recipient of the grant, its node has only resent it, and the client sees a first grant.
		isRepeated = isRepeated || holder.recipients.indexOfAttempt(attemptIDOf(a.cmd.Attempt)) < 0
		s.noteRepeatedGrant(holder, a)
	}
	s.noteRankOfHolder(a, s.scratch.grantedEntries[0].owner)
	result := resultGranted(a.lease, s.scratch.grantedEntries)
	result.Repeated = isRepeated
	return result
}

// acquireContext is an acquire or a Prepare while it is applied. Its locks are in
// applyScratch.requestedLocks.
type acquireContext struct {
	cmd             *leasepb.Acquire
	id              ID
	lease           *lease // nil if the acquire creates the lease
	keyHash         *KeyHash
	isRepeat        bool           // the idempotency key is pending
	missingCount    int            // requested locks that the lease does not hold
	existingRequest *queuedRequest // a queued request of the lease for one of the locks
	// transactionID is set for a Prepare.
	transactionID   TransactionID
	leaseStays      bool // see leasepb.Prepare
	leaseIsLong     bool
	leaseHoldMillis int64
}

// findHeldLocks fills applyScratch.requestedLocks and finds the locks that the lease
// already holds or waits for. It refuses a request that contradicts them, or the limit that
// other leases have set.
func (s *State) findHeldLocks(a *acquireContext) *leasepb.Result {
	wants := s.scratch.requestedLocks[:0]
	for _, r := range a.cmd.Locks {
		want := newRequestedLock(r)
		entry, lock := s.lockEntry(a.id, want.lock), s.lockRecord(want.lock)
		want.needsGrant = entry == nil || entry.isWaiting()
		want.supersedes, want.rank = a.cmd.Supersede, a.cmd.Rank
		want.isAlternative = a.cmd.Any
		if entry == nil && s.isRetryOfTransaction(a, want) {
			// Between two rounds, others may have set another pool or limit. Only the transaction may refuse the
			// request for that: it continues, and can still be granted (S6).
			lock = nil
		}
		if refusal := s.refuseSlots(lock, entry, want); refusal != nil {
			return refusal
		}
		if entry != nil && (want.resizes || want.anyLimit || want.permitLimit == lock.permitLimit) {
			want.permitLimit = entry.permitLimit // the lock's limit has changed since, or will change
		}
		if refusal := s.refuseConflict(a, lock, entry, want); refusal != nil {
			return refusal
		}
		if entry != nil && entry.isWaiting() {
			a.existingRequest = s.mustQueuedRequest(entry.arrivalNumber)
		}
		if want.needsGrant {
			a.missingCount++
		}
		wants = append(wants, want)
	}
	s.scratch.requestedLocks = wants
	return nil
}

// refuseConflict returns a refusal if a request contradicts the entry that its lease has for the lock, else nil. If
// entry is nil, the request must agree with the other leases instead.
func (s *State) refuseConflict(
	a *acquireContext, lock *lockRecord, entry *lockEntry, want requestedLock,
) *leasepb.Result {
	switch {
	case entry == nil:
		return s.refuseOtherLimit(lock, want)
	case !entry.matchesRequest(want):
		return refuseWith(leasepb.Code_MODE_CONFLICT, fmt.Sprintf(
			"the lease has %v in another mode, or with other permits or another limit; release it first", want.lock))
	case !entry.isWaiting() && s.changesOldFixedValues(a, entry.owner, entry.metadata):
		return refuseOwnerChange(want.lock)
	}
	return nil
}

// refuseOtherLimit returns a refusal if a request for permits names another limit than the lock has, else nil. With two
// limits, the holders of the higher one would break the lower one. lock may be nil.
func (s *State) refuseOtherLimit(lock *lockRecord, want requestedLock) *leasepb.Result {
	hasLimit := lock != nil && lock.permitLimit != 0
	if want.mode != modePermit || !hasLimit || lock.permitLimit == want.permitLimit {
		return nil
	}
	if lock.isLimitUndecided() && !s.followsOldRule(oldUndecidedLimit) {
		return refuseReserved(lock.intent)
	}
	if want.resizes || want.anyLimit {
		return nil
	}
	return refuseWith(leasepb.Code_MODE_CONFLICT, fmt.Sprintf(
		"the limit of %v is %d as long as anyone holds it or waits for it; ask with that limit, or resize the lock",
		want.lock, lock.permitLimit))
}

// applyResizes sets the new limits that a request asks for. They stay even if the request is then refused or queued.
func (s *State) applyResizes(a *acquireContext) {
	for _, r := range a.cmd.Locks {
		if !r.Resize {
			continue
		}
		if name := newRequestedLock(r).lock; !s.isRepeatedRequest(a, name) {
			s.resizeLock(name, int32(r.Limit))
		}
	}
}

// unavailableLocks returns the requested locks that the lease needs and that cannot be
// granted now.
func (s *State) unavailableLocks(wants []requestedLock) (blocked []lockName) {
	for _, want := range wants {
		if lock := s.lockRecord(want.lock); want.needsGrant && lock != nil && !lock.canGrantNow(want) {
			blocked = append(blocked, want.lock)
		}
	}
	return blocked
}

// leaseForAcquire returns the lease of an acquire. It creates a one-shot lease, or a
// remote lease for a Prepare, if there is none.
func (s *State) leaseForAcquire(a *acquireContext) *lease {
	switch {
	case a.lease != nil:
		return s.mutableLease(a.lease)
	case a.transactionID != (TransactionID{}):
		l := s.createRemoteLease(a.id)
		l.staysIdle, l.holdMillis = a.leaseStays, a.leaseHoldMillis
		s.noteLongAtHome(l, a.leaseIsLong)
		return l
	}
	l := s.createLease(a.id, a.cmd.Locks[0].Namespace, a.cmd.OneShot)
	l.isOneShot = true
	return l
}

// grantAcquire makes the lease a holder of all requested locks, which the caller has found available. Locks that it
// holds already keep their tokens.
func (s *State) grantAcquire(a *acquireContext) *leasepb.Result {
	l := s.leaseForAcquire(a)
	owner, metadata := cmp.Or(a.cmd.Owner, l.owner), newMetadataPairs(a.cmd.Metadata)
	if predecessor := s.predecessorOf(a); predecessor != nil { // an earlier entry had no budget left to grant it
		s.supersedeRequest(predecessor, new(a.asSuccessor(owner)))
	}
	var recipients trackedAttempts
	if !s.isFinal(a.cmd) {
		recipients = s.rememberedRecipients(trackedAttempts{a.trackedAttempt()})
	}
	for _, want := range s.scratch.requestedLocks {
		var holder *lockEntry
		if want.needsGrant {
			holder = s.grantLock(l, want, owner, metadata, recipients)
		} else {
			holder = s.updateHolder(s.mustLockEntry(l.id, want.lock), s.updateOfAcquire(a.cmd))
			s.clearRecipients(holder)
		}
		s.scratch.grantedEntries = append(s.scratch.grantedEntries, holder)
	}
	s.noteNewestRequest(a, owner)
	s.noteRank(a, owner)
	s.startLeaseTTL(l)
	if s.scratch.dropsResult {
		return s.newResult()
	}
	return resultGranted(l, s.scratch.grantedEntries)
}

// queueAcquire adds an entry to the queue of every missing lock, so that all of them can be granted together. The
// request goes to the back, unless it supersedes another one (R33) or returns to the place of its last wait (R43).
func (s *State) queueAcquire(a *acquireContext) *leasepb.Result {
	predecessor := s.predecessorOf(a)
	if refusal := s.refuseLongQueues(a, predecessor); refusal != nil {
		return refusal
	}
	if s.isKeyPendingElsewhere(a, nil) {
		return refuseMismatch()
	}
	l := s.leaseForAcquire(a)
	r := &queuedRequest{pendingAcquire: s.newPendingAcquire(a, l), transactionID: a.transactionID}
	switch place := s.scratch.command.GetPlace(); {
	case predecessor != nil:
		s.takePlace(predecessor, r)
		s.enqueueRequest(l, r)
	case s.canReturnTo(place, r):
		s.returnToPlace(l, r, place)
	default:
		s.lastArrivalNumber++
		r.arrivalNumber, r.queuedAtMillis = s.lastArrivalNumber, s.scratch.command.GetAtUnixMs()
		s.enqueueRequest(l, r)
	}
	s.noteNewestRequest(a, r.owner)
	s.noteRank(a, r.owner)
	return resultQueued(l, a.cmd.Attempt)
}

// refuseLongQueues returns a refusal if too many requests wait for one of the locks, or depend on one that the lease
// holds, else nil. A request that takes the place of a predecessor makes no queue longer.
func (s *State) refuseLongQueues(a *acquireContext, predecessor *queuedRequest) *leasepb.Result {
	for _, want := range s.scratch.requestedLocks {
		lock := s.lockRecord(want.lock)
		if want.needsGrant && lock != nil && lock.queue.len() >= maxWaitersPerLock && predecessor == nil {
			return refuseWith(leasepb.Code_QUOTA_EXCEEDED,
				fmt.Sprintf("%d others wait for %v already", maxWaitersPerLock, want.lock))
		}
	}
	for _, want := range s.scratch.requestedLocks {
		if want.needsGrant || s.followsOldRule(oldUnboundedWork) {
			continue
		}
		if len(s.requestsDependingOn(want.lock, a.id)) >= maxDependentRequests {
			return limitOfDependents.refuse(fmt.Sprintf(" together with %v already; wait for their answers", want.lock))
		}
	}
	return nil
}

func (a *acquireContext) trackedAttempt() trackedAttempt {
	attempt := trackedAttempt{
		attemptID: attemptIDOf(a.cmd.Attempt), sendCount: a.cmd.Attempt.GetSendCount(), waitMillis: a.cmd.WaitMs,
		keyHash: a.keyHash, forLockGroup: a.cmd.ForLockGroup,
	}
	if attempt.forLockGroup {
		attempt.namespaceHash = HashNamespace(a.cmd.Locks[0].Namespace)
	}
	return attempt
}

func resultQueued(l *lease, attempt *leasepb.Attempt) *leasepb.Result {
	r := resultForLease(l)
	r.Code = leasepb.Code_QUEUED
	r.Attempt = attemptIDOf(attempt).attemptMessage(attempt.GetSendCount())
	return r
}
