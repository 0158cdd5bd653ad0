package lease

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"lockd/lease/leasepb"
)

// An acquire finds a lock taken, and may wait. A later entry must grant it, perhaps under another leader, so the wait
// is part of the replicated state. This file adds such a request to the queues of its locks, and later grants or
// cancels it. Either way, each attempt gets a result: an attempt is one request of a client, and several of one lease
// can share a wait (R13). The part of a multi-lock that a transaction asks of this group, a Prepare, waits in the same
// queues.

// maxAttemptsPerRequest bounds the attempts that share one queued request. Each is a
// connected client, and needs an entry of its own when its wait ends.
const maxAttemptsPerRequest = 64

// AttemptID identifies a client's request at the process that serves it.
type AttemptID struct {
	Boot   uint64 // random number of the process
	Number uint64 // unique within the process
}

func attemptIDOf(a *leasepb.Attempt) AttemptID {
	return AttemptID{Boot: a.GetBoot(), Number: a.GetId()}
}

func (a AttemptID) attemptMessage(try uint64) *leasepb.Attempt {
	return &leasepb.Attempt{Boot: a.Boot, Id: a.Number, SendCount: try}
}

// trackedAttempt is an attempt that waits, or a recipient of a grant.
type trackedAttempt struct {
	attemptID AttemptID
	// sendCount is the number of the latest send. If an answer is lost, the process sends
	// the request again with the remaining wait, and ignores answers to earlier sends. An
	// earlier send must not wait on, or it would be granted a lock that no client uses.
	sendCount  uint64
	waitMillis int64
	keyHash    *KeyHash // under which the outcome is remembered, or nil
	// forLockGroup is that of the acquire. The key is then stored with the namespace of the locks, which has
	// namespaceHash, and not with the home of the lease.
	forLockGroup  bool
	namespaceHash uint64
}

// keyRef returns where the key of an attempt of a lease is stored. The attempt must have one.
func (w trackedAttempt) keyRef(of ID) keyRef {
	if w.forLockGroup {
		return keyRef{homeHash: w.namespaceHash, hash: *w.keyHash}
	}
	return keyRef{homeHash: of.HomeHash(), hash: *w.keyHash}
}

// hasIdempotencyKey reports whether the key is the client's, who can ask for the grant again.
func (w trackedAttempt) hasIdempotencyKey() bool {
	return w.keyHash != nil && *w.keyHash != w.attemptID.sessionKey()
}

// trackedAttempts are the attempts that wait for the same locks, in order of arrival. The
// slice is never changed in place.
type trackedAttempts []trackedAttempt

// indexOfAttempt returns the index of an attempt, or -1.
func (as trackedAttempts) indexOfAttempt(a AttemptID) int {
	return slices.IndexFunc(as, func(w trackedAttempt) bool { return w.attemptID == a })
}

func trackedAttemptsOf(messages []*leasepb.Attempt) trackedAttempts {
	return convertAll(messages, func(m *leasepb.Attempt) trackedAttempt {
		return trackedAttempt{attemptID: attemptIDOf(m), sendCount: m.GetSendCount()}
	})
}

func (as trackedAttempts) attemptMessages() []*leasepb.Attempt {
	return convertAll(as, func(w trackedAttempt) *leasepb.Attempt { return w.attemptID.attemptMessage(w.sendCount) })
}

// distinctKeys returns the idempotency keys of the attempts, each once.
func (as trackedAttempts) distinctKeys(of ID) []keyRef {
	var keys []keyRef
	for _, w := range as {
		if w.keyHash != nil && !slices.Contains(keys, w.keyRef(of)) {
			keys = append(keys, w.keyRef(of))
		}
	}
	return keys
}

type requestedLock struct {
	lock        lockName
	mode        leasepb.Mode
	permits     int32
	permitLimit int32
	// resizes is set if permitLimit replaces the limit of the lock.
	resizes bool
	// anyLimit is set if an earlier entry of the same transaction has resized the lock.
	anyLimit bool
	// needsGrant is set if the lease did not hold the lock when the request came.
	needsGrant bool
	// supersedes is set if the request replaces, and is replaced by, others that have it (R33).
	supersedes bool
	// isAlternative is set if the request is granted only one of its locks (R40).
	isAlternative bool
	wantsSlots    bool
	pool          resourcePool
	rank          uint64 // of a request that supersedes, or 0 (R41)
}

