package lease

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"lockd/lease/leasepb"
)

// This file adds a waiting acquire to the queues of its locks, and later grants or cancels it. Read the comment on
// queuedRequest first: it explains the whole mechanism, and the words request, attempt and send.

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

func (a AttemptID) attemptMessage(sendCount uint64) *leasepb.Attempt {
	return &leasepb.Attempt{Boot: a.Boot, Id: a.Number, SendCount: sendCount}
}

// trackedAttempt is one call of a client that waits for locks. A holder also lists the attempts that were granted it,
// its recipients, so that a grant which reached no client can be taken back (acquire_recipients.go).
type trackedAttempt struct {
	attemptID AttemptID
	// sendCount is the number of the latest send. If a response is lost, the client's node sends the attempt again with
	// the remaining wait, and ignores responses to earlier sends. An earlier send must not keep waiting, or it would be
	// granted a lock that no client uses.
	sendCount  uint64
	waitMillis int64
	keyHash    *KeyHash // the key under which the outcome is remembered for retries (see keyRecord), or nil
	// forLockGroup is set if the acquire was sent to the group of its locks, and not to the home group of its lease.
	// The key is then stored with the namespace of the locks, whose hash is namespaceHash.
	forLockGroup  bool
	namespaceHash uint64
}

// keyRef returns where the attempt's key is stored, given the attempt's lease. The attempt must have a key.
func (attempt trackedAttempt) keyRef(of ID) keyRef {
	if attempt.forLockGroup {
		return keyRef{homeHash: attempt.namespaceHash, hash: *attempt.keyHash}
	}
	return keyRef{homeHash: of.HomeHash(), hash: *attempt.keyHash}
}

// hasIdempotencyKey reports whether the client chose the key, and so can fetch the grant with a retry. Otherwise the
// attempt has no key, or only the number that its node gave it (R27).
func (attempt trackedAttempt) hasIdempotencyKey() bool {
	return attempt.keyHash != nil && *attempt.keyHash != attempt.attemptID.sessionKey()
}

// trackedAttempts are the attempts that wait for the same locks, in order of arrival. The
// slice is never changed in place.
type trackedAttempts []trackedAttempt

// indexOfAttempt returns the index of an attempt, or -1.
func (as trackedAttempts) indexOfAttempt(a AttemptID) int {
	return slices.IndexFunc(as, func(attempt trackedAttempt) bool { return attempt.attemptID == a })
}

func trackedAttemptsOf(messages []*leasepb.Attempt) trackedAttempts {
	return convertAll(messages, func(m *leasepb.Attempt) trackedAttempt {
		return trackedAttempt{attemptID: attemptIDOf(m), sendCount: m.GetSendCount()}
	})
}

func (as trackedAttempts) attemptMessages() []*leasepb.Attempt {
	return convertAll(as, func(attempt trackedAttempt) *leasepb.Attempt {
		return attempt.attemptID.attemptMessage(attempt.sendCount)
	})
}

// distinctKeys returns the keys of the attempts, of both kinds (see keyRecord), each once.
func (as trackedAttempts) distinctKeys(of ID) []keyRef {
	var keys []keyRef
	for _, attempt := range as {
		if attempt.keyHash != nil && !slices.Contains(keys, attempt.keyRef(of)) {
			keys = append(keys, attempt.keyRef(of))
		}
	}
	return keys
}

