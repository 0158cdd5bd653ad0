package lease

import (
	"encoding/binary"
	"slices"

	"lockd/lease/leasepb"
)

// A lock is granted just as its client disconnects. Nobody knows of the grant, so the lock would stay taken until its
// lease ends. But a retry, or another request of the lease, may have received the same grant, and to take it back then
// would let in a second holder. So a holder records which requests were granted it, and the grant is taken back only
// when all of them are cancelled (R13).

// A holder records its recipients: the attempts that are answered with its grant. If a
// client disconnects before the answer, the node that serves it cancels the attempt. When
// the last recipient is cancelled, the lock is released.
//
// An Idempotency-Key is one recipient, however many attempts share it, because each of them and each retry
// is answered with the same grant.
//
// A holder without recipients stays until it is released or its lease ends. It has none if another request
// of the lease relies on the lock, if its acquire was final, if it has ended the report of a loss (R24), or if it was
// granted under an Idempotency-Key while oldKeyedGrantsStay applied.

func (s *State) isFinal(cmd *leasepb.Acquire) bool {
	return cmd.IsFinal && !s.followsOldRule(oldNoFinalAcquires)
}

// rememberedRecipients returns the recipients that a new holder records.
func (s *State) rememberedRecipients(of trackedAttempts) trackedAttempts {
	hasKey := slices.ContainsFunc(of, trackedAttempt.hasIdempotencyKey)
	if hasKey && s.followsOldRule(oldKeyedGrantsStay) || s.followsOldRule(oldFinalGrants) {
		return nil
	}
	var recipients trackedAttempts
	for _, attempt := range of {
		switch {
		case !attempt.hasIdempotencyKey():
			recipients = append(recipients, attempt.asRecipient())
		case recipients.indexOfAttempt(attempt.keyHash.recipientID()) < 0:
			recipients = append(recipients, trackedAttempt{
				attemptID: attempt.keyHash.recipientID(), sendCount: s.counter + 1,
			})
		}
	}
	return recipients
}

// recipientID returns the id under which holders record an Idempotency-Key.
//
// A key can be deleted and used again while a Cancel of its first grant is on the way to another group. The
// counter therefore takes the place of the send count. A recipient has the counter's next value before the
// grant, and the Cancel has the index of the key's record, which is assigned after the grant. So the Cancel
// matches its own grant, and no later one.
func (h KeyHash) recipientID() AttemptID {
	return AttemptID{Boot: ^binary.BigEndian.Uint64(h[:]), Number: binary.BigEndian.Uint64(h[8:])}
}

// asRecipient leaves out the key, whose record the holder would keep in memory.
func (attempt trackedAttempt) asRecipient() trackedAttempt {
	return trackedAttempt{attemptID: attempt.attemptID, sendCount: attempt.sendCount}
}

// clearRecipients keeps a lock held if its recipients are cancelled, because another
// request of the lease relies on it.
func (s *State) clearRecipients(entry *lockEntry) {
	if len(entry.recipients) > 0 {
		s.setRecipients(entry, nil)
	}
}

// noteRelyingTransaction keeps a lock held for a committed transaction with the recipients to. A holder that records
// them all needs nothing more: late copies of the Prepare and the Finish that have made it must not make it final.
func (s *State) noteRelyingTransaction(entry *lockEntry, to trackedAttempts) {
	isUnrecorded := func(attempt trackedAttempt) bool {
		i := entry.recipients.indexOfAttempt(attempt.attemptID)
		return i < 0 || entry.recipients[i].sendCount < attempt.sendCount
	}
	if len(to) == 0 || slices.ContainsFunc(to, isUnrecorded) || s.followsOldRule(oldLateFinishKeepsGrant) {
		s.clearRecipients(entry)
	}
}

