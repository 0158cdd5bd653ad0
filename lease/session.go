package lease

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// Client sessions (raft thesis, section 6.3). A group remembers the outcome of each command of a
// client under a key, so that a repeat is a look-up. The key is the client's Idempotency-Key (R8), or
// else the number that the serving process gave the request (R27). A record is deleted after
// KeyRetention; that of a numbered request earlier, when the process reports that it has heard the
// answer.

// SessionFormat is the first format with numbered requests.
const SessionFormat = 5

// KeyHash is the hash of an Idempotency-Key, or of the body that came with it.
type KeyHash [16]byte

func (h KeyHash) String() string { return fmt.Sprintf("%x", h[:]) }

// sessionKey returns the key of a numbered request.
func (a AttemptID) sessionKey() (k KeyHash) {
	binary.BigEndian.PutUint64(k[:], ^a.Boot)
	binary.BigEndian.PutUint64(k[8:], a.Number)
	return k
}

// replayRule says until when a repeated request gets the first answer again.
type replayRule uint8

const (
	replayWhileHeld  replayRule = iota + 1 // an acquire: while all granted locks are held
	replayWhileAlive                       // a new lease: while the lease is alive
	replayAlways                           // a release of any kind
)

// keyRecord is the record of a request that succeeded, still waits, or is void. It has the data
// from which a repeat is decided, not the answer. The record is never changed in place.
type keyRecord struct {
	hash       KeyHash
	bodyHash   KeyHash
	homeHash   uint64 // hash of the namespace that stores the key, and with which the key moves
	replayRule replayRule
	lease      ID
	// attemptID is the attempt that brought the key first.
	attemptID AttemptID
	// isPending is set while the request waits. Afterwards, index identifies the record
	// for ForgetKeys.
	isPending bool
	index     uint64
	// remainingMillis is the last checkpoint of the retention, 0 for none (R25).
	remainingMillis int64
	// lockEntries are the granted locks, in the order of the request, or the released
	// ones, without their metadata.
	lockEntries  []*lockEntry
	notHeldLocks []lockName
	cancelled    bool
	// isUnfinished is set if a release needs more entries than it has had. A repeat
	// continues it.
	isUnfinished bool
	// lastToken is the greatest token that an unfinished forced release takes away, else 0.
	lastToken uint64
	// remoteNamespaces are the namespaces of other groups in which a release of all locks
	// continues.
	remoteNamespaces []string
	// releaseNumber is set in the records of a release in steps (release_steps.go).
	releaseNumber uint64
	// isRepeated is set if the grant was not new to the request. Before GraceFormat, only numbered requests have it.
	isRepeated bool
	// wasReplayed is set if a retry was answered with the grant of an Idempotency-Key (R13).
	wasReplayed bool
	// isInSpare is set if the record counts towards the spare, and not the budget for keys (key_budget.go).
	isInSpare bool
	// omitsNotHeld is set if there was no room for notHeldLocks. They then follow from the command.
	omitsNotHeld bool
	// startNumber orders a superseding acquire among those of its lock, and is 0 for other requests. successor is set
	// once the acquire is superseded. Such a record has waitMillis too (acquire_supersede.go).
	startNumber uint64
	successor   *successor

	// The other fields are only for numbered requests. A withdrawn key has isVoid and waitMillis too (R30).
	sendCount  uint64 // of the latest send; earlier ones have no effect any more
	waitMillis int64  // the process may repeat the request for so much longer
	isVoid     bool   // the latest send was refused or cancelled; a later one begins anew
}

// keyRef identifies a keyRecord.
type keyRef struct {
	homeHash uint64
	hash     KeyHash
}

func (k *keyRecord) isNumbered() bool { return k.sendCount > 0 }

func (k *keyRecord) summary() keySummary {
	extraMillis := k.waitMillis
	if k.releaseNumber != 0 {
		extraMillis += maxReleaseTime.Milliseconds()
	}
	return keySummary{
		keyRef: keyRef{homeHash: k.homeHash, hash: k.hash}, isPending: k.isPending, index: k.index,
		extraMillis: extraMillis, remainingMillis: k.remainingMillis,
	}
}

