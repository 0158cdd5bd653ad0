package lease

import (
	"cmp"
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// acquire grants all requested locks, queues the request, begins a transaction, or refuses.
type acquire struct{ *leasepb.Acquire }

func (cmd acquire) validate() string {
	switch {
	case !isValidLeaseID(cmd.GetLease()):
		return "malformed lease id"
	case len(cmd.Locks) == 0 || len(cmd.Locks) > MaxLocksPerAcquire:
		return "no locks, or too many"
	case cmd.WaitMs < 0 || cmd.WaitMs > maxDurationMillis:
		return "the wait is out of range"
	case cmd.Supersede && (len(cmd.Locks) > 1 || cmd.LockGroupDecision != 0):
		return "a superseding acquire names several locks, or a decision"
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
	if cmd.LockGroupDecision != 0 && (cmd.OneShot != nil || spansNamespaces(convertAll(cmd.Locks, newRequestedLock))) {
		return "an acquire for the group of the locks names several namespaces, or has no lease"
	}
	if cmd.ForLockGroup && (!IsForOneNamespace(cmd.Acquire) || cmd.LockGroupDecision != 0) {
		return "an acquire for the group of the locks names several namespaces, or has no lease"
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

func (cmd acquire) ownership(s *State) ownership {
	if cmd.ForLockGroup || cmd.LockGroupDecision != 0 {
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
	if cmd.ForLockGroup {
		return s.acquireInLockGroup(cmd.Acquire)
	}
	if cmd.LockGroupDecision != 0 {
		return s.acquireForRemoteLease(cmd.Acquire)
	}
	if refusal := s.refuseNewKeyAtHome(cmd.Acquire); refusal != nil {
		return refusal
	}
	return s.applyAcquire(cmd.Acquire, IDFromBytes(cmd.Lease), false)
}

// applyAcquire grants all requested locks, queues the request, begins a transaction, or
// refuses. id is the lease; for a repeat with an idempotency key, it is the lease of the
// first request, and isRepeat is set.
func (s *State) applyAcquire(cmd *leasepb.Acquire, id ID, isRepeat bool) *leasepb.Result {
	// The lease may have ended between the proposal and this entry, so only this check
	// counts.
	l := s.liveLease(id)
	if l == nil && (cmd.OneShot == nil || s.hasEnded(id)) {
		return refuseLeaseNotFound()
	}
	if l != nil && l.isFenced {
		return refuseFenced()
	}
	a := acquireContext{cmd: cmd, id: id, lease: l, keyHash: s.scratch.keyHash, isRepeat: isRepeat}
	if refusal := s.findHeldLocks(&a); refusal != nil {
		return refusal
	}
	if r := a.existingRequest; isRepeat && r != nil && r.attempts.indexOfAttempt(attemptIDOf(cmd.Attempt)) >= 0 && !s.followsOldRule(oldNoNumberedRequests) {
		return s.joinRequest(&a) // also if a later transaction asks for a lock that the lease holds
	}
	if cmd.ForLockGroup {
		isInTransaction := s.overlappingTransaction(l, s.scratch.requestedLocks) != nil
		if isInTransaction && a.missingCount > 0 && a.existingRequest == nil {
			return s.refuseBesideTransaction(&a)
		}
	} else if l != nil {
		// A move can bring a held lock, for which the request waits in a transaction, into this group.
		// A repeat must not get that lock: the transaction would grant it once more after its release.
		t := s.overlappingTransaction(l, s.scratch.requestedLocks)
		isRetry := t != nil && (isRepeat || t.attempts.indexOfAttempt(attemptIDOf(cmd.Attempt)) >= 0)
		if t != nil && a.missingCount > 0 || isRetry && !s.followsOldRule(oldRepeatBesideTransaction) {
			return s.joinTransaction(&a, t)
		}
	}
	elsewhere := s.hasLockElsewhere(s.scratch.requestedLocks)
	switch {
	case a.missingCount == 0:
		return s.repeatGrant(&a)
	case a.existingRequest != nil:
		return s.joinRequest(&a)
	case l != nil && (l.uses.total()+a.missingCount > maxLockEntriesPerLease ||
		!l.isRemote && l.uses.total()+l.remoteNamespaces.len()+a.missingCount > maxNamespacesAfterMoves):
		return refuseTooMany()
	}
	if l == nil {
		if refusal := s.refuseNewLease(cmd.OneShot); refusal != nil {
			return refusal
		}
	} else if full := s.refuseIfFull(); full != nil {
		return full
	}
	blocked := s.unavailableLocks(s.scratch.requestedLocks)
	switch {
	case len(blocked) == 0 && !elsewhere:
		return s.grantAcquire(&a)
	case len(blocked) > 0 && cmd.WaitMs == 0:
		return s.refuseBlocked(blocked)
	case elsewhere, spansNamespaces(s.scratch.requestedLocks):
		return s.beginTransaction(&a)
	case l != nil && l.isRemote && !cmd.ForLockGroup:
		return refuseWithoutTransaction()
	}
	return s.queueAcquire(&a)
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
	wasAnswered := false
	for _, w := range s.scratch.requestedLocks {
		p := s.updateHolder(s.mustLockEntry(a.id, w.lock), update)
		s.scratch.grantedEntries = append(s.scratch.grantedEntries, p)
		wasAnswered = wasAnswered || p.recipients.indexOfAttempt(attemptIDOf(a.cmd.Attempt)) < 0
		s.noteRepeatedGrant(p, a)
	}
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
		w.supersedes = a.cmd.Supersede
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
		case p != nil && !p.isWaiting() && s.followsOldRule(oldFixedValues) && s.changesOwnerOrMetadata(a, p.owner, p.metadata):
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
	for i, r := range a.cmd.Locks {
		if r.Resize && !s.isRepeatedRequest(a, wants[i].lock) {
			s.resizeLock(wants[i].lock, int32(r.Limit))
		}
	}
	return nil
}

// isRetryOfTransaction reports whether an acquire retries a pending transaction that asks for the permits w.
func (s *State) isRetryOfTransaction(a *acquireContext, w requestedLock) bool {
	isPrepare := a.transactionID != (TransactionID{})
	if w.mode != modePermit || a.lease == nil || isPrepare || a.cmd.ForLockGroup || s.followsOldRule(oldRetryChecksLimit) {
		return false
	}
	t := s.overlappingTransaction(a.lease, []requestedLock{w})
	return t != nil && (a.isRepeat || t.attempts.indexOfAttempt(attemptIDOf(a.cmd.Attempt)) >= 0)
}

// isRepeatedRequest reports whether an earlier entry of the same request has resized a lock.
// Another request may have resized it since, and its limit is the later one.
func (s *State) isRepeatedRequest(a *acquireContext, lock lockName) bool {
	attempt := attemptIDOf(a.cmd.Attempt)
	switch p, r := s.lockEntry(a.id, lock), a.existingRequest; {
	case a.isRepeat:
		return true
	case p != nil && !p.isWaiting():
		return attempt != (AttemptID{}) && p.recipients.indexOfAttempt(attempt) >= 0
	case r != nil:
		return r.attempts.indexOfAttempt(attempt) >= 0 || a.transactionID != (TransactionID{}) && r.transactionID == a.transactionID
	}
	return false
}

// resizeLock gives a permit lock another limit. Holders keep their permits. Waiting requests
// for more permits than the limit are refused, as far as the budget of the entry allows, and
// else when they are the next in the queue.
func (s *State) resizeLock(name lockName, limit int32) {
	if k := s.lockRecord(name); k == nil || k.permitLimit == 0 || k.permitLimit == limit {
		return // without any holder, the next one sets the limit
	}
	l := s.mutableLock(name)
	isLower := limit < l.permitLimit
	l.permitLimit = limit
	s.scheduleRecheck(l)
	if !isLower {
		return
	}
	var tooLarge []*lockEntry
	for p := range l.queue.allEntries {
		if len(tooLarge) == s.remainingReleases() {
			break
		}
		if l.exceedsLimit(p) {
			tooLarge = append(tooLarge, p)
		}
	}
	for _, p := range tooLarge {
		s.refuseTooLarge(p)
	}
}

// exceedsLimit reports whether a queue entry asks for more permits than the lock has.
func (l *lockRecord) exceedsLimit(p *lockEntry) bool {
	return p.mode == modePermit && p.permits > l.permitLimit
}

func (s *State) refuseTooLarge(p *lockEntry) {
	s.endRequest(s.mustQueuedRequest(p.arrivalNumber), reasonResized, leasepb.Code_MODE_CONFLICT)
}

// changesOwnerOrMetadata reports whether an acquire names another owner or other metadata
// than the existing holder or request of the lease. A repeat may leave them out; the
// owner of the lease itself counts as left out.
func (s *State) changesOwnerOrMetadata(a *acquireContext, owner string, metadata []metadataPair) bool {
	if s.followsOldRule(oldIgnoredValues) {
		return false
	}
	named := a.cmd.Owner != "" && !a.cmd.OwnerOfLease && (a.lease == nil || a.cmd.Owner != a.lease.owner)
	return named && a.cmd.Owner != owner || len(a.cmd.Metadata) > 0 && !slices.Equal(newMetadataPairs(a.cmd.Metadata), metadata)
}

func refuseOwnerChange(name lockName) *leasepb.Result {
	return refuseWith(leasepb.Code_MODE_CONFLICT, fmt.Sprintf(
		"the lease has %v, or waits for it, with another owner or other metadata; "+
			"leave them out until all nodes are upgraded", name))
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
		s.supersedeRequest(predecessor, &successor{lease: l.id, owner: owner})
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
			return refuseWith(leasepb.Code_QUOTA_EXCEEDED, fmt.Sprintf(
				"%d requests of the lease for other locks wait together with %v already; wait for their answers", maxDependentRequests, w.lock))
		}
	}
	if s.isKeyPendingElsewhere(a, nil) {
		return refuseMismatch()
	}
	l := s.leaseForAcquire(a)
	r := &queuedRequest{pendingAcquire: s.newPendingAcquire(a, l), transactionID: a.transactionID}
	if predecessor != nil {
		s.takePlace(predecessor, r)
	} else {
		s.lastArrivalNumber++
		r.arrivalNumber, r.queuedAtMillis = s.lastArrivalNumber, s.scratch.command.GetAtUnixMs()
	}
	s.enqueueRequest(l, r)
	s.noteNewestRequest(a, r.owner)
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

// joinRequest adds an attempt to a queued request of the same lease, or replaces an
// earlier send of the attempt. An acquire without a wait is refused, and the queued
// request stays.
func (s *State) joinRequest(a *acquireContext) *leasepb.Result {
	if isPrepare := a.transactionID != (TransactionID{}); isPrepare != a.existingRequest.isPrepare() &&
		!s.followsOldRule(oldNoRegistration) {
		return s.refuseBesideTransaction(a)
	}
	both := *a.existingRequest
	if refusal := s.joinPendingAcquire(a, &both.pendingAcquire, both.anchorLock(), true); refusal != nil {
		return refusal
	}
	s.derived.recordBytes += both.sizeBytes() - a.existingRequest.sizeBytes()
	s.queuedRequests.Set(&both)
	if both.owner != a.existingRequest.owner || !slices.Equal(both.metadata, a.existingRequest.metadata) {
		s.updateQueueEntries(&both)
	}
	if !a.isRepeat {
		s.noteNewestRequest(a, both.owner)
	}
	return resultQueued(a.lease, a.cmd.Attempt)
}

// joinPendingAcquire adds the attempt of an acquire to p, a copy of the present record.
func (s *State) joinPendingAcquire(a *acquireContext, p *pendingAcquire, anchor lockName, mustWait bool) *leasepb.Result {
	w := a.trackedAttempt()
	i := p.attempts.indexOfAttempt(w.attemptID)
	switch {
	case w.waitMillis == 0 && mustWait:
		return refuseHeld(s.missingLocks())
	case s.followsOldRule(oldFixedValues) && s.changesOwnerOrMetadata(a, p.owner, p.metadata):
		return refuseOwnerChange(anchor)
	case i >= 0 && w.sendCount < p.attempts[i].sendCount: // the process ignores answers to earlier sends
		return refuseHeld(s.missingLocks())
	case !sameLocks(p.requestedLocks, s.scratch.requestedLocks):
		return refuseOtherRequest()
	case i < 0 && len(p.attempts) >= maxAttemptsPerRequest:
		return refuseWith(leasepb.Code_QUOTA_EXCEEDED, fmt.Sprintf(
			"%d requests of the lease wait for these locks already; wait for their answers", maxAttemptsPerRequest))
	case s.isKeyPendingElsewhere(a, p.attempts):
		return refuseMismatch()
	}
	update := s.updateOfJoiner(a, p)
	if full := s.refuseIfFull(); full != nil && update.needsRoom(p.owner, p.metadata) {
		return full
	}
	p.applyUpdate(update)
	if a.transactionID == (TransactionID{}) { // a Prepare has no timer
		s.startTimer(p.waitTimerFor(anchor, &w))
	}
	if i < 0 {
		p.attempts = slices.Concat(p.attempts, trackedAttempts{w})
		return nil
	}
	replaced := &p.attempts[i]
	p.attempts = slices.Clone(p.attempts)
	p.attempts[i] = w
	s.dropKeyUnlessShared(p.lease, p.attempts, replaced)
	return nil
}

func refuseOtherRequest() *leasepb.Result {
	return refuseWith(leasepb.Code_MODE_CONFLICT,
		"the lease waits for some of these locks in another request; repeat that one, or release them first")
}

func (s *State) missingLocks() (missing []lockName) {
	for _, w := range s.scratch.requestedLocks {
		if w.needsGrant {
			missing = append(missing, w.lock)
		}
	}
	return missing
}

// isKeyPendingElsewhere reports whether the idempotency key of an acquire is pending, but
// not with the given attempts. The key then came with another body, even if the hashes
// are equal.
func (s *State) isKeyPendingElsewhere(a *acquireContext, among trackedAttempts) bool {
	if a.keyHash == nil {
		return false
	}
	k := a.trackedAttempt().keyRef(a.id)
	return s.keyRecord(k.homeHash, k.hash) != nil && !slices.Contains(among.distinctKeys(a.id), k)
}

func resultQueued(l *lease, attempt *leasepb.Attempt) *leasepb.Result {
	r := resultForLease(l)
	r.Code = leasepb.Code_QUEUED
	r.Attempt = attemptIDOf(attempt).attemptMessage(attempt.GetSendCount())
	return r
}

// sameLocks reports whether two requests ask for the same locks. Both lists are short.
func sameLocks(a, b []requestedLock) bool {
	return len(a) == len(b) && !slices.ContainsFunc(b, func(w requestedLock) bool { return !slices.ContainsFunc(a, w.asksForSame) })
}
