package lease

import (
	"cmp"
	"slices"

	"lockd/lease/leasepb"
)

// This file applies a command that has an Idempotency-Key (R8) or a number (R27) at most once. The comment on keyRecord
// explains the whole mechanism.

// keyedOperation is an operation of a client that can have an idempotency key.
type keyedOperation interface {
	operation
	// newKeyRecord returns the replayRule, lease, homeHash and attemptID of the key. homeHash
	// is that of the namespace by which the router found the group.
	newKeyRecord() keyRecord
}

// newKeyWithLease returns a keyRecord that is stored with the home of its lease.
func newKeyWithLease(rule replayRule, lease []byte) keyRecord {
	id := IDFromBytes(lease)
	return keyRecord{replayRule: rule, lease: id, homeHash: id.HomeHash()}
}

func validateKey(k *leasepb.IdempotencyKey, op operation) string {
	if _, isKeyed := op.(keyedOperation); k != nil && (!isKeyed || len(k.Hash) != len(KeyHash{}) || len(k.BodyHash) != len(KeyHash{}) ||
		len(k.CanonicalHash) != len(k.CanonicalBodyHash) || len(k.CanonicalHash) != 0 && len(k.CanonicalHash) != len(KeyHash{})) {
		return "malformed idempotency key"
	}
	if isWithdrawal(op) {
		return validateWithdrawal(k, op.(acquire))
	}
	return ""
}

// applyWithKey applies a command with an idempotency key at most once (R8).
func (s *State) applyWithKey(key *leasepb.IdempotencyKey, op keyedOperation) *leasepb.Result {
	first := op.newKeyRecord()
	if !s.OwnsHash(first.homeHash) {
		return refuseWith(leasepb.Code_WRONG_GROUP, "the group does not own the namespace of the key")
	}
	if !s.noteSend(first.homeHash) {
		return refuseLateSend()
	}
	if a, ok := op.(acquire); ok {
		key = a.scopedKey(key)
		if a.Supersede {
			first.waitMillis = a.WaitMs
		}
	}
	first.hash, first.bodyHash = s.keyHashes(first.homeHash, key)
	k := s.keyRecord(first.homeHash, first.hash)
	if k != nil && !k.isForSameRequest(&first, op) {
		return refuseMismatch()
	}
	if isWithdrawal(op) && k != nil {
		return s.withdrawKey(op.(acquire), *k)
	}
	if k != nil && k.wasForced {
		return refuseForced("")
	}
	action := s.actionFor(onKeyedRequest, stateOfKey(k))
	switch action {
	case applyCommand:
		return s.applyWithNewKey(op, &first)
	case applyUnlessSuperseded:
		return s.retrySuperseding(op, &first, k)
	case refuseAsWithdrawn:
		return refuseWithdrawn()
	}
	s.noteLongerWait(k, first.waitMillis)
	s.noteReplay(k)
	result := s.repeatCommand(action, op, k)
	result.Repeated = result.Repeated || !k.isPending() && len(result.Grants) > 0 && s.isKeyOfOther(k, first.attemptID)
	return result
}

// keyHashes returns the hashes by which the key and the body are recognized.
func (s *State) keyHashes(home uint64, k *leasepb.IdempotencyKey) (hash, body KeyHash) {
	hash, body = KeyHash(k.Hash), KeyHash(k.BodyHash)
	// Hash and BodyHash cover the exact text of the request. A key that format 1 stored under them is still found by
	// them, or a retry after the upgrade would be granted a second time.
	if len(k.CanonicalHash) == 0 || s.keyRecord(home, hash) != nil || s.followsOldRule(oldSpelledKeys) {
		return hash, body
	}
	return KeyHash(k.CanonicalHash), KeyHash(k.CanonicalBodyHash)
}

// isForSameRequest reports whether op, which would store retry, repeats the request of an Idempotency-Key.
func (k *keyRecord) isForSameRequest(retry *keyRecord, op operation) bool {
	if k.isNumbered() || (k.isSuperseding() && !isSuperseding(op)) {
		return false
	}
	return k.bodyHash == retry.bodyHash && k.replayRule == retry.replayRule
}

