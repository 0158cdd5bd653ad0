package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// A transaction has reserved its locks in several groups, each with an intent, and the home group of the lease has
// decided it. Until the other groups learn the decision, those locks stay reserved. Finish brings it to them, and may
// arrive late or twice, so it grants only the intents that were voted for (R3). The home group remembers a committed
// transaction until every namespace has acknowledged its Finish.

// finish carries out the decision about a transaction in one namespace. Only intents
// with a token that was voted for become holders (R3). An intent that a late Prepare has
// created has another token, and is removed.
type finish struct{ *leasepb.Finish }

func (cmd finish) validate() string {
	if cmd.GetTransaction() == nil || !isValidLeaseID(cmd.Lease) || !isValidNamespace(cmd.Namespace) {
		return "malformed finish"
	}
	return ""
}

func (cmd finish) ownership(s *State) ownership { return s.ownershipOfNamespace(cmd.Namespace) }

func (cmd finish) apply(s *State) *leasepb.Result {
	id, t := IDFromBytes(cmd.Lease), TransactionIDOf(cmd.Transaction)
	l := s.leaseRecord(id)
	if s.OwnsHash(t.HomeHash) {
		if own := s.transaction(t); own != nil && own.isPending() {
			return refuseWith(leasepb.Code_DROPPED, "the transaction is still pending")
		}
	}
	if l == nil {
		return &leasepb.Result{} // a repeat, or the lease was dropped
	}
	l = s.mutableLease(l)
	mine := slices.DeleteFunc(slices.Collect(s.intentsOf(id, cmd.Namespace)), func(in *intent) bool {
		return in.transactionID != t
	})
	queued := slices.DeleteFunc(slices.Collect(s.queuedRequestsOf(l, cmd.Namespace)), func(r *queuedRequest) bool { return r.transactionID != t })
	to := s.rememberedRecipients(trackedAttemptsOf(cmd.Recipients))
	isHolder := false
	for _, in := range mine {
		voted := slices.ContainsFunc(cmd.Locks, func(v *leasepb.PreparedLock) bool {
			return v.GetNamespace() == in.lock.namespace && v.GetLock() == in.lock.lock && v.GetToken() == in.token
		})
		s.resolveIntent(l, in, cmd.Commit && voted, to)
		isHolder = isHolder || cmd.Commit && voted
	}
	for _, r := range queued {
		s.cancelRequest(l, r, reasonUndone, leasepb.Code_LOCK_HELD)
	}
	// A remote lease that lists a namespace can get locks there without a transaction (R29). So only a new holder lists
	// it: a Finish that grants nothing may be a late message for a lease that has ended.
	// Before registration, only a lease that stays idle could get such locks, and the others needed no holder.
	listsByOldRule := s.followsOldRule(oldNoRegistration) && !l.staysIdle && cmd.Commit && len(mine) > 0
	if l.isRemote && (isHolder || listsByOldRule) {
		s.listNamespace(l, cmd.Namespace, cmd.DecisionNumber)
	}
	s.noteRemoteRelease(l, cmd.Namespace)
	return &leasepb.Result{}
}

func (t *transaction) finishCommand(namespace string) *leasepb.Finish {
	cmd := &leasepb.Finish{
		Transaction: t.id().Message(), Lease: t.lease[:], Namespace: namespace, Commit: true, DecisionNumber: t.decisionNumber,
		Recipients: t.recipients.attemptMessages(),
	}
	for i, requested := range t.requestedLocks {
		cmd.Locks = append(cmd.Locks, &leasepb.PreparedLock{
			Namespace: requested.lock.namespace, Lock: requested.lock.lock, Token: t.tokens[i],
		})
	}
	return cmd
}

// finished records the participants that have applied Finish. The last one deletes
// the record of the transaction.
type finished struct{ *leasepb.Finished }

func (cmd finished) validate() string {
	return validateLeaseIDs(cmd.GetAcks(), (*leasepb.FinishedAck).GetLease)
}

func (cmd finished) apply(s *State) *leasepb.Result {
	for _, ack := range cmd.GetAcks() {
		id := IDFromBytes(ack.Lease)
		t := s.transaction(TransactionID{HomeHash: id.HomeHash(), Number: ack.Number})
		if t == nil || t.isPending() || t.lease != id {
			continue
		}
		left := *t
		left.unacknowledged = slices.DeleteFunc(slices.Clone(t.unacknowledged), func(n string) bool { return slices.Contains(ack.Namespaces, n) })
		if len(left.unacknowledged) == 0 {
			s.transactions.Delete(t)
		} else {
			s.transactions.Set(&left)
		}
	}
	return &leasepb.Result{}
}
