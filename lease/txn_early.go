package lease

import (
	"cmp"

	"lockd/lease/leasepb"
)

// An acquire that creates its lease need not write a record before its Prepares (R44). The home leader sends them
// first, in an early round, and then proposes the acquire with their votes. If that entry begins the transaction under
// the round's number, and has all votes, it commits too: the home group is the "last agent" of Samaras et al.
// (Two-Phase Commit Optimizations in a Commercial Distributed Environment, 1995). In every other case the entry does
// what it would do without the round, so keys, withdrawals and quotas have no further rules.

// earlyBit marks the number of an early round. The other bits are random, because the counter gives out numbers only
// in entries.
const earlyBit = 1 << 63

func isEarlyNumber(number uint64) bool { return number&earlyBit != 0 }

// numberPrecedes orders two different numbers of the rounds, commits or registrations of one lease. An early round
// creates its lease, so its number comes first.
func (s *State) numberPrecedes(a, b uint64) bool {
	if s.followsOldRule(oldNoEarlyRounds) {
		return a < b
	}
	return isEarlyNumber(a) || !isEarlyNumber(b) && a < b
}

// EarlyTransactionID returns the id of the early round of an acquire that has one.
func EarlyTransactionID(a *leasepb.Acquire) TransactionID {
	return TransactionID{HomeHash: IDFromBytes(a.Lease).HomeHash(), Number: a.EarlyRound.Number}
}

// MayPrepareEarly reports whether a command is an acquire that will probably begin a transaction for a new lease, and
// find its locks in this group free. It changes nothing.
func (s *State) MayPrepareEarly(cmd *leasepb.Command) bool {
	a := cmd.GetAcquire()
	if a.GetOneShot() == nil || len(a.Locks) < 2 || s.followsOldRule(oldNoEarlyRounds) {
		return false
	}
	if !s.NewWork(cmd)[0] || !s.isValidEarlyTicket(s.counter) {
		return false
	}
	hasLockElsewhere := false
	for _, r := range a.Locks {
		requested := newRequestedLock(r)
		requested.needsGrant = true
		// A resize changes which requests the lock admits, so the state cannot tell whether it will be free.
		if requested.resizes || s.isLocallyBlocked(requested) {
			return false
		}
		if s.ownsNamespace(r.Namespace) {
			continue
		}
		// A leader that has lost its majority still sends early Prepares, and nobody can resolve their intents. An
		// intent excludes even compatible requests (R9), so it would close a whole shared lock in a healthy group.
		if r.Mode != modeExclusive {
			return false
		}
		hasLockElsewhere = true
	}
	return hasLockElsewhere
}

// PlanEarlyRound returns the early round of an acquire for which MayPrepareEarly is true, and the transaction that its
// entry would begin. random must be drawn anew even for a copy of the same command: the abort of the first copy's
// round could otherwise remove the intents of the second. It changes nothing.
func (s *State) PlanEarlyRound(a *leasepb.Acquire, random uint64) (*leasepb.EarlyRound, *Transaction) {
	round := &leasepb.EarlyRound{Number: earlyBit | random, Ticket: s.counter}
	id, owner := IDFromBytes(a.Lease), cmp.Or(a.Owner, a.OneShot.Owner)
	t := &Transaction{
		ID: TransactionID{HomeHash: id.HomeHash(), Number: round.Number}, Lease: id, OneShot: true,
		Owner: owner, OwnerOfLease: owner == a.OneShot.Owner, NamesOwner: namesOwner(a), Metadata: a.Metadata,
		MayWaitForLocks: a.WaitMs > 0, Locks: a.Locks, Tokens: make([]uint64, len(a.Locks)),
		LeaseIsLong: s.announcesLongLease(a.OneShot.TtlMs), HoldMs: a.OneShot.HoldMs,
	}
	for _, r := range a.Locks {
		t.IsLocal = append(t.IsLocal, s.ownsNamespace(r.Namespace))
	}
	return round, t
}