// applyWithNewKey applies a command whose idempotency key is not stored, if there is room for the key.
func (s *State) applyWithNewKey(op operation, k *keyRecord) *leasepb.Result {
	if full := s.refuseNewKey(k.replayRule, isWithdrawal(op)); full != nil && !s.keyFitsIntoReserve(k.homeHash) {
		return full
	}
	if isWithdrawal(op) {
		return s.withdrawKey(op.(acquire), *k)
	}
	if force, isForced := op.(forcedOperation); isForced && force.endsNothing(s) {
		if full := s.placeUnreservedKey(k); full != nil {
			return full
		}
	}
	return s.applyAndRemember(op, k)
}

// noteSend makes the earlier sends of a command with an Idempotency-Key void, because the key of a
// refused one is not stored. It returns false if this send is void (R27).
func (s *State) noteSend(homeHash uint64) bool {
	request := s.scratch.command.Request
	if request == nil || s.followsOldRule(oldNoNumberedRequests) {
		return true
	}
	hash := attemptIDOf(request).sessionKey()
	if k := s.keyRecord(homeHash, hash); k != nil && (k.state != keyVoid || request.SendCount < k.sendCount) {
		return false
	}
	s.voidEarlierSends(&keyRecord{hash: hash, homeHash: homeHash, replayRule: replayAlways, sendCount: request.SendCount})
	return true
}

func refuseLateSend() *leasepb.Result {
	return refuseWith(leasepb.Code_DROPPED, "the request was sent again or cancelled since")
}

// KeyHomeHash returns the hash of the namespace that stores the outcome of a client's command. It
// panics for a command that cannot have a key.
func KeyHomeHash(cmd *leasepb.Command) uint64 {
	return operationOf(cmd).(keyedOperation).newKeyRecord().homeHash
}

// applyNumbered applies a numbered request at most once (R27).
func (s *State) applyNumbered(cmd *leasepb.Command, op keyedOperation) *leasepb.Result {
	s.forgetHeard(cmd)
	id, first := attemptIDOf(cmd.Request), op.newKeyRecord()
	if refusal := s.ownershipOf(first.homeHash).refusal(); refusal != nil {
		return refusal
	}
	first.hash, first.sendCount, first.waitMillis = id.sessionKey(), cmd.Request.SendCount, cmd.GetAcquire().GetWaitMs()
	k := s.keyRecord(first.homeHash, first.hash)
	isOfOtherAttempt := cmd.GetAcquire() != nil && first.attemptID != id
	isOfOtherRequest := k != nil && (!k.isNumbered() || k.replayRule != first.replayRule)
	if !first.isNumbered() || isOfOtherAttempt || isOfOtherRequest {
		return refuseWith(leasepb.Code_INVALID, "malformed number of a request")
	}
	action := s.actionFor(eventOfSend(first.sendCount, k), stateOfKey(k))
	switch {
	case action == applyCommand:
		return s.applyAndRemember(op, &first)
	case action == ignoreEvent:
		return refuseLateSend()
	case action == replayUnlessUndone && s.isUndone(k):
		return s.beginAnew(op, &first, k)
	}
	k.sendCount = first.sendCount
	s.setKeyRecord(k)
	result := s.repeatCommand(action, op, k)
	if k.isPending() && result.Code != leasepb.Code_QUEUED { // an acquire that is refused must not wait on
		s.cancelPending(&leasepb.Cancel{Lease: k.lease[:], Attempt: cmd.Request})
	}
	return result
}

// eventOfSend compares a send with the record of its request, which may be nil.
func eventOfSend(sendCount uint64, k *keyRecord) keyEvent {
	switch {
	case k == nil || sendCount > k.sendCount:
		return onLaterSend
	case sendCount == k.sendCount:
		return onSameSend
	}
	return onEarlierSend
}

// beginAnew applies a numbered request that has left nothing but its record, old.
func (s *State) beginAnew(op operation, k, old *keyRecord) *leasepb.Result {
	if old.isSuperseding() && isSuperseding(op) {
		return s.retrySuperseding(op, k, old)
	}
	s.deleteKeyRecord(old)
	return s.applyAndRemember(op, k)
}

