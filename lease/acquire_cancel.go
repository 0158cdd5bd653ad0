package lease

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
)

// withdrawAttempt removes one of several attempts from a request, which stays for the
// others.
func (s *State) withdrawAttempt(r *queuedRequest, i int) {
	gone, left := r.attempts[i], *r
	left.attempts = slices.Concat(r.attempts[:i], r.attempts[i+1:])
	s.queuedRequests.Set(&left)
	s.stopTimer(r.waitTimer(&gone))
	s.dropKeyUnlessShared(r.lease, left.attempts, gone.keyHash)
	s.addAttemptResult(AttemptResult{Attempt: gone.attemptID, Lease: r.lease, refusalCode: leasepb.Code_LOCK_HELD, blockingLocks: s.blockingLocks(r)})
}

// cancel ends a waiting attempt, because its wait is over, or its client or serving
// node is gone (R13). The request ends with its last attempt. Cancel has no effect if the
// process has sent the attempt again. If the attempt was granted first, the end of its
// wait changes no lock, but a lost client or node releases the lock. A cancelled attempt
// is never granted.
type cancel struct{ *leasepb.Cancel }

func (cmd cancel) validate() string {
	if !isValidLeaseID(cmd.GetLease()) || !isValidLockRef(cmd.Lock) ||
		slices.ContainsFunc(cmd.OtherLocks, func(other string) bool { return !isValidLockName(cmd.Lock.Namespace, other) }) {
		return "malformed cancel"
	}
	return ""
}

func (cmd cancel) isLeaderOnly() bool { return cmd.Reason != leasepb.CancelReason_CANCEL_CLIENT_GONE }

// ownership: a queue entry or a holder is in the group of its lock, a transaction in that of its
// lease.
func (cmd cancel) ownership(s *State) ownership {
	forLockGroup := cmd.ForLockGroup && !s.followsOldRule(oldFinalGrants)
	if forLockGroup || !s.OwnsHash(IDFromBytes(cmd.Lease).HomeHash()) {
		return s.ownershipOfNamespace(cmd.Lock.Namespace)
	}
	return ownership{}
}

func (cmd cancel) apply(s *State) *leasepb.Result {
	k := newKeyWithLease(replayWhileHeld, cmd.Lease)
	k.hash = attemptIDOf(cmd.Attempt).sessionKey()
	switch known := s.keyRecord(k.homeHash, k.hash); {
	case cmd.ForLockGroup || cmd.Reason == leasepb.CancelReason_CANCEL_WAIT_OVER || cmd.Attempt.GetSendCount() == 0:
	case known != nil && known.isNumbered() && known.replayRule == replayWhileHeld:
		return cmd.cancelNumbered(s, *known)
	case known == nil && s.scratch.command.Request != nil && s.format >= SessionFormat:
		return cmd.cancelNumbered(s, k) // the acquire may still arrive
	}
	return cmd.cancelAttempt(s)
}

// cancelNumbered makes a numbered acquire void, whether it waits, was granted or has not arrived yet
// (R27). The result has the grants that other groups must take back. It is Cancelled if the acquire
// was never granted.
func (cmd cancel) cancelNumbered(s *State, k keyRecord) *leasepb.Result {
	if refusal := s.ownershipOf(k.homeHash).refusal(); refusal != nil {
		return refusal
	}
	if cmd.Attempt.SendCount < k.sendCount {
		return &leasepb.Result{}
	}
	own := cancel{proto.CloneOf(cmd.Cancel)}
	own.Lease = k.lease[:] // each send of a one-shot acquire names another lease
	if k.isPending {
		own.cancelWait(s)
		if left := s.keyRecord(k.homeHash, k.hash); left != nil && left.isPending {
			return &leasepb.Result{} // the command names other locks
		}
	}
	granted := convertAll(k.lockEntries, func(p *lockEntry) lockName { return p.lock })
	if cmd.WasDirect {
		granted = cmd.lockNames()
	}
	result := s.releaseUndeliveredGrant(own.Cancel, granted)
	if result.Code != leasepb.Code_OK {
		return result
	}
	k.sendCount = cmd.Attempt.SendCount
	s.voidRequest(k)
	result.Lease, result.Cancelled = own.Lease, len(granted) == 0
	for _, name := range granted {
		if !s.ownsNamespace(name.namespace) {
			result.Grants = append(result.Grants, &leasepb.Grant{Namespace: name.namespace, Lock: name.lock, Lease: own.Lease})
		}
	}
	return result
}