func (k keySummary) expiryTimer() TimerChange {
	id := TimerID{Kind: TimerIdempotencyKey, Number: k.index, Key: k.hash, HomeHash: k.homeHash}
	retention := KeyRetention + milliseconds(k.extraMillis)
	return TimerChange{ID: id, Duration: retention, Remaining: milliseconds(k.remainingMillis)}
}

// keyRecord returns a copy of the record of a key, or nil. The same key with another home is a
// different key (R8).
func (s *State) keyRecord(home uint64, hash KeyHash) *keyRecord {
	return s.keyRecords.Get(keyRef{homeHash: home, hash: hash})
}

// setKeyRecord stores a new record, or one that replaces another.
func (s *State) setKeyRecord(k *keyRecord) {
	if !s.followsOldRule(oldKeyRecords) {
		k.lockEntries = withoutMetadata(k.lockEntries)
	}
	if k.replayRule == replayAlways {
		k.lockEntries = withoutSlots(k.lockEntries)
	}
	s.keyRecords.Set(k)
}

// withoutMetadata returns the entries without their metadata, which no answer has. Otherwise the
// keys of released locks could need far more memory than the locks that a group may have.
func withoutMetadata(entries []*lockEntry) []*lockEntry {
	hasMetadata := func(p *lockEntry) bool { return len(p.metadata) > 0 }
	if !slices.ContainsFunc(entries, hasMetadata) {
		return entries
	}
	entries = slices.Clone(entries)
	for i, p := range entries {
		if hasMetadata(p) {
			short := *p
			short.metadata = nil
			entries[i] = &short
		}
	}
	return entries
}

func (s *State) deleteKeyRecord(k *keyRecord) { s.deleteKey(k.summary()) }

func (s *State) deleteKey(k keySummary) {
	s.keyRecords.Delete(k.keyRef)
	if !k.isPending {
		s.stopTimer(k.expiryTimer())
	}
}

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
	switch {
	case k == nil:
		return s.applyWithNewKey(op, &first)
	case k.bodyHash != first.bodyHash || k.replayRule != first.replayRule || k.isNumbered(),
		k.startNumber != 0 && !isSuperseding(op):
		return refuseMismatch()
	case isWithdrawal(op):
		return s.withdrawKey(op.(acquire), *k, true)
	case k.isVoid:
		return refuseWithdrawn()
	case k.hasLapsed():
		return s.retrySuperseding(op, &first, k)
	}
	s.noteLongerWait(k, first.waitMillis)
	s.noteReplay(k)
	result := s.repeatCommand(op, k)
	result.Repeated = result.Repeated || !k.isPending && len(result.Grants) > 0 && s.isKeyOfOther(k, first.attemptID)
	return result
}