func newRequestedLock(r *leasepb.LockRequest) requestedLock {
	return requestedLock{
		lock:        lockName{namespace: r.Namespace, lock: r.Lock},
		mode:        r.Mode,
		permits:     int32(r.Permits),
		permitLimit: int32(r.Limit),
		resizes:     r.Resize,
		anyLimit:    r.AnyLimit,
		wantsSlots:  r.Slots,
		pool:        newResourcePool(r.Pool),
	}
}

// message is the opposite of newRequestedLock.
func (w requestedLock) message() *leasepb.LockRequest {
	return &leasepb.LockRequest{
		Namespace: w.lock.namespace, Lock: w.lock.lock,
		Mode: w.mode, Permits: int64(w.permits), Limit: int64(w.permitLimit),
		Resize: w.resizes, AnyLimit: w.anyLimit, Slots: w.wantsSlots, Pool: w.pool.names(),
	}
}

// asksForSame reports whether two requests want the same lock in the same mode.
// needsGrant, resizes and anyLimit may differ.
func (w requestedLock) asksForSame(o requestedLock) bool {
	w.needsGrant, w.resizes, w.anyLimit = o.needsGrant, o.resizes, o.anyLimit
	return w == o
}

// pendingAcquire has the fields that queued requests and transactions have in common.
type pendingAcquire struct {
	lease          ID
	attempts       trackedAttempts
	requestedLocks []requestedLock // in the order of the request
	owner          string
	metadata       []metadataPair
	// namesOwner is set if a client has named the owner, which then replaces that of existing holders.
	namesOwner bool
}

func (s *State) newPendingAcquire(a *acquireContext, l *lease) pendingAcquire {
	return pendingAcquire{
		lease:          l.id,
		attempts:       trackedAttempts{a.trackedAttempt()},
		requestedLocks: slices.Clone(s.scratch.requestedLocks),
		owner:          cmp.Or(a.cmd.Owner, l.owner),
		metadata:       newMetadataPairs(a.cmd.Metadata),
		namesOwner:     !s.followsOldRule(oldFixedValues) && namesOwner(a.cmd),
	}
}

// waitTimerFor returns the timer of an attempt. anchor is a lock by which Cancel finds it.
func (p *pendingAcquire) waitTimerFor(anchor lockName, w *trackedAttempt) TimerChange {
	return TimerChange{
		ID: TimerID{
			Kind: TimerWait, Lease: p.lease, Namespace: anchor.namespace, Lock: anchor.lock,
			Boot: w.attemptID.Boot, Number: w.attemptID.Number,
		},
		Duration: milliseconds(cmp.Or(w.waitMillis, tryLockWaitMillis)),
	}
}

// queuedRequest is an acquire, or a Prepare, that waits. It has an entry in the queue of
// each lock that its lease did not hold, all with the same arrival number. It is granted
// when all of these locks can be granted at once, or one of its alternatives (acquire_any.go).
// Arrival numbers are counted over the whole group, so the oldest request is behind no other
// in any queue, and requests cannot deadlock.
//
// Attempts of a lease for the same locks share one request, each with its own wait. The
// request stays until the last of them ends. Its owner and metadata are those that an attempt
// has named last, and its other fields are those of the first attempt.
//
// A queuedRequest is never changed in place.
type queuedRequest struct {
	pendingAcquire
	arrivalNumber  uint64
	queuedAtMillis int64 // Unix time, only shown to clients; 0 if the request comes from a snapshot of format 1
	// transactionID is set for a Prepare, which gets intents instead of holders.
	transactionID TransactionID
}

func lessQueuedRequest(a, b *queuedRequest) bool { return a.arrivalNumber < b.arrivalNumber }

// anchorLock returns the lock by which the timer and Cancel identify the request.
func (r *queuedRequest) anchorLock() lockName {
	for i := range r.requestedLocks {
		if r.requestedLocks[i].needsGrant {
			return r.requestedLocks[i].lock
		}
	}
	panic("lease: a queued request does not wait for any lock")
}

func (r *queuedRequest) waitTimer(w *trackedAttempt) TimerChange {
	return r.waitTimerFor(r.anchorLock(), w)
}

// isPrepare reports whether the request gets intents instead of holders.
func (r *queuedRequest) isPrepare() bool { return r.transactionID != (TransactionID{}) }