// cancelAttempt cancels an attempt at the locks that the command names.
func (cmd cancel) cancelAttempt(s *State) *leasepb.Result {
	s.closeRemoteNamespace(IDFromBytes(cmd.Lease), cmd.Lock.Namespace)
	if cmd.cancelWait(s) {
		return &leasepb.Result{Cancelled: true}
	}
	if s.followsOldRule(oldFinalGrants) {
		return &leasepb.Result{}
	}
	if p := s.lockEntry(IDFromBytes(cmd.Lease), lockNameOf(cmd.Lock)); p != nil && p.isWaiting() || cmd.Reason == leasepb.CancelReason_CANCEL_WAIT_OVER {
		return &leasepb.Result{}
	}
	if !cmd.ForLockGroup && !s.OwnsHash(IDFromBytes(cmd.Lease).HomeHash()) && s.format >= SessionFormat {
		return &leasepb.Result{} // the home has moved, and with it the record of later sends (R27)
	}
	return s.releaseUndeliveredGrant(cmd.Cancel, cmd.lockNames())
}

func (cmd cancel) lockNames() []lockName {
	return convertAll(append([]string{cmd.Lock.Lock}, cmd.OtherLocks...), func(lock string) lockName { return lockName{namespace: cmd.Lock.Namespace, lock: lock} })
}

// cancelWait ends the attempt if it waits, and reports whether it did.
func (cmd cancel) cancelWait(s *State) bool {
	if s.cancelPending(cmd.Cancel) {
		return true
	}
	names := cmd.lockNames()
	if s.format < SessionFormat {
		names = names[:1]
	}
	for _, name := range names {
		p := s.lockEntry(IDFromBytes(cmd.Lease), name)
		if p == nil || !p.isWaiting() {
			continue
		}
		r := s.mustQueuedRequest(p.arrivalNumber)
		switch i := r.attempts.indexOfAttempt(attemptIDOf(cmd.Attempt)); {
		case i < 0 || r.attempts[i].sendCount > cmd.Attempt.GetSendCount():
			continue
		case len(r.attempts) > 1:
			s.withdrawAttempt(r, i)
		default:
			s.endRequest(r, cancelReasonText(cmd.Reason), leasepb.Code_LOCK_HELD)
		}
		return true
	}
	return false
}

func cancelReasonText(r leasepb.CancelReason) string {
	switch r {
	case leasepb.CancelReason_CANCEL_CLIENT_GONE:
		return reasonClientGone
	case leasepb.CancelReason_CANCEL_NODE_GONE:
		return reasonNodeGone
	}
	return reasonWaitOver
}

// cancelPending ends an attempt of a pending transaction (R13), and reports whether there
// was one.
func (s *State) cancelPending(cmd *leasepb.Cancel) bool {
	l := s.liveLease(IDFromBytes(cmd.Lease))
	if l == nil {
		return false
	}
	for t := range s.pendingTransactionsOf(l) {
		i := t.attempts.indexOfAttempt(attemptIDOf(cmd.Attempt))
		switch {
		case i < 0 || t.attempts[i].sendCount > cmd.Attempt.GetSendCount():
			continue
		case len(t.attempts) == 1:
			l = s.mutableLease(l)
			s.abortTransaction(l, t, AttemptResult{})
			s.removeUnusedOneShot(l)
		default:
			left := *t
			left.attempts = slices.Concat(t.attempts[:i], t.attempts[i+1:])
			s.transactions.Set(&left)
			s.dropKeyUnlessShared(l.id, left.attempts, t.attempts[i].keyHash)
			s.endAttempt(t, &t.attempts[i], AttemptResult{})
		}
		return true
	}
	return false
}

// A holder records its recipients: the attempts that are answered with its grant. If a
// client disconnects before the answer, the node that serves it cancels the attempt. When
// the last recipient is cancelled, the lock is released.
//
// A holder without recipients stays until it is released or its lease ends. It has none
// if another request of the lease relies on the lock, or if a retry with an Idempotency-Key
// may ask for the grant.

