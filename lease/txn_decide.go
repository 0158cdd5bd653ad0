package lease

import (
	"cmp"
	"slices"

	"lockd/lease/leasepb"
)

// A multi-lock has asked the namespaces of its locks to reserve them (txn_prepare.go). Meanwhile its wait can run out,
// its lease can end, and the leader that coordinates it can be replaced. If one group granted its locks while another
// gave them up, the client would get only some. So one entry in the lease's home group decides, once (R12): it grants
// all locks, gives up, or starts another round under a new number.

// decide commits, aborts or restarts a pending transaction. A transaction that is
// not pending was decided before: numbers are never used again. The end of a lease aborts
// its transactions, so that an ended lease is never granted a lock (R12).
type decide struct{ *leasepb.Decide }

func (cmd decide) validate() string {
	if cmd.GetTransaction() == nil || cmd.Verdict > leasepb.Verdict_VERDICT_RESTART || cmd.Verdict < 0 {
		return "malformed decision"
	}
	if _, known := leasepb.Code_name[int32(cmd.Code)]; !known || cmd.Code == leasepb.Code_QUEUED || cmd.Code == leasepb.Code_RELEASE_PENDING {
		return "a decision with a result code that is not final"
	}
	return ""
}

func (decide) isLeaderOnly() bool { return true }

func (cmd decide) ownership(s *State) ownership { return s.ownershipOf(cmd.Transaction.HomeHash) }

func (cmd decide) apply(s *State) *leasepb.Result {
	t := s.transaction(TransactionIDOf(cmd.Transaction))
	if t == nil || !t.isPending() {
		return refuseWith(leasepb.Code_DROPPED, "the transaction was decided before")
	}
	l := s.mustMutableLease(t.lease)
	if l.endRecord != nil {
		return refuseWith(leasepb.Code_DROPPED, "the lease has ended")
	}
	switch cmd.Verdict {
	case leasepb.Verdict_VERDICT_COMMIT:
		return s.commitTransaction(l, t, cmd.Locks)
	case leasepb.Verdict_VERDICT_RESTART:
		next := roundOf(cmd.NextRound)
		if !t.allowsRound(next) {
			return refuseWith(leasepb.Code_INVALID, "the round does not fit the transaction")
		}
		return s.restartWithRound(l, t, t.attempts, next)
	}
	answer := AttemptResult{refusalCode: cmd.Code, detail: cmd.Detail, blockingLocks: convertAll(cmd.BlockedBy, lockNameOf)}
	if cmd.Detail == ReleasedDetail {
		answer.cancelReason = reasonReleased
	}
	if cmd.TryLocksOnly && t.mayWaitForLocks() {
		return s.restartTransaction(l, t, s.endTryLocks(t, answer))
	}
	s.abortTransaction(l, t, answer)
	s.removeUnusedOneShot(l)
	return &leasepb.Result{}
}

// restartTransaction ends a round of a transaction, and continues it under a new number
// for some of its attempts.
func (s *State) restartTransaction(l *lease, t *transaction, of trackedAttempts) *leasepb.Result {
	return s.restartWithRound(l, t, of, t.defaultNextRound())
}

func (s *State) restartWithRound(l *lease, t *transaction, of trackedAttempts, next Round) *leasepb.Result {
	s.undoLocalPrepare(l, t)
	again := *t
	again.attempts = of
	s.setRound(&again, next)
	again.requestedLocks = slices.Clone(t.requestedLocks)
	for i := range again.requestedLocks {
		if requested := &again.requestedLocks[i]; requested.resizes {
			// A later resize of another request counts from now on.
			requested.resizes, requested.anyLimit = false, true
		}
	}
	s.removePendingTransaction(l, t)
	s.addPendingTransaction(l, &again, s.nextNumber())
	return &leasepb.Result{Transaction: again.id().Message()}
}

// restartTransactions restarts transactions in their order, each once.
func (s *State) restartTransactions(ids []TransactionID) {
	slices.SortFunc(ids, TransactionID.Compare)
	for _, id := range slices.Compact(ids) {
		t := s.transaction(id)
		s.restartTransaction(s.mustMutableLease(t.lease), t, t.attempts)
	}
}

// endTryLocks answers the attempts that do not wait, and returns the others.
func (s *State) endTryLocks(t *transaction, answer AttemptResult) trackedAttempts {
	left := slices.DeleteFunc(slices.Clone(t.attempts), func(attempt trackedAttempt) bool {
		return attempt.waitMillis == 0
	})
	for i := range t.attempts {
		if attempt := &t.attempts[i]; attempt.waitMillis == 0 {
			s.endAttempt(t, attempt, answer)
			s.dropKeyUnlessShared(t.lease, left, attempt)
		}
	}
	return left
}

// endAttempt answers an attempt of a transaction without a grant. If the answer has no refusalCode,
// that depends on the attempt.
func (s *State) endAttempt(t *transaction, attempt *trackedAttempt, answer AttemptResult) {
	s.stopTimer(t.waitTimer(attempt))
	answer.Attempt, answer.Lease = attempt.attemptID, t.lease
	answer.refusalCode = cmp.Or(answer.refusalCode, attempt.refusalCode())
	s.addAttemptResult(answer)
}