// forgetHeard deletes the outcomes that the process has heard.
func (s *State) forgetHeard(cmd *leasepb.Command) {
	for _, heard := range cmd.Heard {
		hash := AttemptID{Boot: cmd.Request.Boot, Number: heard.GetId()}.sessionKey()
		k, found := s.keyRecords.Summary(keyRef{homeHash: heard.GetHomeHash(), hash: hash})
		if found && s.actionFor(onForget, k.state) == deleteRecord {
			s.deleteKey(k)
		}
	}
}

// isUndone reports whether a numbered request that is done or void has left no lease and no lock in any group. No
// client was told of them, so the request can begin anew.
func (s *State) isUndone(k *keyRecord) bool {
	switch {
	case k.replayRule != replayAlways && s.liveLease(k.lease) == nil:
		return true
	case k.replayRule != replayWhileHeld:
		return k.state == keyVoid
	}
	return !slices.ContainsFunc(k.lockEntries, func(entry *lockEntry) bool {
		isLeftHere := s.isStillHeld(entry) && (k.state != keyVoid || s.wasMissedByCancel(k, entry))
		return isLeftHere || !s.ownsNamespace(entry.lock.namespace)
	})
}

// wasMissedByCancel reports whether a holder still records a cancelled request. A move can bring such a holder
// here before the Cancel has reached its group.
func (s *State) wasMissedByCancel(k *keyRecord, granted *lockEntry) bool {
	isOfRequest := func(attempt trackedAttempt) bool { return attempt.attemptID.sessionKey() == k.hash }
	return !s.followsOldRule(oldMissedCancel) &&
		slices.ContainsFunc(s.mustLockEntry(granted.lease, granted.lock).recipients, isOfRequest)
}

func (s *State) isStillHeld(granted *lockEntry) bool {
	entry := s.lockEntry(granted.lease, granted.lock)
	return entry != nil && entry.token == granted.token
}

// repeatCommand answers a command that has a record.
func (s *State) repeatCommand(action keyAction, op operation, k *keyRecord) *leasepb.Result {
	switch action {
	case reportPending:
		return &leasepb.Result{Code: leasepb.Code_RELEASE_PENDING, Lease: k.lease[:]}
	case joinWait:
		s.scratch.keyHash = &k.hash
		return s.applyAcquire(op.(acquire).Acquire, k.lease, true)
	case resumeRelease:
		return s.resumeCommand(op, k)
	}
	return s.replayResult(k)
}

// isKeyReused reports whether another attempt brought the idempotency key of this one.
func (s *State) isKeyReused(of ID, attempt *trackedAttempt) bool {
	return attempt.keyHash != nil &&
		s.isKeyOfOther(s.keyRecord(attempt.keyRef(of).homeHash, *attempt.keyHash), attempt.attemptID)
}

// isKeyOfOther reports whether another attempt than a has brought a key.
func (s *State) isKeyOfOther(k *keyRecord, a AttemptID) bool {
	return k.attemptID != (AttemptID{}) && k.attemptID != a && !s.followsOldRule(oldKeyRecords)
}

// applyAndRemember applies a command with a new key. If the command succeeds or waits, it stores the key with what a
// retry needs to get the same result. After a refusal, rememberRefusal decides whether a record stays.
func (s *State) applyAndRemember(op operation, k *keyRecord) *leasepb.Result {
	if s.followsOldRule(oldKeyRecords) {
		k.attemptID = AttemptID{}
	}
	s.scratch.keyHash = &k.hash
	result := op.apply(s)
	s.noteStart(k, op, result)
	if _, isRelease := op.(release); isRelease && s.endedNothing(result) {
		if full := s.placeUnreservedKey(k); full != nil {
			full.RemoteNamespaces = result.RemoteNamespaces // where the release may still end something
			return full
		}
	}
	switch result.Code {
	case leasepb.Code_QUEUED:
		k.state = keyWaiting
		s.setKeyRecord(k)
	case leasepb.Code_RELEASE_PENDING:
		k.state = keyReleasing
		s.setKeyRecord(k)
		if l := s.leaseRecord(k.lease); l != nil {
			e := *l.endRecord
			e.keyHash = &k.hash
			l.endRecord = &e
			break
		}
		e := *s.endedLease(k.lease)
		e.keyHash = &k.hash
		s.endedLeases.Set(&e)
	case leasepb.Code_OK:
		k.state = stateAfterSuccess(result.More)
		k.cancelled, k.remoteNamespaces = result.Cancelled, result.RemoteNamespaces
		k.releaseNumber = result.ReleaseNumber
		k.isRepeated = result.Repeated && s.remembersRepeated(k)
		s.noteNotHeld(k, result.NotHeld)
		if k.replayRule == replayWhileHeld {
			k.lockEntries = s.scratch.grantedEntries
		} else {
			k.lockEntries = s.scratch.releasedEntries
		}
		s.noteLastToken(k, result)
		s.rememberKey(k)
		result.NewKey = s.newKeyRef(k)
		if k.state == keyUnfinished {
			result.Released = nil // the last answer lists all of them
		}
	default:
		s.rememberRefusal(k)
	}
	return result
}