// requestedLock is one of the locks that an acquire names, and how the acquire wants to hold it.
type requestedLock struct {
	lock        lockName
	mode        leasepb.Mode
	permits     int32
	permitLimit int32
	// resizes is set if permitLimit replaces the limit of the lock.
	resizes bool
	// anyLimit is set if the request accepts the lock's current limit, because an earlier entry of the same transaction
	// has resized the lock already.
	anyLimit bool
	// needsGrant is set if the lease did not hold the lock when the request came. Only such locks get a queue entry.
	needsGrant bool
	// supersedes is set if the request replaces a waiting request that also supersedes, and can be replaced in turn
	// (R33).
	supersedes bool
	// isAlternative is set if the request is granted only one of its locks (R40).
	isAlternative bool
	wantsSlots    bool         // each permit gets a number (R32)
	pool          resourcePool // the names of those numbers
	rank          uint64       // of a request that supersedes, or 0 (R41)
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
func (requested requestedLock) message() *leasepb.LockRequest {
	return &leasepb.LockRequest{
		Namespace: requested.lock.namespace, Lock: requested.lock.lock,
		Mode: requested.mode, Permits: int64(requested.permits), Limit: int64(requested.permitLimit),
		Resize: requested.resizes, AnyLimit: requested.anyLimit, Slots: requested.wantsSlots,
		Pool: requested.pool.names(),
	}
}

// asksForSame reports whether two requests want the same lock in the same way. Only needsGrant, resizes and anyLimit
// may differ.
func (requested requestedLock) asksForSame(o requestedLock) bool {
	requested.needsGrant, requested.resizes, requested.anyLimit = o.needsGrant, o.resizes, o.anyLimit
	return requested == o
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

// waitTimerFor returns the timer that ends an attempt's wait. The Cancel entry that follows it finds the attempt by its
// lease and one of its locks, the anchor.
func (p *pendingAcquire) waitTimerFor(anchor lockName, attempt *trackedAttempt) TimerChange {
	return TimerChange{
		ID: TimerID{
			Kind: TimerWait, Lease: p.lease, Namespace: anchor.namespace, Lock: anchor.lock,
			Boot: attempt.attemptID.Boot, Number: attempt.attemptID.Number,
		},
		Duration: milliseconds(cmp.Or(attempt.waitMillis, tryLockWaitMillis)),
	}
}

// queuedRequest is an acquire that waits for locks. The log entry that grants it may come much later, and under another
// leader, so the wait is part of the replicated state.
//
// # Requests, attempts and sends
//
// One wait has three levels:
//
//   - The request is this record: what a lease wants, and its place in the queues.
//   - An attempt (trackedAttempt) is one call of a client that waits for the request. A client's retry, or a second
//     worker that wants the same locks under the same lease, joins the request as a further attempt (acquire_join.go).
//     It thereby keeps the place, and the lease never waits behind itself. Each attempt has its own timer, and gets its
//     own result.
//   - A send is one transmission of an attempt from the client's node to the leader. The node sends the attempt again
//     if it loses the response or the leader changes, and only the latest send counts (R27).
//
// The request's owner and metadata are those that an attempt has named last. Its other fields come from the first
// attempt.
//
// # Order
//
// A request gets one arrival number, and a lockEntry with that number in the queue of each lock that its lease does not
// hold yet. Arrival numbers are counted over the whole group, so all queues agree about the order of two requests. The
// oldest request is behind no other in any queue, and the queues alone cannot cause a deadlock.
//
// The number is usually new. But a request can take over that of a request which it supersedes (R33), or that of its
// caller's previous wait (R43). A move gives the requests new numbers, in the same order.
//
// # Life of a request
//
//  1. enqueueRequest stores the request, and returns a timer for its attempt to the leader.
//  2. Whatever may make a lock available calls scheduleRecheck. At the end of that log entry, grantAvailableLocks
//     examines the head of the lock's queue. If the entry's budget of work runs out, a later entry continues
//     (limit_work.go).
//  3. A request can be granted when each of its locks has room for it, and no conflicting request is ahead of it there
//     (canGrantRequest). Until then it holds none of the locks that it waits for. A request for alternatives needs only
//     one of them (acquire_any.go).
//  4. grantQueuedRequest replaces the queue entries with holders, and gives all attempts the same grant.
//
// An attempt whose wait has run out, or whose client has gone, is removed by a Cancel entry (acquire_cancel.go). The
// grant may reach the log first, so the client learns the outcome only from the log (R13). The request ends with its
// last attempt. cancelRequest also ends it, with all its attempts, if:
//
//   - its lease ends, or releases a lock that the request includes (see holdDependency);
//   - a newer request supersedes it, or a resize leaves a semaphore fewer permits than it wants;
//   - a move separates it from the home of its lease, and it cannot wait apart from that (move_split.go).
//
// A transaction waits in the same queues. Its request is a Prepare, which has no timer, and whose grant only reserves
// the locks (see transaction).
//
// A queuedRequest is never changed in place, because snapshots share it.
type queuedRequest struct {
	pendingAcquire
	arrivalNumber  uint64
	queuedAtMillis int64 // Unix time, only shown to clients; 0 if the request comes from a snapshot of format 1
	// transactionID is set for a Prepare, which gets intents instead of holders.
	transactionID TransactionID
}

func lessQueuedRequest(a, b *queuedRequest) bool { return a.arrivalNumber < b.arrivalNumber }

// anchorLock returns the first lock for which the request waits. Timers and Cancel entries name that lock to identify
// the request.
func (r *queuedRequest) anchorLock() lockName {
	for i := range r.requestedLocks {
		if r.requestedLocks[i].needsGrant {
			return r.requestedLocks[i].lock
		}
	}
	panic("lease: a queued request does not wait for any lock")
}

func (r *queuedRequest) waitTimer(attempt *trackedAttempt) TimerChange {
	return r.waitTimerFor(r.anchorLock(), attempt)
}

// isPrepare reports whether the request is part of a transaction. Its grant then creates intents, which reserve the
// locks, instead of holders.
func (r *queuedRequest) isPrepare() bool { return r.transactionID != (TransactionID{}) }

// isForLockGroup reports whether all attempts were sent to the group of the locks. The home group of the lease then
// stores nothing about the request, so it can keep waiting if a move separates the locks from that group.
func (r *queuedRequest) isForLockGroup() bool {
	return !slices.ContainsFunc(r.attempts, func(attempt trackedAttempt) bool { return !attempt.forLockGroup })
}

func (r *queuedRequest) newQueueEntry(requested *requestedLock) *lockEntry {
	return &lockEntry{
		lease:         r.lease,
		lock:          requested.lock,
		mode:          requested.mode,
		permits:       requested.permits,
		permitLimit:   requested.permitLimit,
		slots:         requested.awaitedSlots(),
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
		for entry := range s.lockEntriesOf(l.id, namespace) {
			if entry.isWaiting() {
				if r := s.mustQueuedRequest(entry.arrivalNumber); r.anchorLock() == entry.lock && !yield(r) {
					return
				}
			}
		}
	}
}

// enqueueRequest adds a new request to the queues of its locks. Unless it is a Prepare, it starts the timer of its only
// attempt.
func (s *State) enqueueRequest(l *lease, r *queuedRequest) {
	for i := range r.requestedLocks {
		requested := &r.requestedLocks[i]
		if !requested.needsGrant {
			s.clearRecipients(s.mustLockEntry(l.id, requested.lock))
			continue
		}
		lock := s.mutableLock(requested.lock)
		requested.lock = lock.name // all entries share one string
		entry := r.newQueueEntry(requested)
		lock.enqueueEntry(entry)
		s.adoptPool(lock, requested)
		lock.countPermitEntry(entry.mode, entry.permitLimit)
		l.uses.queued++
		s.derived.waiterCount++
		s.derived.recordBytes += entry.sizeBytes()
		s.indexLockEntry(entry, indexed)
		s.recordEvent(leasepb.EventType_EVENT_QUEUED, entry, "")
	}
	s.derived.recordBytes += r.sizeBytes()
	s.queuedRequests.Set(r)
	s.indexQueuedRequest(r, indexed)
	if !r.isPrepare() {
		s.startTimer(r.waitTimer(&r.attempts[0]))
	}
}

// holdDependency records that a queued request includes a lock which its lease already holds. If a lease holds x and
// waits for x and y, the request is only in the queue of y. A release of x must cancel it, because its grant would no
// longer cover both locks, and finds it through this record.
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
		first := holdDependency{lock: lock, prepares: prepares, lease: of}
		for dep := range itemsFrom(s.derived.holdDependencies, first) {
			if dep.lock != lock || dep.prepares != prepares || dep.lease != of {
				break
			}
			requests = append(requests, s.mustQueuedRequest(dep.arrivalNumber))
		}
	}
	return requests
}