// commitTransaction grants all locks of a transaction. The locks in this group have their
// holder from this entry on. The other groups learn the decision from Finish, or when
// they ask (R4).
func (s *State) commitTransaction(l *lease, t *transaction, votes []*leasepb.PreparedLock) *leasepb.Result {
	tokens := make([]uint64, len(t.requestedLocks))
	voted := make([]*leasepb.PreparedLock, len(t.requestedLocks))
	remoteSlots := make([]*heldSlots, len(t.requestedLocks))
	for i, requested := range t.requestedLocks {
		voted[i] = voteFor(requested.lock, votes)
		tokens[i] = voted[i].GetToken()
		if tokens[i] == 0 ||
			s.ownsNamespace(requested.lock.namespace) && !s.hasIntentWithToken(t, requested.lock, tokens[i]) {
			return refuseWith(leasepb.Code_INVALID, "the votes are not those of the transaction")
		}
		if !s.ownsNamespace(requested.lock.namespace) {
			var isValid bool
			if remoteSlots[i], isValid = requested.votedSlots(voted[i]); !isValid {
				return refuseWith(leasepb.Code_INVALID, "the slots of a vote are missing or malformed")
			}
		}
	}
	done := *t
	done.attempts, done.tokens, done.recipients = nil, tokens, s.rememberedRecipients(t.attempts)
	done.round = Round{}
	done.decisionNumber = s.newDecisionNumber(t)
	granted := make([]*lockEntry, len(t.requestedLocks))
	for i, requested := range t.requestedLocks {
		if s.ownsNamespace(requested.lock.namespace) {
			granted[i] = s.resolveIntent(l, s.lockRecord(requested.lock).intent, true, done.recipients)
			continue
		}
		granted[i] = s.remoteHolder(t, requested, voted[i], remoteSlots[i])
		done.unacknowledged = insertName(done.unacknowledged, requested.lock.namespace)
	}
	for _, namespace := range done.unacknowledged {
		s.listNamespace(l, namespace, done.decisionNumber)
	}
	allHeld := true // before the transaction
	for i, requested := range t.requestedLocks {
		if s.endsLoss(l, requested.lock, tokens[i]) {
			done.recipients = nil // for all locks in other groups, because a transaction has only one list
		}
		s.forgetLostLock(l, requested.lock, tokens[i])
		wasHeldRemotely := voted[i].GetAtUnixMs() != 0 && !s.followsOldRule(oldRemoteRepeats)
		allHeld = allHeld && (!requested.needsGrant || wasHeldRemotely)
	}
	first := !l.ttlStarted
	s.startLeaseTTL(l)
	for i := range t.attempts {
		s.stopTimer(t.waitTimer(&t.attempts[i]))
	}
	s.answerWithGrant(l, t.attempts, AttemptResult{grantedEntries: granted, isFirstGrant: first, isRepeated: allHeld})
	s.removePendingTransaction(l, t)
	if len(done.unacknowledged) > 0 {
		s.transactions.Set(&done)
	}
	return resultForLease(l)
}

// voteFor returns the last vote for a lock, or nil.
func voteFor(lock lockName, votes []*leasepb.PreparedLock) (vote *leasepb.PreparedLock) {
	for _, v := range votes {
		if v.Namespace == lock.namespace && v.Lock == lock.lock {
			vote = v
		}
	}
	return vote
}

// remoteHolder returns the grant of a lock in another group, as the response to a commit shows it.
func (s *State) remoteHolder(
	t *transaction, requested requestedLock, v *leasepb.PreparedLock, slots *heldSlots,
) *lockEntry {
	entry := &lockEntry{
		lease: t.lease, lock: requested.lock, mode: requested.mode, permits: requested.permits,
		permitLimit: requested.permitLimit, owner: t.owner, metadata: t.metadata, token: v.Token,
		grantedAtMillis: s.scratch.command.GetAtUnixMs(),
		slots:           slots,
	}
	if v.AtUnixMs != 0 && !s.followsOldRule(oldVotes) {
		entry.owner, entry.grantedAtMillis = v.Owner, v.AtUnixMs
	}
	return entry
}

// abortTransaction ends a pending transaction without a grant, and deletes its record. A
// participant that asks about an intent is told that there is no such transaction (R12).
func (s *State) abortTransaction(l *lease, t *transaction, answer AttemptResult) {
	s.countTouchedRecords(len(t.requestedLocks) + len(t.attempts))
	s.undoLocalPrepare(l, t)
	s.removePendingTransaction(l, t)
	for i := range t.attempts {
		s.endAttempt(t, &t.attempts[i], answer)
	}
	for _, k := range t.attempts.distinctKeys(l.id) {
		s.dropPendingKey(k)
	}
}

// withdrawTransaction aborts a pending transaction because one of its locks is released.
func (s *State) withdrawTransaction(l *lease, t *transaction) {
	s.abortTransaction(l, t, AttemptResult{
		refusalCode: leasepb.Code_LOCK_HELD, cancelReason: reasonReleased, blockingLocks: []lockName{t.anchorLock()},
	})
}

// undoLocalPrepare removes the intents and queue entries of a transaction in this group.
func (s *State) undoLocalPrepare(l *lease, t *transaction) {
	for _, requested := range t.requestedLocks {
		if lock := s.lockRecord(requested.lock); lock != nil && lock.intent != nil &&
			lock.intent.transactionID == t.id() {
			s.resolveIntent(l, lock.intent, false, nil)
		}
		if entry := s.lockEntry(l.id, requested.lock); entry != nil && entry.isWaiting() {
			if r := s.mustQueuedRequest(entry.arrivalNumber); r.transactionID == t.id() {
				s.cancelRequest(l, r, reasonUndone, leasepb.Code_LOCK_HELD)
			}
		}
	}
}

func (s *State) hasIntentWithToken(t *transaction, name lockName, token uint64) bool {
	lock := s.lockRecord(name)
	return lock != nil && lock.intent != nil && lock.intent.transactionID == t.id() && lock.intent.token == token
}