// rememberedRecipients returns the attempts that a new holder records.
func (s *State) rememberedRecipients(of trackedAttempts) trackedAttempts {
	if slices.ContainsFunc(of, trackedAttempt.hasIdempotencyKey) || s.followsOldRule(oldFinalGrants) {
		return nil
	}
	return convertAll(of, trackedAttempt.asRecipient)
}

// asRecipient leaves out the key, whose record the holder would keep in memory.
func (w trackedAttempt) asRecipient() trackedAttempt {
	return trackedAttempt{attemptID: w.attemptID, sendCount: w.sendCount}
}

// clearRecipients keeps a lock held if its recipients are cancelled, because another
// request of the lease relies on it.
func (s *State) clearRecipients(p *lockEntry) {
	if len(p.recipients) > 0 {
		s.setRecipients(p, nil)
	}
}

// noteRepeatedGrant updates the recipients of a holder with which an acquire is answered
// again. If the acquire is a later send of a recipient, it replaces the earlier one.
// Another numbered request becomes a further recipient, as long as there is room.
func (s *State) noteRepeatedGrant(p *lockEntry, a *acquireContext) {
	w := a.trackedAttempt()
	i := p.recipients.indexOfAttempt(w.attemptID)
	switch {
	case i < 0 && w.keyHash != nil && !w.hasIdempotencyKey() && len(p.recipients) > 0 && len(p.recipients) < maxAttemptsPerRequest:
		s.setRecipients(p, append(slices.Clip(p.recipients), w.asRecipient()))
	case i < 0 || w.hasIdempotencyKey():
		s.clearRecipients(p)
	case p.recipients[i].sendCount < w.sendCount:
		later := append(trackedAttempts(nil), p.recipients...)
		later[i].sendCount = w.sendCount
		s.setRecipients(p, later)
	}
}

func (s *State) setRecipients(p *lockEntry, to trackedAttempts) {
	l := s.mutableLockSameIndex(p.lock)
	changed := *p
	changed.recipients = to
	l.holders.replaceEntry(&changed)
	s.derived.lockEntries.Set(&changed)
}

// releaseUndeliveredGrant releases the locks of a grant if its last recipient is
// cancelled: no client knows of the grant. While a transaction of the lease has an intent
// on one of the locks, the cancellation is refused, because the transaction may rely on
// the holder (R4, R10).
func (s *State) releaseUndeliveredGrant(cmd *leasepb.Cancel, names []lockName) *leasepb.Result {
	id := IDFromBytes(cmd.Lease)
	for _, name := range names {
		p := s.lockEntry(id, name)
		if l := s.lockRecord(name); l != nil && l.intent != nil && l.intent.lease == id && (cmd.ForLockGroup || p != nil) {
			return refuseReserved(l.intent)
		}
	}
	var released []*lockEntry
	for _, name := range names {
		if p := s.lockEntry(id, name); p != nil && !p.isWaiting() && s.removeRecipient(p, cmd) {
			released = append(released, p)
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
func (s *State) removeRecipient(p *lockEntry, cmd *leasepb.Cancel) (released bool) {
	i := p.recipients.indexOfAttempt(attemptIDOf(cmd.Attempt))
	switch {
	case i < 0 || p.recipients[i].sendCount > cmd.Attempt.GetSendCount():
		return false
	case len(p.recipients) > 1:
		s.setRecipients(p, append(append(trackedAttempts(nil), p.recipients[:i]...), p.recipients[i+1:]...))
		return false
	}
	s.removeHolder(s.mustMutableLease(IDFromBytes(cmd.Lease)), p, endCause{eventType: leasepb.EventType_EVENT_RELEASED, reason: cancelReasonText(cmd.Reason)})
	return true
}

// UndoGrant returns the commands that take back a grant of which its client was not told: the end
// of a one-shot lease; under any other lease, only the locks that this request was granted.
func UndoGrant(r *leasepb.Result, isOneShot bool, atUnixMillis int64) (undo []*leasepb.Command) {
	if isOneShot {
		return []*leasepb.Command{{AtUnixMs: atUnixMillis, Op: &leasepb.Command_EndLease{EndLease: &leasepb.EndLease{Lease: r.Lease}}}}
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
