package lease

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"lockd/lease/leasepb"
)

// This file has the home group's record of a transaction. The comment on transaction explains the whole mechanism.

const (
	// maxPendingTransactions bounds the pending transactions of one lease.
	maxPendingTransactions = 1000
	// maxRemoteNamespaces bounds the namespaces of other groups in which one lease has
	// locks.
	maxRemoteNamespaces = 10_000
	// maxNamespacesAfterMoves bounds the sum of these namespaces and the locks that the
	// lease has here, because a move can put any namespace into another group.
	maxNamespacesAfterMoves = maxLockEntriesPerLease + maxRemoteNamespaces
	// tryLockWaitMillis is how long an acquire without a wait stays pending while other
	// transactions have reserved its locks.
	tryLockWaitMillis = 1500
)

// TransactionID identifies a transaction by the hash of its lease's home namespace, which
// leads to the home group, and by a number of that group (R10) or of an early round (R44).
type TransactionID struct {
	HomeHash, Number uint64
}

// TransactionIDOf returns the id in a message, or the zero id for nil.
func TransactionIDOf(m *leasepb.TransactionID) TransactionID {
	return TransactionID{HomeHash: m.GetHomeHash(), Number: m.GetNumber()}
}

// Message is the opposite of TransactionIDOf.
func (t TransactionID) Message() *leasepb.TransactionID {
	return &leasepb.TransactionID{HomeHash: t.HomeHash, Number: t.Number}
}

// Compare orders by HomeHash, then by Number.
func (t TransactionID) Compare(o TransactionID) int {
	return cmp.Or(cmp.Compare(t.HomeHash, o.HomeHash), cmp.Compare(t.Number, o.Number))
}

// transaction is an acquire for locks in several groups, or one that waits in several namespaces.
//
// Such a multi-lock must get all of its locks or none, although no log entry reaches more than one group. So it uses
// two-phase commit, after Gray (Notes on Data Base Operating Systems, 1978). The coordinator is the leader of the
// lease's home group, and this record is its memory, from which a new leader continues. The participants are the
// namespaces of the locks, and not their groups, because a namespace can move meanwhile. This package applies the
// entries, and sharding/datagroup sends the messages between them.
//
// # Steps
//
//	entry     group        effect
//	Acquire   home         stores this record as pending, so that the end of the lease can find the intents
//	Prepare   participant  reserves each lock with an intent, and votes with its token (txn_prepare.go)
//	Decide    home         commits, aborts or starts another round (txn_decide.go)
//	Finish    participant  turns the intents that were voted for into holders, and removes others (txn_finish.go)
//	Finished  home         deletes the record, once all participants have acknowledged their Finish
//
// Locks in the home group need fewer entries: the Acquire reserves them if all are free, and the commit grants them.
// Only a commit keeps the record until Finished. An abort deletes it immediately.
//
// Prepare must be logged before the commit, or the participant's next leader could grant the lock to someone else. The
// commit is in the home group, because the lease's expiry and the request's key are ordered there too. It follows the
// votes. If it were logged in parallel with the Prepares, every reader of that entry would have to recover the decision
// from the participants, and those would have to remember refusals and releases.
//
// The client gets its response at the commit, before the participants know of it. A lock with an intent may thus be
// held already. So it is granted to nobody else (R9), and a request that meets the intent makes its leader query the
// home group first (R4). Only the home group decides. A transaction that has no record there is over (R12), unless the
// home's leader is still running it as an early round (see below).
//
// # Rounds
//
// A transaction first tries all participants in parallel, unless a lock in the home group is already taken. If a lock
// is taken and the request may wait, it uses rounds whose Prepares wait in the ordinary queues, in one namespace after
// the other. That order prevents deadlocks between transactions (R17, txn_round.go). Each round has a new number.
//
// Most multi-locks create their lease and find their locks free. Their Prepares precede the record, in an early round,
// and the Acquire that carries the votes also commits (R44, txn_early.go). The client then waits for two entries
// instead of three.
//
// # Late and repeated commands
//
// Every command may arrive late, and twice. The acquire that begins a transaction is recognized by its attempt. Decide
// names a pending transaction, and numbers are never used again. A repeated Prepare finds its intents. Finish grants
// only intents with a token that was voted for (R3). The end of the lease sends a Drop to each participant
// (dropRemoteLease), and a late one is harmless, because lease ids are never used again either.
//
// The record is never changed in place.
type transaction struct {
	pendingAcquire
	number uint64
	round  Round // zero after the commit
	// tokens are those of the requested locks after the commit, and nil before.
	tokens         []uint64
	decisionNumber uint64   // number of the commit
	unacknowledged []string // namespaces that have not acknowledged Finish, in order
	// recipients are set by the commit: the attempts that the new holders record.
	recipients trackedAttempts
}