// isForLockGroup reports whether a request has no record with the home of its lease, so that it can wait in another
// group than that.
func (r *queuedRequest) isForLockGroup() bool {
	return !slices.ContainsFunc(r.attempts, func(w trackedAttempt) bool { return !w.forLockGroup })
}

func (r *queuedRequest) newQueueEntry(w *requestedLock) *lockEntry {
	return &lockEntry{
		lease:         r.lease,
		lock:          w.lock,
		mode:          w.mode,
		permits:       w.permits,
		permitLimit:   w.permitLimit,
		slots:         w.awaitedSlots(),
		owner:         r.owner,
		arrivalNumber: r.arrivalNumber,
	}
}

func (s *State) queuedRequest(arrival uint64) *queuedRequest {
	s.scratch.lookupKeys.queuedRequest.arrivalNumber = arrival
	r, _ := s.queuedRequests.Get(&s.scratch.lookupKeys.queuedRequest)
	return r
}

func (s *State) mustQueuedRequest(arrival uint64) *queuedRequest {
	r := s.queuedRequest(arrival)
	if r == nil {
		s.panicInconsistent("no request has arrival number %d", arrival)
	}
	return r
}

// queuedRequestsOf yields the requests of a lease that wait in a namespace, or in any if
// namespace is "". Each comes once, with its anchorLock.
func (s *State) queuedRequestsOf(l *lease, namespace string) iter.Seq[*queuedRequest] {
	return func(yield func(*queuedRequest) bool) {
		if l.uses.queued == 0 {
			return
		}
		for p := range s.lockEntriesOf(l.id, namespace) {
			if p.isWaiting() {
				if r := s.mustQueuedRequest(p.arrivalNumber); r.anchorLock() == p.lock && !yield(r) {
					return
				}
			}
		}
	}
}

// enqueueRequest adds a new request to the queues of its locks, and starts the timer of its only attempt.
func (s *State) enqueueRequest(l *lease, r *queuedRequest) {
	for i := range r.requestedLocks {
		w := &r.requestedLocks[i]
		if !w.needsGrant {
			s.clearRecipients(s.mustLockEntry(l.id, w.lock))
			continue
		}
		k := s.mutableLock(w.lock)
		w.lock = k.name // all entries share one string
		p := r.newQueueEntry(w)
		k.enqueueEntry(p)
		s.adoptPool(k, w)
		k.countPermitEntry(p.mode, p.permitLimit)
		l.uses.queued++
		s.derived.waiterCount++
		s.derived.recordBytes += p.sizeBytes()
		s.indexLockEntry(p, indexed)
		s.recordEvent(leasepb.EventType_EVENT_QUEUED, p, "")
	}
	s.derived.recordBytes += r.sizeBytes()
	s.queuedRequests.Set(r)
	s.indexQueuedRequest(r, indexed)
	if !r.isPrepare() {
		s.startTimer(r.waitTimer(&r.attempts[0]))
	}
}

// holdDependency records that a queued request depends on a lock which its lease already
// holds. Releasing the lock cancels the request.
type holdDependency struct {
	lock          lockName
	prepares      bool // the request is a queued Prepare
	lease         ID
	arrivalNumber uint64 // of the request
}

func lessHoldDependency(a, b holdDependency) bool {
	if c := a.lock.compare(b.lock); c != 0 || a.prepares != b.prepares {
		return c < 0 || c == 0 && b.prepares
	}
	return cmp.Or(bytes.Compare(a.lease[:], b.lease[:]), cmp.Compare(a.arrivalNumber, b.arrivalNumber)) < 0
}

func (r *queuedRequest) dependencyOn(lock lockName) holdDependency {
	return holdDependency{lock: lock, prepares: r.isPrepare(), lease: r.lease, arrivalNumber: r.arrivalNumber}
}

// requestsDependingOn returns the queued requests of a lease that depend on a lock.
func (s *State) requestsDependingOn(lock lockName, of ID) (requests []*queuedRequest) {
	for _, prepares := range []bool{false, true} {
		for c := range itemsFrom(s.derived.holdDependencies, holdDependency{lock: lock, prepares: prepares, lease: of}) {
			if c.lock != lock || c.prepares != prepares || c.lease != of {
				break
			}
			requests = append(requests, s.mustQueuedRequest(c.arrivalNumber))
		}
	}
	return requests
}