// preparesDependingOn returns the queued Prepares of all leases that depend on a lock.
func (s *State) preparesDependingOn(lock lockName) (requests []*queuedRequest) {
	for dep := range itemsFrom(s.derived.holdDependencies, holdDependency{lock: lock, prepares: true}) {
		if dep.lock != lock {
			break
		}
		requests = append(requests, s.mustQueuedRequest(dep.arrivalNumber))
	}
	return requests
}

// dequeueRequest removes a request and stops its timers, but gives its attempts no result. It calls each, unless that
// is nil, with every entry that the request had in a queue.
func (s *State) dequeueRequest(l *lease, r *queuedRequest, each func(*lockEntry)) {
	for i := range r.requestedLocks {
		requested := &r.requestedLocks[i]
		if !requested.needsGrant {
			continue
		}
		lock := s.mutableLock(requested.lock)
		entry := s.mustLockEntry(r.lease, requested.lock)
		if !lock.dequeueEntry(entry) {
			s.panicInconsistent("request %d is not in the queue of %v", r.arrivalNumber, requested.lock)
		}
		lock.uncountPermitEntry(entry.mode)
		l.uses.queued--
		s.derived.waiterCount--
		s.derived.recordBytes -= entry.sizeBytes()
		s.indexLockEntry(entry, unindexed)
		s.scheduleRecheck(lock)
		if each != nil {
			each(entry)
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
		requested := &r.requestedLocks[i]
		switch {
		case requested.needsGrant && !s.canGrantLockTo(r, requested):
			return false
		case !requested.needsGrant && r.isPrepare() && s.lockRecord(requested.lock).isReserved():
			return false // a Prepare needs an intent even on a lock that its lease holds (R10)
		}
	}
	return true
}

// canGrantLockTo reports whether one lock of a request can be granted now.
func (s *State) canGrantLockTo(r *queuedRequest, requested *requestedLock) bool {
	lock := s.lockRecord(requested.lock)
	if lock == nil {
		s.panicInconsistent("request %d waits for %v, which has no record", r.arrivalNumber, requested.lock)
	}
	return lock.hasRoomFor(requested.mode, requested.permits) && lock.isNextInQueue(requested.mode, r.arrivalNumber)
}

// grantQueuedRequest grants the locks of a request, or creates the intents of a Prepare, and gives each attempt its
// result.
func (s *State) grantQueuedRequest(r *queuedRequest) {
	l := s.mustMutableLease(r.lease)
	for _, requested := range r.requestedLocks {
		// A semaphore forgets its limit when its last entry leaves. Count one more entry until the grant is complete,
		// or the grant would bring back the request's limit, and undo a resize that came while it waited.
		if requested.needsGrant && requested.mode == modePermit && !s.followsOldRule(oldLostResize) {
			lock := s.mutableLock(requested.lock)
			lock.countPermitEntry(requested.mode, requested.permitLimit)
			defer lock.uncountPermitEntry(requested.mode)
		}
	}
	wanted := s.dequeueForGrant(l, r)
	granted := make([]*lockEntry, len(wanted))
	recipients := s.rememberedRecipients(r.attempts)
	for i, requested := range wanted {
		switch {
		case r.isPrepare():
			in := s.createIntent(l, requested, r.transactionID, &r.pendingAcquire)
			in.wasQueued = requested.needsGrant
			granted[i] = s.promisedEntry(in)
		case requested.needsGrant:
			granted[i] = s.grantLock(l, requested, r.owner, r.metadata, recipients)
		default:
			granted[i] = s.updateHolder(s.mustLockEntry(l.id, requested.lock), s.updateOfPending(&r.pendingAcquire))
		}
	}
	isFirstGrant := !l.ttlStarted && !r.isPrepare()
	if isFirstGrant {
		s.startLeaseTTL(l) // the TTL of a one-shot lease does not run while it waits
	}
	s.answerWithGrant(l, r.attempts, AttemptResult{
		grantedEntries: granted, isFirstGrant: isFirstGrant, isVote: r.isPrepare(), queuedAtMillis: r.queuedAtMillis,
	})
}

// answerWithGrant gives a grant to the attempts that waited for it, and stores it under their keys. answer has the
// fields that all their results share.
//
// The grant is reported as new to one attempt at most: the oldest that is no retry of another attempt. The others see
// it as repeated.
func (s *State) answerWithGrant(l *lease, attempts trackedAttempts, answer AttemptResult) {
	first := slices.IndexFunc(attempts, func(attempt trackedAttempt) bool { return !s.isKeyReused(l.id, &attempt) })
	answer.Lease, answer.lease, answer.isNewGrant = l.id, l, !answer.isRepeated && !answer.isVote
	for i := range attempts {
		attempt, a := &attempts[i], answer
		a.Attempt, a.SendCount, a.hasIdempotencyKey = attempt.attemptID, attempt.sendCount, attempt.hasIdempotencyKey()
		a.isRepeated = answer.isRepeated || i != first
		if attempt.keyHash != nil {
			ref := attempt.keyRef(l.id)
			if !slices.Contains(attempts[:i].distinctKeys(l.id), ref) {
				isRepeated := answer.isRepeated || a.isRepeated && !s.followsOldRule(oldKeyForgetsRepeat)
				s.finishKey(ref, answer.grantedEntries, isRepeated)
			}
			a.newKey = s.newKeyRef(s.keyRecord(ref.homeHash, ref.hash))
		}
		s.addAttemptResult(a)
	}
}

// cancelRequest ends a request and all its attempts without a grant. A one-shot lease, which an acquire has created for
// itself, may have no use left then. So the caller must call removeUnusedOneShot, unless the lease ends anyway.
func (s *State) cancelRequest(l *lease, r *queuedRequest, reason string, code leasepb.Code) {
	var blocked []lockName
	detail := ""
	switch code {
	case leasepb.Code_LOCK_HELD:
		blocked = s.blockingLocks(r)
	case leasepb.Code_MODE_CONFLICT:
		detail = "the limit of the lock is lower now than the permits that the request asks for"
	}
	s.dequeueRequest(l, r, func(entry *lockEntry) {
		s.recordEvent(leasepb.EventType_EVENT_CANCELLED, entry, reason)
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

// endRequest cancels a request, and removes its lease if that is a one-shot lease without another use.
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
		if requested := &r.requestedLocks[i]; requested.needsGrant && !s.canGrantLockTo(r, requested) {
			blocked = append(blocked, requested.lock)
		}
	}
	return blocked
}

// cancelDependentRequests cancels the queued requests of a lease that depend on a lock
// which was just released. They could no longer be granted as a whole.
func (s *State) cancelDependentRequests(ended *lockEntry) {
	dependent := s.requestsDependingOn(ended.lock, ended.lease)
	slices.SortFunc(dependent, func(a, b *queuedRequest) int { return a.anchorLock().compare(b.anchorLock()) })
	for _, r := range dependent {
		l := s.mustMutableLease(r.lease)
		if l.endRecord != nil {
			s.cancelRequestOfEndedLease(l, r, l.endRecord.endCause())
		} else {
			s.cancelRequest(l, r, reasonReleased, leasepb.Code_LOCK_HELD)
		}
	}
}