func (s *State) remembersRepeated(k *keyRecord) bool {
	return k.isNumbered() || !s.followsOldRule(oldKeyForgetsRepeat)
}

// resumeCommand continues a release for which earlier entries had no budget left. The
// last answer lists all released locks.
func (s *State) resumeCommand(op operation, k *keyRecord) *leasepb.Result {
	if force, ok := op.(forceRelease); ok && k.lastToken != 0 {
		op = forceRelease{RemainingCommand(s.scratch.command, &leasepb.Result{LastToken: cmp.Or(force.LastToken, k.lastToken)}).GetForceRelease()}
	}
	result := op.apply(s)
	next := *k
	next.state = keyDone
	switch result.Code {
	case leasepb.Code_OK:
		next.lockEntries = slices.Concat(k.lockEntries, s.scratch.releasedEntries)
		next.cancelled, next.remoteNamespaces = k.cancelled || result.Cancelled, result.RemoteNamespaces
		next.state = stateAfterSuccess(result.More)
	case leasepb.Code_NOT_HOLDER, leasepb.Code_LEASE_NOT_FOUND: // no lock is left to release
	default:
		return result // the release cannot continue yet
	}
	s.noteLastToken(&next, result)
	s.setKeyRecord(&next)
	if next.state == keyUnfinished {
		return &leasepb.Result{More: true, LastToken: result.LastToken, UnnotedLosses: result.UnnotedLosses, NotedToken: result.NotedToken}
	}
	return s.replayResult(&next)
}

// noteLastToken keeps the repeat of a forced release that has begun from taking later grants too.
func (s *State) noteLastToken(k *keyRecord, part *leasepb.Result) {
	if len(k.lockEntries) > 0 && !s.followsOldRule(oldUnboundedForce) {
		k.lastToken = part.LastToken
	}
}

// replayResult returns the first result again if the key's replayRule still allows it.
func (s *State) replayResult(k *keyRecord) *leasepb.Result {
	if k.replayRule == replayAlways {
		result := resultReleased(k.lockEntries)
		result.NotHeld = lockRefMessages(k.notHeldAmong(s.scratch.command.GetRelease().GetLocks()))
		result.Cancelled = k.cancelled
		result.RemoteNamespaces = slices.Clone(k.remoteNamespaces)
		result.ReleaseNumber = k.releaseNumber
		return result
	}
	l := s.liveLease(k.lease)
	if l == nil && !s.OwnsHash(k.lease.HomeHash()) && !s.followsOldRule(oldNoRegistration) {
		return refuseReleasedSince() // only the home group knows whether the lease is alive
	}
	if refusal := refuseEndedOrFenced(l); refusal != nil {
		return refusal
	}
	elsewhere := false
	for _, granted := range k.lockEntries {
		isRemote := l.listsNamespace(granted.lock.namespace) && !s.ownsNamespace(granted.lock.namespace) // the group of the lock checks it
		elsewhere = elsewhere || isRemote
		if k.state == keyVoid || !isRemote && !s.isStillHeld(granted) {
			return refuseReleasedSince()
		}
	}
	result := resultGranted(l, k.lockEntries)
	result.Replayed, result.Repeated = elsewhere, k.isRepeated
	return result
}

func refuseReleasedSince() *leasepb.Result {
	return refuseWith(leasepb.Code_NOT_HOLDER,
		"what the first request was granted has been released since; use a new idempotency key")
}