// preparesDependingOn returns the queued Prepares of all leases that depend on a lock.
func (s *State) preparesDependingOn(lock lockName) (requests []*queuedRequest) {
	for c := range itemsFrom(s.derived.holdDependencies, holdDependency{lock: lock, prepares: true}) {
		if c.lock != lock {
			break
		}
		requests = append(requests, s.mustQueuedRequest(c.arrivalNumber))
	}
	return requests
}

// dequeueRequest removes a request, and calls each with every entry that it had in a
// queue.
func (s *State) dequeueRequest(l *lease, r *queuedRequest, each func(*lockEntry)) {
	for i := range r.requestedLocks {
		w := &r.requestedLocks[i]
		if !w.needsGrant {
			continue
		}
		k := s.mutableLock(w.lock)
		p := s.mustLockEntry(r.lease, w.lock)
		if !k.dequeueEntry(p) {
			s.panicInconsistent("request %d is not in the queue of %v", r.arrivalNumber, w.lock)
		}
		k.uncountPermitEntry(p.mode)
		l.uses.queued--
		s.derived.waiterCount--
		s.derived.recordBytes -= p.sizeBytes()
		s.indexLockEntry(p, unindexed)
		s.scheduleRecheck(k)
		if each != nil {
			each(p)
		}
	}
	s.countTouchedRecords(len(r.requestedLocks) + len(r.attempts))
	s.noteRemoteRelease(l, r.requestedLocks[0].lock.namespace)
	s.derived.recordBytes -= r.sizeBytes()
	s.queuedRequests.Delete(r)
	s.indexQueuedRequest(r, unindexed)
	for i := range r.attempts {
		s.stopWaitTimer(r, &r.attempts[i])
	}
}

// canGrantRequest reports whether a request can be granted now.
func (s *State) canGrantRequest(r *queuedRequest) bool {
	if s.derived.unfinishedWork.Len() > 0 && s.leaseRecord(r.lease).endRecord != nil {
		return false // releaseEndedLease will cancel the request
	}
	if r.wantsAny() {
		return s.firstAvailable(r) >= 0
	}
	for i := range r.requestedLocks {
		w := &r.requestedLocks[i]
		switch {
		case w.needsGrant && !s.canGrantLockTo(r, w):
			return false
		case !w.needsGrant && r.isPrepare() && s.lockRecord(w.lock).isReserved():
			return false
		}
	}
	return true
}

// canGrantLockTo reports whether one lock of a request can be granted now.
func (s *State) canGrantLockTo(r *queuedRequest, w *requestedLock) bool {
	l := s.lockRecord(w.lock)
	if l == nil {
		s.panicInconsistent("request %d waits for %v, which has no record", r.arrivalNumber, w.lock)
	}
	return l.hasRoomFor(w.mode, w.permits) && l.isNextInQueue(w.mode, r.arrivalNumber)
}

// grantQueuedRequest grants the locks of a request, or creates the intents of a Prepare,
// and answers the attempts.
func (s *State) grantQueuedRequest(r *queuedRequest) {
	l := s.mustMutableLease(r.lease)
	for _, w := range r.requestedLocks {
		// A resize since the request stays in force.
		if w.needsGrant && w.mode == modePermit && !s.followsOldRule(oldLostResize) {
			k := s.mutableLock(w.lock)
			k.countPermitEntry(w.mode, w.permitLimit)
			defer k.uncountPermitEntry(w.mode)
		}
	}
	wanted := s.dequeueForGrant(l, r)
	granted, to := make([]*lockEntry, len(wanted)), s.rememberedRecipients(r.attempts)
	for i, w := range wanted {
		switch {
		case r.isPrepare():
			x := s.createIntent(l, w, r.transactionID, &r.pendingAcquire)
			x.wasQueued = w.needsGrant
			granted[i] = s.promisedEntry(x)
		case w.needsGrant:
			granted[i] = s.grantLock(l, w, r.owner, r.metadata, to)
		default:
			granted[i] = s.updateHolder(s.mustLockEntry(l.id, w.lock), s.updateOfPending(&r.pendingAcquire))
		}
	}
	first := !l.ttlStarted && !r.isPrepare()
	if first {
		s.startLeaseTTL(l)
	}
	s.answerWithGrant(l, r.attempts, AttemptResult{
		grantedEntries: granted, isFirstGrant: first, isVote: r.isPrepare(), queuedAtMillis: r.queuedAtMillis,
	})
}