// noteRepeatedGrant updates the recipients of a holder with which an acquire is answered
// again. If the acquire is a later send of a recipient, it replaces the earlier one.
// Another numbered request becomes a further recipient, as long as there is room.
func (s *State) noteRepeatedGrant(entry *lockEntry, a *acquireContext) {
	attempt := a.trackedAttempt()
	i := entry.recipients.indexOfAttempt(attempt.attemptID)
	switch {
	case s.isFinal(a.cmd):
		s.clearRecipients(entry)
	case i < 0 && attempt.keyHash != nil && !attempt.hasIdempotencyKey() && len(entry.recipients) > 0 &&
		len(entry.recipients) < maxAttemptsPerRequest:
		s.setRecipients(entry, append(slices.Clip(entry.recipients), attempt.asRecipient()))
	case i < 0 || attempt.hasIdempotencyKey():
		s.clearRecipients(entry)
	case entry.recipients[i].sendCount < attempt.sendCount:
		later := append(trackedAttempts(nil), entry.recipients...)
		later[i].sendCount = attempt.sendCount
		s.setRecipients(entry, later)
	}
}

func (s *State) setRecipients(entry *lockEntry, to trackedAttempts) {
	lock := s.mutableLockSameIndex(entry.lock)
	changed := *entry
	changed.recipients = to
	lock.holders.replaceEntry(&changed)
	s.indexLockEntry(&changed, indexed)
}

// releaseUndeliveredGrant releases the locks of a grant if its last recipient is
// cancelled: no client knows of the grant. While a transaction of the lease has an intent
// on one of the locks, the cancellation is refused, because the transaction may rely on
// the holder (R4, R10).
func (s *State) releaseUndeliveredGrant(cmd *leasepb.Cancel, names []lockName) *leasepb.Result {
	id := IDFromBytes(cmd.Lease)
	for _, name := range names {
		entry := s.lockEntry(id, name)
		if lock := s.lockRecord(name); lock != nil && lock.intent != nil && lock.intent.lease == id &&
			(cmd.ForLockGroup || entry != nil) {
			return refuseReserved(lock.intent)
		}
	}
	var released []*lockEntry
	for _, name := range names {
		if entry := s.lockEntry(id, name); entry != nil && !entry.isWaiting() && s.removeRecipient(entry, cmd) {
			released = append(released, entry)
		}
	}
	if len(released) == 0 {
		return &leasepb.Result{}
	}
	s.removeUnusedOneShot(s.mustMutableLease(id))
	return resultReleased(released)
}

// removeRecipient removes a cancelled attempt from a holder. If it was the last recipient,
// removeRecipient ends the holder and returns true.
func (s *State) removeRecipient(entry *lockEntry, cmd *leasepb.Cancel) (released bool) {
	i := entry.recipients.indexOfAttempt(attemptIDOf(cmd.Attempt))
	switch {
	case i < 0 || entry.recipients[i].sendCount > cmd.Attempt.GetSendCount():
		return false
	case len(entry.recipients) > 1:
		s.setRecipients(entry, append(append(trackedAttempts(nil), entry.recipients[:i]...), entry.recipients[i+1:]...))
		return false
	}
	cause := endCause{eventType: leasepb.EventType_EVENT_RELEASED, reason: cancelReasonText(cmd.Reason)}
	cause.report.isTakenBack = true
	s.removeHolder(s.mustMutableLease(IDFromBytes(cmd.Lease)), entry, cause)
	return true
}

// newKeyRef returns the value of Result.new_key for the grant that has created a record.
func (s *State) newKeyRef(k *keyRecord) *leasepb.RememberedKeyRef {
	if k.isNumbered() || k.replayRule != replayWhileHeld || s.followsOldRule(oldKeyedGrantsStay) {
		return nil
	}
	return &leasepb.RememberedKeyRef{Hash: k.hash[:], Index: k.index, HomeHash: k.homeHash}
}

// noteReplay records that a retry is answered from the record of a key. Its client may rely on the grant
// from now on, although a Cancel of that grant may be in the log already.
func (s *State) noteReplay(k *keyRecord) {
	if k.isPending() || k.wasReplayed || k.replayRule != replayWhileHeld || s.followsOldRule(oldKeyedGrantsStay) {
		return
	}
	replayed := *k
	replayed.wasReplayed = true
	s.setKeyRecord(&replayed)
}

