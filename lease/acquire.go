package lease

import (
	"cmp"
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// acquire grants all requested locks, queues the request, begins a transaction, or refuses.
type acquire struct{ *leasepb.Acquire }

const (
	malformedSupersede    = "a superseding acquire names several locks, or a decision"
	malformedForLockGroup = "an acquire for the group of the locks names several namespaces, or has no lease"
)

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
	for i, r := range cmd.Locks {
		switch {
		case !isValidLockName(r.GetNamespace(), r.GetLock()):
			return "malformed lock"
		case r.Mode == modePermit && (r.Permits < 1 || r.Permits > r.Limit || r.Limit > MaxPermitLimit):
			return "permits out of range"
		case r.Mode != modePermit && (r.Permits != 1 || r.Limit != 0 || r.Resize || (r.Mode != modeExclusive && r.Mode != modeShared)):
			return "malformed mode"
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

// isLeaderOnly: the next leader does not know an early round, and lets the participants remove its intents (R44).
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
	if result := s.applyOldAcquire(cmd); result != nil {
		return result
	}
	if cmd.ForLockGroup {
		return s.acquireInLockGroup(cmd.Acquire)
	}
	return s.applyAcquire(cmd.Acquire, IDFromBytes(cmd.Lease), false)
}

// applyAcquire grants all requested locks, queues the request, begins a transaction, or
// refuses. id is the lease; for a repeat with an idempotency key, it is the lease of the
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

// refuseWithoutRoom returns a refusal if a new request exceeds a limit of its lease, caller or group, else nil.
func (s *State) refuseWithoutRoom(a *acquireContext) *leasepb.Result {
	l := a.lease
	if l == nil {
		return s.refuseNewLease(a.cmd.OneShot, s.growthOf(a))
	}
	entries := l.uses.total() + a.missingCount
	if entries > maxLockEntriesPerLease || !l.isRemote && entries+l.remoteNamespaces.len() > maxNamespacesAfterMoves {
		return refuseTooMany()
	}
	return s.refuseIfFull(s.growthOf(a))
}

// grantOrWait decides a new request.
func (s *State) grantOrWait(a *acquireContext) *leasepb.Result {
	if a.cmd.Any {
		return s.grantAnyOrWait(a)
	}
	elsewhere := s.hasLockElsewhere(s.scratch.requestedLocks)
	blocked := s.unavailableLocks(s.scratch.requestedLocks)
	switch {
	case len(blocked) == 0 && !elsewhere:
		return s.grantAcquire(a)
	case len(blocked) > 0 && a.cmd.WaitMs == 0:
		return s.refuseBlocked(blocked)
	case elsewhere, spansNamespaces(s.scratch.requestedLocks):
		return s.beginTransaction(a)
	case a.isOldDirect():
		return refuseWithoutTransaction()
	}
	return s.queueAcquire(a)
}

// hasLockElsewhere reports whether one of the requested locks belongs to another group.
func (s *State) hasLockElsewhere(wants []requestedLock) bool {
	return slices.ContainsFunc(wants, func(w requestedLock) bool { return !s.ownsNamespace(w.lock.namespace) })
}

// repeatGrant answers an acquire for locks that the lease holds with the tokens of the existing
// holders.
func (s *State) repeatGrant(a *acquireContext) *leasepb.Result {
	update := s.updateOfAcquire(a.cmd)
	if full := s.refuseLargerHolders(a, update); full != nil {
		return full
	}
	if full := s.refuseRankOfHolder(a); full != nil {
		return full
	}
	wasAnswered := false
	for _, w := range s.scratch.requestedLocks {
		p := s.updateHolder(s.mustLockEntry(a.id, w.lock), update)
		s.scratch.grantedEntries = append(s.scratch.grantedEntries, p)
		wasAnswered = wasAnswered || p.recipients.indexOfAttempt(attemptIDOf(a.cmd.Attempt)) < 0
		s.noteRepeatedGrant(p, a)
	}
	s.noteRankOfHolder(a, s.scratch.grantedEntries[0].owner)
	result := resultGranted(a.lease, s.scratch.grantedEntries)
	result.Repeated = wasAnswered // false if the process sends the request again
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
	transactionID TransactionID
	leaseStays    bool // see leasepb.Prepare
	leaseIsLong   bool
}

// findHeldLocks fills applyScratch.requestedLocks and finds the locks that the lease
// already holds or waits for. It refuses a request that contradicts them, or the limit that
// other leases have set.
func (s *State) findHeldLocks(a *acquireContext) *leasepb.Result {
	wants := s.scratch.requestedLocks[:0]
	for _, r := range a.cmd.Locks {
		w := newRequestedLock(r)
		p, k := s.lockEntry(a.id, w.lock), s.lockRecord(w.lock)
		w.needsGrant = p == nil || p.isWaiting()
		w.supersedes, w.rank = a.cmd.Supersede, a.cmd.Rank
		w.isAlternative = a.cmd.Any
		if p == nil && s.isRetryOfTransaction(a, w) {
			// Between two rounds, others may have set another pool or limit. Only the transaction may refuse the
			// request for that: it continues, and can still be granted (S6).
			k = nil
		}
		if refusal := s.refuseSlots(k, p, w); refusal != nil {
			return refusal
		}
		if p != nil && (w.resizes || w.anyLimit || w.permitLimit == k.permitLimit) {
			w.permitLimit = p.permitLimit // that of the lock has changed since, or will change
		}
		switch {
		case p != nil && !p.matchesRequest(w):
			return refuseWith(leasepb.Code_MODE_CONFLICT, fmt.Sprintf(
				"the lease has %v in another mode, or with other permits or another limit; release it first", w.lock))
		case p != nil && !p.isWaiting() && s.changesOldFixedValues(a, p.owner, p.metadata):
			return refuseOwnerChange(w.lock)
		case p != nil && p.isWaiting():
			a.existingRequest = s.mustQueuedRequest(p.arrivalNumber)
		case p == nil && w.mode == modePermit:
			switch {
			case k == nil || k.permitLimit == 0 || k.permitLimit == w.permitLimit:
			case k.isLimitUndecided() && !s.followsOldRule(oldUndecidedLimit):
				return refuseReserved(k.intent)
			case w.resizes, w.anyLimit:
			default:
				return refuseWith(leasepb.Code_MODE_CONFLICT, fmt.Sprintf(
					"the limit of %v is %d as long as anyone holds it or waits for it; ask with that limit, or resize the lock", w.lock, k.permitLimit))
			}
		}
		if w.needsGrant {
			a.missingCount++
		}
		wants = append(wants, w)
	}
	s.scratch.requestedLocks = wants
	return nil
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
	for _, w := range wants {
		if l := s.lockRecord(w.lock); w.needsGrant && l != nil && !l.canGrantNow(w) {
			blocked = append(blocked, w.lock)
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
		l.staysIdle = a.leaseStays
		s.noteLongAtHome(l, a.leaseIsLong)
		return l
	}
	l := s.createLease(a.id, a.cmd.Locks[0].Namespace, a.cmd.OneShot)
	l.isOneShot = true
	return l
}

func (s *State) grantAcquire(a *acquireContext) *leasepb.Result {
	l := s.leaseForAcquire(a)
	owner, metadata := cmp.Or(a.cmd.Owner, l.owner), newMetadataPairs(a.cmd.Metadata)
	if predecessor := s.predecessorOf(a); predecessor != nil { // an earlier entry had no budget left to grant it
		s.supersedeRequest(predecessor, new(a.asSuccessor(owner)))
	}
	var to trackedAttempts
	if !s.isFinal(a.cmd) {
		to = s.rememberedRecipients(trackedAttempts{a.trackedAttempt()})
	}
	for _, w := range s.scratch.requestedLocks {
		var p *lockEntry
		if w.needsGrant {
			p = s.grantLock(l, w, owner, metadata, to)
		} else {
			p = s.updateHolder(s.mustLockEntry(l.id, w.lock), s.updateOfAcquire(a.cmd))
			s.clearRecipients(p)
		}
		s.scratch.grantedEntries = append(s.scratch.grantedEntries, p)
	}
	s.noteNewestRequest(a, owner)
	s.noteRank(a, owner)
	s.startLeaseTTL(l)
	if s.scratch.dropsResult {
		return s.newResult()
	}
	return resultGranted(l, s.scratch.grantedEntries)
}

// queueAcquire adds an entry to the queue of every missing lock, so that all of them can
// be granted at once.
func (s *State) queueAcquire(a *acquireContext) *leasepb.Result {
	predecessor := s.predecessorOf(a)
	for _, w := range s.scratch.requestedLocks {
		l := s.lockRecord(w.lock)
		if w.needsGrant && l != nil && l.queue.len() >= maxWaitersPerLock && predecessor == nil {
			return refuseWith(leasepb.Code_QUOTA_EXCEEDED, fmt.Sprintf("%d others wait for %v already", maxWaitersPerLock, w.lock))
		}
	}
	for _, w := range s.scratch.requestedLocks {
		if w.needsGrant || s.followsOldRule(oldUnboundedWork) {
			continue
		}
		if len(s.requestsDependingOn(w.lock, a.id)) >= maxDependentRequests {
			return limitOfDependents.refuse(fmt.Sprintf(" together with %v already; wait for their answers", w.lock))
		}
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

func (a *acquireContext) trackedAttempt() trackedAttempt {
	w := trackedAttempt{
		attemptID: attemptIDOf(a.cmd.Attempt), sendCount: a.cmd.Attempt.GetSendCount(), waitMillis: a.cmd.WaitMs,
		keyHash: a.keyHash, forLockGroup: a.cmd.ForLockGroup,
	}
	if w.forLockGroup {
		w.namespaceHash = HashNamespace(a.cmd.Locks[0].Namespace)
	}
	return w
}

func resultQueued(l *lease, attempt *leasepb.Attempt) *leasepb.Result {
	r := resultForLease(l)
	r.Code = leasepb.Code_QUEUED
	r.Attempt = attemptIDOf(attempt).attemptMessage(attempt.GetSendCount())
	return r
}