// answerWithGrant answers attempts that waited. The answer has the fields that they have in common. The grant
// is new to one of them at most: the oldest that is no retry of another attempt.
func (s *State) answerWithGrant(l *lease, attempts trackedAttempts, answer AttemptResult) {
	first := slices.IndexFunc(attempts, func(w trackedAttempt) bool { return !s.isKeyReused(l.id, &w) })
	answer.Lease, answer.lease, answer.isNewGrant = l.id, l, !answer.isRepeated && !answer.isVote
	for i := range attempts {
		w, a := &attempts[i], answer
		a.Attempt, a.SendCount, a.hasIdempotencyKey = w.attemptID, w.sendCount, w.hasIdempotencyKey()
		a.isRepeated = answer.isRepeated || i != first
		if w.keyHash != nil {
			ref := w.keyRef(l.id)
			if !slices.Contains(attempts[:i].distinctKeys(l.id), ref) {
				isRepeated := answer.isRepeated || a.isRepeated && !s.followsOldRule(oldKeyForgetsRepeat)
				s.finishKey(ref, answer.grantedEntries, isRepeated)
			}
			a.newKey = s.newKeyRef(s.keyRecord(ref.homeHash, ref.hash))
		}
		s.addAttemptResult(a)
	}
}

// cancelRequest ends a request and all its attempts without a grant. The caller must then
// call removeUnusedOneShot, unless the lease ends anyway.
func (s *State) cancelRequest(l *lease, r *queuedRequest, reason string, code leasepb.Code) {
	var blocked []lockName
	detail := ""
	switch code {
	case leasepb.Code_LOCK_HELD:
		blocked = s.blockingLocks(r)
	case leasepb.Code_MODE_CONFLICT:
		detail = "the limit of the lock is lower now than the permits that the request asks for"
	}
	s.dequeueRequest(l, r, func(p *lockEntry) {
		s.recordEvent(leasepb.EventType_EVENT_CANCELLED, p, reason)
	})
	for _, k := range r.attempts.distinctKeys(l.id) {
		s.dropPendingKey(k)
	}
	for i := range r.attempts {
		s.addAttemptResult(AttemptResult{
			Attempt: r.attempts[i].attemptID, Lease: l.id,
			refusalCode: code, detail: detail, cancelReason: reason, blockingLocks: blocked,
		})
	}
}

// endRequest is cancelRequest for a lease that does not end, unless the request was the last use
// of a one-shot lease.
func (s *State) endRequest(r *queuedRequest, reason string, code leasepb.Code) {
	l := s.mustMutableLease(r.lease)
	s.cancelRequest(l, r, reason, code)
	s.removeUnusedOneShot(l)
}

// dropKeyUnlessShared deletes the pending key of an attempt that was removed, unless one
// of the remaining attempts has the same key.
func (s *State) dropKeyUnlessShared(of ID, left trackedAttempts, gone *trackedAttempt) {
	if gone.keyHash != nil && !slices.Contains(left.distinctKeys(of), gone.keyRef(of)) {
		s.dropPendingKey(gone.keyRef(of))
	}
}

// blockingLocks returns the locks of a request that cannot be granted to it now.
func (s *State) blockingLocks(r *queuedRequest) (blocked []lockName) {
	for i := range r.requestedLocks {
		if w := &r.requestedLocks[i]; w.needsGrant && !s.canGrantLockTo(r, w) {
			blocked = append(blocked, w.lock)
		}
	}
	return blocked
}

// cancelDependentRequests cancels the queued requests of a lease that depend on a lock
// which was just released. They could no longer be granted as a whole.
func (s *State) cancelDependentRequests(ended *lockEntry) {
	counting := s.requestsDependingOn(ended.lock, ended.lease)
	slices.SortFunc(counting, func(a, b *queuedRequest) int { return a.anchorLock().compare(b.anchorLock()) })
	for _, r := range counting {
		l := s.mustMutableLease(r.lease)
		if l.endRecord != nil {
			s.cancelRequestOfEndedLease(l, r, l.endRecord.endCause())
		} else {
			s.cancelRequest(l, r, reasonReleased, leasepb.Code_LOCK_HELD)
		}
	}
}