func (t *transaction) id() TransactionID {
	return TransactionID{HomeHash: t.lease.HomeHash(), Number: t.number}
}

func (t *transaction) isPending() bool { return t.tokens == nil }

// mayWaitForLocks reports whether an attempt may wait for locks that others hold.
func (t *transaction) mayWaitForLocks() bool {
	return slices.ContainsFunc(t.attempts, func(attempt trackedAttempt) bool { return attempt.waitMillis > 0 })
}

// anchorLock returns the lock by which the timer and Cancel identify the transaction.
func (t *transaction) anchorLock() lockName { return t.requestedLocks[0].lock }

func (t *transaction) waitTimer(attempt *trackedAttempt) TimerChange {
	return t.waitTimerFor(t.anchorLock(), attempt)
}

func (t *transaction) includesLock(lock lockName) bool {
	return slices.ContainsFunc(t.requestedLocks, func(requested requestedLock) bool { return requested.lock == lock })
}

func (t *transaction) includesNamespace(namespace string) bool {
	return slices.ContainsFunc(t.requestedLocks, func(requested requestedLock) bool {
		return requested.lock.namespace == namespace
	})
}

// matchesPrepare reports whether a Prepare has the lease and some of the locks of the
// transaction.
func (t *transaction) matchesPrepare(a *acquireContext) bool {
	return t.lease == a.id && !slices.ContainsFunc(a.cmd.Locks, func(r *leasepb.LockRequest) bool {
		return !slices.ContainsFunc(t.requestedLocks, newRequestedLock(r).asksForSame)
	})
}

// refusalCode returns the code for an attempt that ends without a grant.
func (attempt *trackedAttempt) refusalCode() leasepb.Code {
	if attempt.waitMillis == 0 {
		return leasepb.Code_UNAVAILABLE // only undecided transactions blocked it
	}
	return leasepb.Code_LOCK_HELD
}

// lessTransaction sorts by home first, so that the transactions of a hash range are
// adjacent.
func lessTransaction(a, b *transaction) bool { return a.id().Compare(b.id()) < 0 }

func (s *State) transaction(id TransactionID) *transaction {
	binary.BigEndian.PutUint64(s.scratch.lookupKeys.transaction.lease[:], id.HomeHash)
	s.scratch.lookupKeys.transaction.number = id.Number
	t, _ := s.transactions.Get(&s.scratch.lookupKeys.transaction)
	return t
}

func (s *State) pendingTransactionsOf(l *lease) iter.Seq[*transaction] {
	return func(yield func(*transaction) bool) {
		for _, number := range l.pendingTransactions {
			t := s.transaction(l.transactionID(number))
			if t == nil {
				s.panicInconsistent("transaction %d is gone", number)
			}
			if !yield(t) {
				return
			}
		}
	}
}

// overlappingTransaction returns a pending transaction of a lease that asks for one of
// the locks, or nil.
func (s *State) overlappingTransaction(l *lease, wants []requestedLock) *transaction {
	for t := range s.pendingTransactionsOf(l) {
		if slices.ContainsFunc(wants, func(requested requestedLock) bool { return t.includesLock(requested.lock) }) {
			return t
		}
	}
	return nil
}

func spansNamespaces(wants []requestedLock) bool {
	return slices.ContainsFunc(wants, func(requested requestedLock) bool {
		return requested.lock.namespace != wants[0].lock.namespace
	})
}