// cancelUnclaimedKey takes back a keyed grant whose first response has reached nobody, unless a retry has
// claimed it since. The key is deleted, so that a later retry acquires the locks anew (R13).
func (cmd cancel) cancelUnclaimedKey(s *State) *leasepb.Result {
	ref := cmd.UnclaimedKey
	k := s.keyRecord(ref.HomeHash, KeyHash(ref.Hash))
	if s.actionFor(onUnclaimed, stateOfKey(k)) != takeBackGrant {
		return &leasepb.Result{}
	}
	if k.isNumbered() || k.replayRule != replayWhileHeld || k.index != ref.Index {
		return &leasepb.Result{}
	}
	if k.wasReplayed || k.wasForced || !s.canTakeBackInOneEntry(k) {
		return &leasepb.Result{}
	}
	result := s.takeBackKeyedGrant(k, cmd.Reason)
	if result.Code == leasepb.Code_OK {
		s.dropKey(k)
	}
	return result
}

// canTakeBackInOneEntry reports whether all locks of a keyed grant are in this group, and a holder records the key.
//
// Other groups would release their locks later, or never if this leader fails first. The key would be gone by then,
// so a retry would wait behind its own locks, and a withdrawal would not find them. Such a grant stays whole instead.
func (s *State) canTakeBackInOneEntry(k *keyRecord) bool {
	isElsewhere := func(granted *lockEntry) bool { return !s.ownsNamespace(granted.lock.namespace) }
	recordsKey := func(granted *lockEntry) bool {
		entry := s.lockEntry(k.lease, granted.lock)
		return entry != nil && entry.recipients.indexOfAttempt(k.hash.recipientID()) >= 0
	}
	return !slices.ContainsFunc(k.lockEntries, isElsewhere) && slices.ContainsFunc(k.lockEntries, recordsKey)
}

// takeBackKeyedGrant removes an Idempotency-Key from the recipients of its grant, and releases the locks that
// have no other. The result has the grants that other groups must take back, and the recipient. The caller
// must make sure that no retry is answered from the record afterwards, unless the result is a refusal.
func (s *State) takeBackKeyedGrant(k *keyRecord, reason leasepb.CancelReason) *leasepb.Result {
	undo := &leasepb.Cancel{Lease: k.lease[:], Attempt: k.hash.recipientID().attemptMessage(k.index), Reason: reason}
	granted := convertAll(k.lockEntries, func(entry *lockEntry) lockName { return entry.lock })
	result := s.releaseUndeliveredGrant(undo, granted)
	if result.Code == leasepb.Code_OK {
		result.Lease, result.Attempt, result.Grants = undo.Lease, undo.Attempt, s.grantsElsewhere(undo.Lease, granted)
	}
	return result
}

// grantsElsewhere returns the locks of a grant that are in other groups.
func (s *State) grantsElsewhere(lease []byte, granted []lockName) (grants []*leasepb.Grant) {
	for _, name := range granted {
		if !s.ownsNamespace(name.namespace) {
			grants = append(grants, &leasepb.Grant{Namespace: name.namespace, Lock: name.lock, Lease: lease})
		}
	}
	return grants
}

// UndoGrant returns the commands that take back a grant of which its client was not told: the end
// of a one-shot lease; under any other lease, only the locks that this request was granted.
func UndoGrant(r *leasepb.Result, isOneShot bool, atUnixMillis int64) (undo []*leasepb.Command) {
	if isOneShot {
		return []*leasepb.Command{{
			AtUnixMs: atUnixMillis, Ending: &leasepb.Ending{IsTakenBack: true},
			Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: r.Lease}},
		}}
	}
	for _, g := range r.Grants {
		if i := slices.IndexFunc(undo, func(c *leasepb.Command) bool { return c.GetCancel().Lock.Namespace == g.Namespace }); i >= 0 {
			undo[i].GetCancel().OtherLocks = append(undo[i].GetCancel().OtherLocks, g.Lock)
			continue
		}
		undo = append(undo, &leasepb.Command{AtUnixMs: atUnixMillis, Op: &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
			Lease: r.Lease, Lock: &leasepb.LockRef{Namespace: g.Namespace, Lock: g.Lock}, ForLockGroup: true,
			Attempt: r.Attempt, Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE,
		}}})
	}
	return undo
}