// isValidEarlyTicket reports whether no range has been activated or thawed here, and no group has been lost, since the
// counter had the given value. After either, an intent may be gone although its vote has arrived: a group that had
// the home or the intent meanwhile found no record of the transaction.
func (s *State) isValidEarlyTicket(ticket uint64) bool { return ticket >= s.tickets.least }

// continuesEarlyRound reports whether the transaction of an acquire takes the number of its early round, and with it
// the round's intents.
func (s *State) continuesEarlyRound(a *acquireContext) bool {
	round := a.cmd.EarlyRound
	if round == nil || a.lease != nil || a.isRepeat || !s.hasLockElsewhere(s.scratch.requestedLocks) {
		return false
	}
	return s.isValidEarlyTicket(round.Ticket) && s.transaction(EarlyTransactionID(a.cmd)) == nil
}

// votedEntries returns the holders that other groups have promised, in the order of the request and with nil for the
// locks of this group. It returns nil if a vote is missing or malformed.
func (s *State) votedEntries(t *transaction, votes []*leasepb.PreparedLock) []*lockEntry {
	entries := make([]*lockEntry, len(t.requestedLocks))
	for i, requested := range t.requestedLocks {
		if s.ownsNamespace(requested.lock.namespace) {
			continue
		}
		v := voteFor(requested.lock, votes)
		if v.GetToken() == 0 {
			return nil
		}
		slots, isValid := requested.votedSlots(v)
		if !isValid {
			return nil
		}
		entries[i] = s.remoteHolder(t, requested, v, slots)
	}
	return entries
}

// commitEarlyRound grants all locks of a transaction that was never pending. remote is the result of votedEntries.
func (s *State) commitEarlyRound(l *lease, t *transaction, number uint64, remote []*lockEntry) *leasepb.Result {
	t.number, t.decisionNumber = number, number
	t.attempts, t.recipients = nil, s.rememberedRecipients(t.attempts)
	for i, requested := range t.requestedLocks {
		entry := remote[i]
		if entry == nil {
			entry = s.grantLock(l, requested, t.owner, t.metadata, t.recipients)
		} else {
			t.unacknowledged = insertName(t.unacknowledged, requested.lock.namespace)
		}
		t.tokens = append(t.tokens, entry.token)
		s.scratch.grantedEntries = append(s.scratch.grantedEntries, entry)
	}
	for _, namespace := range t.unacknowledged {
		s.listNamespace(l, namespace, t.decisionNumber)
	}
	s.transactions.Set(t)
	s.startLeaseTTL(l)
	s.outcome.DecidedTransactions = append(s.outcome.DecidedTransactions, t.id())
	if s.scratch.dropsResult {
		return s.newResult()
	}
	return resultGranted(l, s.scratch.grantedEntries)
}

// newDecisionNumber returns the number of a commit (R11). That of an early round is the number of the round, which a
// participant knows without a Finish (R45).
func (s *State) newDecisionNumber(t *transaction) uint64 {
	if isEarlyNumber(t.number) {
		return t.number
	}
	return s.nextNumber()
}

// finishByRelease turns the intents of an early round into holders if a release names their tokens (R45). Such a round
// has created its lease, so only a client that was told of the commit has the secret that a release needs.
func (s *State) finishByRelease(l *lease, locks []*leasepb.ReleaseRef) {
	if !l.isRemote || l.uses.intents == 0 || s.followsOldRule(oldNoEarlyRounds) {
		return
	}
	for _, r := range locks {
		lock := s.lockRecord(lockName{r.Namespace, r.Lock})
		if lock == nil || lock.intent == nil {
			continue
		}
		in := lock.intent
		isReleasedGrant := in.lease == l.id && in.token == r.Token && !in.alreadyHeld
		if isReleasedGrant && isEarlyNumber(in.transactionID.Number) {
			s.resolveIntent(l, in, true, nil)
			s.listNamespace(l, r.Namespace, in.transactionID.Number)
		}
	}
}