// beginTransaction records an acquire as a transaction. From now on, the record shows
// where the lease may have intents (R11). If all its locks in this group can be granted
// now, the same entry creates their intents, or even commits (R44).
func (s *State) beginTransaction(a *acquireContext) *leasepb.Result {
	switch l := a.lease; {
	case l != nil && (len(l.pendingTransactions) >= maxPendingTransactions || s.countPossibleRemoteNamespaces(l)+len(s.scratch.requestedLocks) > maxRemoteNamespaces):
		return limitOfTransactions.refuse(", or it has locks in too many namespaces")
	case s.isKeyPendingElsewhere(a, nil):
		return refuseMismatch()
	}
	isEarly := s.continuesEarlyRound(a)
	l := s.leaseForAcquire(a)
	t := &transaction{pendingAcquire: s.newPendingAcquire(a, l)}
	isBlocked := slices.ContainsFunc(t.requestedLocks, s.isLocallyBlocked)
	if isBlocked {
		s.setRound(t, Round{Kind: leasepb.RoundKind_ROUND_WALK})
	}
	if isBlocked || !isEarly {
		s.addPendingTransaction(l, t, s.nextNumber())
	} else if remote := s.votedEntries(t, a.cmd.EarlyRound.Votes); remote == nil {
		s.addPendingTransaction(l, t, a.cmd.EarlyRound.Number)
	} else {
		return s.commitEarlyRound(l, t, a.cmd.EarlyRound.Number, remote)
	}
	s.startTimer(t.waitTimer(&t.attempts[0]))
	if !isBlocked {
		for _, requested := range t.requestedLocks {
			if s.ownsNamespace(requested.lock.namespace) {
				s.createIntent(l, requested, t.id(), &t.pendingAcquire)
			}
		}
	}
	result := resultQueued(l, a.cmd.Attempt)
	result.Transaction = t.id().Message()
	return result
}

// countPossibleRemoteNamespaces returns how many namespaces the lease lists at most when
// all its pending transactions are committed.
func (s *State) countPossibleRemoteNamespaces(l *lease) int {
	n := l.remoteNamespaces.len()
	for t := range s.pendingTransactionsOf(l) {
		n += len(t.requestedLocks)
	}
	return n
}

// addPendingTransaction stores a transaction under a number that no other has had (R10).
func (s *State) addPendingTransaction(l *lease, t *transaction, number uint64) {
	t.number = number
	s.derived.recordBytes += t.sizeBytes()
	s.transactions.Set(t)
	at, _ := slices.BinarySearch(l.pendingTransactions, number)
	l.pendingTransactions = slices.Insert(slices.Clone(l.pendingTransactions), at, number)
	s.outcome.TransactionsToCoordinate = append(s.outcome.TransactionsToCoordinate, t.id())
}

func (s *State) removePendingTransaction(l *lease, t *transaction) {
	l.pendingTransactions = slices.DeleteFunc(slices.Clone(l.pendingTransactions), func(n uint64) bool { return n == t.number })
	s.derived.recordBytes -= t.sizeBytes()
	s.transactions.Delete(t)
	s.outcome.DecidedTransactions = append(s.outcome.DecidedTransactions, t.id())
}

// isLocallyBlocked reports whether a lock is in this group and cannot be reserved now.
func (s *State) isLocallyBlocked(requested requestedLock) bool {
	lock := s.lockRecord(requested.lock)
	return lock != nil &&
		(requested.needsGrant && !lock.canGrantNow(requested) || !requested.needsGrant && lock.isReserved())
}

// joinTransaction adds an attempt to a pending transaction for the same locks. One that does not wait
// is refused if others have a lock and the transaction waits for it.
func (s *State) joinTransaction(a *acquireContext, t *transaction) *leasepb.Result {
	both := *t
	wants := s.scratch.requestedLocks
	waitsForLocks := t.mayWaitForLocks() && a.missingCount > 0
	// Between two rounds, the locks of a transaction can be free. Another request of the lease for some
	// of them is then a conflict: no other lease is in its way.
	mayBeBlocked := sameLocks(t.requestedLocks, wants) || s.hasLockElsewhere(wants) ||
		len(s.unavailableLocks(wants)) > 0
	mustWait := waitsForLocks && mayBeBlocked
	if refusal := s.joinPendingAcquire(a, &both.pendingAcquire, t.anchorLock(), mustWait); refusal != nil {
		return refusal
	}
	s.derived.recordBytes += both.sizeBytes() - t.sizeBytes()
	s.transactions.Set(&both)
	result := resultQueued(a.lease, a.cmd.Attempt)
	result.Transaction = t.id().Message()
	if before, now := s.updateOfPending(&t.pendingAcquire), s.updateOfPending(&both.pendingAcquire); now.changes(before.owner, before.metadata) {
		// The intents of this round have the old values (R28).
		result.Transaction = s.restartTransaction(s.mutableLease(a.lease), &both, both.attempts).Transaction
	}
	return result
}