// applyWithNewKey applies a command whose idempotency key is not stored, if there is room for the key.
func (s *State) applyWithNewKey(op operation, k *keyRecord) *leasepb.Result {
	if full := s.refuseNewKey(k.replayRule, isWithdrawal(op)); full != nil {
		return full
	}
	if isWithdrawal(op) {
		return s.withdrawKey(op.(acquire), *k, false)
	}
	if force, isForced := op.(forceRelease); isForced && force.endsNothing(s) {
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
	if k := s.keyRecord(homeHash, hash); k != nil && (!k.isVoid || request.SendCount < k.sendCount) {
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
	switch k := s.keyRecord(first.homeHash, first.hash); {
	case !first.isNumbered() || cmd.GetAcquire() != nil && first.attemptID != id || k != nil && (!k.isNumbered() || k.replayRule != first.replayRule):
		return refuseWith(leasepb.Code_INVALID, "malformed number of a request")
	case k == nil:
	case first.sendCount < k.sendCount || first.sendCount == k.sendCount && k.isVoid:
		return refuseLateSend()
	case k.startNumber != 0 && isSuperseding(op) && s.isUndone(k):
		return s.retrySuperseding(op, &first, k)
	case s.isUndone(k):
		s.deleteKeyRecord(k)
	default:
		later := *k
		later.sendCount = first.sendCount
		s.setKeyRecord(&later)
		result := s.repeatCommand(op, &later)
		if k.isPending && result.Code != leasepb.Code_QUEUED { // an acquire that is refused must not wait on
			s.cancelPending(&leasepb.Cancel{Lease: k.lease[:], Attempt: cmd.Request})
		}
		return result
	}
	return s.applyAndRemember(op, &first)
}

// forgetHeard deletes the outcomes that the process has heard.
func (s *State) forgetHeard(cmd *leasepb.Command) {
	for _, heard := range cmd.Heard {
		hash := AttemptID{Boot: cmd.Request.Boot, Number: heard.GetId()}.sessionKey()
		if k, found := s.keyRecords.Summary(keyRef{homeHash: heard.GetHomeHash(), hash: hash}); found && !k.isPending {
			s.deleteKey(k)
		}
	}
}

// isUndone reports whether a numbered request has left no lease and no lock in any group. No client
// was told of them, so the request can begin anew.
func (s *State) isUndone(k *keyRecord) bool {
	switch {
	case k.isPending:
		return false
	case k.replayRule != replayAlways && s.liveLease(k.lease) == nil:
		return true
	case k.replayRule != replayWhileHeld:
		return k.isVoid
	}
	return !slices.ContainsFunc(k.lockEntries, func(p *lockEntry) bool {
		isLeftHere := s.isStillHeld(p) && (!k.isVoid || s.wasMissedByCancel(k, p))
		return isLeftHere || !s.ownsNamespace(p.lock.namespace)
	})
}

// wasMissedByCancel reports whether a holder still records a cancelled request. A move can bring such a holder
// here before the Cancel has reached its group.
func (s *State) wasMissedByCancel(k *keyRecord, granted *lockEntry) bool {
	isOfRequest := func(w trackedAttempt) bool { return w.attemptID.sessionKey() == k.hash }
	return !s.followsOldRule(oldMissedCancel) && slices.ContainsFunc(s.mustLockEntry(granted.lease, granted.lock).recipients, isOfRequest)
}

func (s *State) isStillHeld(granted *lockEntry) bool {
	p := s.lockEntry(granted.lease, granted.lock)
	return p != nil && p.token == granted.token
}

// repeatCommand answers a command that has a record.
func (s *State) repeatCommand(op operation, k *keyRecord) *leasepb.Result {
	switch {
	case k.isPending && k.replayRule == replayAlways:
		return &leasepb.Result{Code: leasepb.Code_RELEASE_PENDING, Lease: k.lease[:]}
	case k.isPending:
		s.scratch.keyHash = &k.hash
		return s.applyAcquire(op.(acquire).Acquire, k.lease, true)
	case k.isUnfinished:
		return s.resumeCommand(op, k)
	}
	return s.replayResult(k)
}

// isKeyReused reports whether another attempt brought the idempotency key of this one.
func (s *State) isKeyReused(of ID, w *trackedAttempt) bool {
	return w.keyHash != nil && s.isKeyOfOther(s.keyRecord(w.keyRef(of).homeHash, *w.keyHash), w.attemptID)
}

// isKeyOfOther reports whether another attempt than a has brought a key.
func (s *State) isKeyOfOther(k *keyRecord, a AttemptID) bool {
	return k.attemptID != (AttemptID{}) && k.attemptID != a && !s.followsOldRule(oldKeyRecords)
}

// applyAndRemember applies a command with a new key. It stores the key if the command
// succeeds or waits.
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
		k.isPending = true
		s.setKeyRecord(k)
	case leasepb.Code_RELEASE_PENDING:
		k.isPending = true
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
		k.cancelled, k.remoteNamespaces, k.isUnfinished = result.Cancelled, result.RemoteNamespaces, result.More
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
		if k.isUnfinished {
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
	next.isUnfinished = false
	switch result.Code {
	case leasepb.Code_OK:
		next.lockEntries = slices.Concat(k.lockEntries, s.scratch.releasedEntries)
		next.cancelled, next.remoteNamespaces, next.isUnfinished = k.cancelled || result.Cancelled, result.RemoteNamespaces, result.More
	case leasepb.Code_NOT_HOLDER, leasepb.Code_LEASE_NOT_FOUND: // no lock is left to release
	default:
		return result // the release cannot continue yet
	}
	s.noteLastToken(&next, result)
	s.setKeyRecord(&next)
	if next.isUnfinished {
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

// rememberKey stores the key of a request that has ended, and starts its timer.
func (s *State) rememberKey(k *keyRecord) {
	if k.index = k.sendCount; !k.isNumbered() {
		k.index = s.nextNumber()
	}
	k.remainingMillis = 0
	s.setKeyRecord(k)
	s.startTimer(k.summary().expiryTimer())
}

// rememberRefusal stores what later sends must know of a request that has no record and has left nothing.
func (s *State) rememberRefusal(k *keyRecord) {
	if k.startNumber != 0 {
		s.lapseKey(*k)
	} else {
		s.voidEarlierSends(k)
	}
}

// dropKey removes the record of an acquire that has left nothing, so that a retry begins anew.
func (s *State) dropKey(k *keyRecord) {
	s.deleteKeyRecord(k)
	s.rememberRefusal(k)
}

// voidEarlierSends remembers a refusal if an earlier send of the request may still arrive.
func (s *State) voidEarlierSends(k *keyRecord) {
	if k.sendCount > 1 {
		s.voidRequest(*k)
	}
}

func (s *State) voidRequest(k keyRecord) {
	if old := s.keyRecord(k.homeHash, k.hash); old != nil {
		s.deleteKeyRecord(old)
	}
	k.isVoid, k.isPending = true, false
	if len(k.lockEntries) == 0 && k.startNumber == 0 {
		k.waitMillis = 0 // only earlier sends need the record
	}
	s.rememberKey(&k)
}

// finishKey turns a pending key into a remembered one.
func (s *State) finishKey(ref keyRef, granted []*lockEntry, isRepeated bool) {
	k := s.keyRecord(ref.homeHash, ref.hash)
	if k == nil || !k.isPending {
		s.panicInconsistent("idempotency key %v is not pending", ref.hash)
	}
	done := *k
	done.isPending = false
	done.lockEntries, done.isRepeated = granted, isRepeated && s.remembersRepeated(k)
	s.rememberKey(&done)
}

func (s *State) dropPendingKey(ref keyRef) {
	k := s.keyRecord(ref.homeHash, ref.hash)
	if k == nil {
		s.panicInconsistent("idempotency key %v is not pending", ref.hash)
	}
	s.dropKey(k)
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
		if k.isVoid || !isRemote && !s.isStillHeld(granted) {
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

// forgetKeys deletes keys when their retention has ended on the leader's clock.
type forgetKeys struct{ *leasepb.ForgetKeys }

func (cmd forgetKeys) validate() string {
	for _, f := range cmd.GetKeys() {
		if len(f.GetHash()) != len(KeyHash{}) {
			return "malformed idempotency key"
		}
	}
	return ""
}

func (forgetKeys) isLeaderOnly() bool { return true }

func (cmd forgetKeys) apply(s *State) *leasepb.Result {
	for _, f := range cmd.GetKeys() {
		k, found := s.keyRecords.Summary(keyRef{homeHash: f.HomeHash, hash: KeyHash(f.Hash)})
		if !found || k.isPending || k.index != f.Index || !s.OwnsHash(k.homeHash) {
			continue
		}
		s.deleteKey(k)
	}
	return &leasepb.Result{}
}