// Transaction is a transaction as its coordinator sees it.
type Transaction struct {
	ID       TransactionID
	Lease    ID
	Owner    string
	Metadata []*leasepb.MetadataPair
	// OwnerOfLease reports that Owner is the owner of the lease, and OneShot that an acquire has
	// made the lease.
	OwnerOfLease, OneShot bool
	// LeaseIsLong is for the field of the same name in a Prepare.
	LeaseIsLong bool
	HoldMs      int64 // likewise
	// NamesOwner reports that a client has named Owner.
	NamesOwner bool
	// MayWaitForLocks reports whether the transaction may wait for locks that others
	// hold.
	MayWaitForLocks bool
	Round           Round
	// Locks are in the order of the request, and IsLocal reports which of them are active
	// in this group. Tokens are those of all locks after the commit. Before, they are
	// those of the intents in this group, and 0 for all other locks.
	Locks   []*leasepb.LockRequest
	IsLocal []bool
	Tokens  []uint64
	// Committed reports that the locks are granted. Unacknowledged are the participants
	// that have not acknowledged Finish; DecisionNumber is the number of the commit.
	Committed      bool
	Unacknowledged []string
	DecisionNumber uint64
	// Recipients are set by the commit: the attempts that the new holders record.
	Recipients []*leasepb.Attempt
}

// Transaction returns a transaction, or nil if it was aborted or all groups have finished
// it.
func (s *State) Transaction(id TransactionID) *Transaction {
	t := s.transaction(id)
	if t == nil {
		return nil
	}
	v := &Transaction{
		ID: t.id(), Lease: t.lease, Owner: t.owner, Metadata: metadataMessages(t.metadata), MayWaitForLocks: t.mayWaitForLocks(),
		IsLocal: make([]bool, len(t.requestedLocks)), Tokens: slices.Clone(t.tokens),
		OwnerOfLease: t.isPending() && s.leaseRecord(t.lease).owner == t.owner,
		Committed:    !t.isPending(), Unacknowledged: t.unacknowledged, DecisionNumber: t.decisionNumber, Recipients: t.recipients.attemptMessages(),
	}
	if t.isPending() {
		v.Tokens = make([]uint64, len(t.requestedLocks))
		v.OneShot, v.NamesOwner = s.leaseRecord(t.lease).isOneShot, t.namesOwner
		v.LeaseIsLong = s.announcesLongLease(s.leaseRecord(t.lease).ttlMillis)
		v.Round, v.HoldMs = t.round, s.leaseRecord(t.lease).holdMillis
	}
	for i, requested := range t.requestedLocks {
		v.Locks = append(v.Locks, requested.message())
		v.IsLocal[i] = s.ownsNamespace(requested.lock.namespace)
		if lock := s.lockRecord(requested.lock); t.isPending() && v.IsLocal[i] && lock != nil && lock.intent != nil &&
			lock.intent.transactionID == t.id() {
			v.Tokens[i] = lock.intent.token
		}
	}
	return v
}

// TransactionOf returns the pending transaction in which an attempt of a lease waits. Its
// Number is 0 if there is none.
func (s *State) TransactionOf(id ID, a AttemptID) TransactionID {
	if l := s.liveLease(id); l != nil {
		for t := range s.pendingTransactionsOf(l) {
			if t.attempts.indexOfAttempt(a) >= 0 {
				return t.id()
			}
		}
	}
	return TransactionID{}
}

// Transactions yields all transactions, in order.
func (s *State) Transactions(yield func(TransactionID) bool) {
	s.transactions.Scan(func(t *transaction) bool { return yield(t.id()) })
}

// insertName adds a name to an ordered list, unless the list contains it.
func insertName(list []string, name string) []string {
	if i, found := slices.BinarySearch(list, name); !found {
		return slices.Insert(list, i, name)
	}
	return list
}

func (t TransactionID) String() string { return fmt.Sprintf("%x/%d", t.HomeHash, t.Number) }
