package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// release releases locks of a lease, and cancels its requests that wait for them.
type release struct{ *leasepb.Release }

func (cmd release) validate() string {
	switch {
	case !isValidLeaseID(cmd.GetLease()):
		return "malformed lease id"
	case !cmd.Multi && len(cmd.Locks) != 1:
		return "a release of one lock must name exactly one"
	case !isValidDelay(cmd.LockDelayMs):
		return "the lock-delay is out of range"
	}
	for _, r := range cmd.Locks {
		if !isValidLockName(r.GetNamespace(), r.GetLock()) {
			return "malformed lock"
		}
	}
	return cmd.validateStep()
}

func (cmd release) ownership(s *State) (all ownership) {
	switch {
	case cmd.isForNamespaces():
		return s.ownershipOfNamespace(cmd.Namespaces[0])
	case cmd.Step != leasepb.ReleaseStep_RELEASE_STEP_NONE:
		return s.ownershipOfLease(cmd.Lease)
	case len(cmd.Locks) == 0 && cmd.Namespace != "":
		all = s.ownershipOfNamespace(cmd.Namespace)
	case cmd.Withdraw || len(cmd.Locks) == 0:
		all = s.ownershipOfLease(cmd.Lease)
	}
	for _, r := range cmd.Locks {
		if !cmd.Withdraw {
			all = all.and(s.ownershipOfNamespace(r.Namespace))
		}
	}
	return all
}

func (cmd release) newKeyRecord() keyRecord {
	k := newKeyWithLease(replayAlways, cmd.Lease)
	switch {
	case !cmd.Multi:
		k.homeHash = HashNamespace(cmd.Locks[0].Namespace)
	case cmd.Namespace != "": // one group's part of a release in several groups
		k.homeHash = HashNamespace(cmd.Namespace)
	}
	return k
}

func (cmd release) apply(s *State) *leasepb.Result {
	l := s.liveLease(IDFromBytes(cmd.Lease))
	switch {
	case l == nil && cmd.WasWithdrawn:
		return &leasepb.Result{Cancelled: true}
	case l == nil && !s.OwnsHash(IDFromBytes(cmd.Lease).HomeHash()):
		return refuseNotHolder() // only the home group knows whether the lease is alive
	case l == nil:
		return refuseLeaseNotFound()
	}
	l = s.mutableLease(l)
	if cmd.Withdraw {
		if !s.withdrawTransactions(l, cmd.Locks) {
			return refuseNotHolder()
		}
		s.removeUnusedOneShot(l)
		return &leasepb.Result{Cancelled: true}
	}
	if cmd.Step == leasepb.ReleaseStep_RELEASE_STEP_BEGIN {
		return s.beginRelease(l, cmd.Release)
	}
	s.finishByRelease(l, cmd.Locks)
	if in := s.intentBlockingRelease(l, cmd.Locks); in != nil {
		return refuseReserved(in)
	}
	return s.releaseLocks(l, cmd.Release)
}

// withdrawTransactions aborts the pending transactions of a lease that ask for one of the
// given locks, and reports whether there were any. Without locks, it aborts as many
// transactions of the lease as the budget of the entry allows. A token that is not the
// lease's current one, for a lock of this group, matches no transaction.
func (s *State) withdrawTransactions(l *lease, locks []*leasepb.ReleaseRef) (some bool) {
	var named []*transaction
	room := s.remainingReleases()
	for t := range s.pendingTransactionsOf(l) {
		if len(locks) == 0 || slices.ContainsFunc(locks, func(r *leasepb.ReleaseRef) bool {
			name := lockName{namespace: r.Namespace, lock: r.Lock}
			entry := s.lockEntry(l.id, name)
			return t.includesLock(name) &&
				(r.Token == 0 || entry != nil && entry.token == r.Token || !s.ownsNamespace(r.Namespace))
		}) {
			named = append(named, t)
			room -= len(t.requestedLocks) + len(t.attempts)
		}
		if len(locks) == 0 && room <= 0 {
			break
		}
	}
	for _, t := range named {
		s.withdrawTransaction(l, t)
	}
	return len(named) > 0
}

// intentBlockingRelease returns an intent, or a queued Prepare, that prevents a remote
// lease from releasing the given locks, or any lock if none is given. The home group must
// first abort its transaction (R10) or finish it (R4). For a lease with its home here,
// release.apply aborts the transaction itself.
func (s *State) intentBlockingRelease(l *lease, locks []*leasepb.ReleaseRef) *intent {
	if !l.isRemote || l.uses.intents == 0 && l.uses.queued == 0 {
		return nil
	}
	for _, r := range locks {
		name := lockName{r.Namespace, r.Lock}
		if lock := s.lockRecord(name); lock != nil && lock.intent != nil && lock.intent.lease == l.id &&
			(r.Token == 0 || r.Token == lock.intent.token) {
			return lock.intent
		}
		if entry := s.lockEntry(l.id, name); entry != nil && s.isQueuedPrepare(entry) && r.Token == 0 {
			return s.queuedPrepare(entry)
		}
	}
	if len(locks) > 0 {
		return nil
	}
	if in := firstOf(s.intentsOf(l.id, "")); in != nil {
		return in
	}
	for entry := range s.lockEntriesOf(l.id, "") {
		if s.isQueuedPrepare(entry) {
			return s.queuedPrepare(entry)
		}
	}
	return nil
}

func (s *State) isQueuedPrepare(entry *lockEntry) bool {
	return entry.isWaiting() && s.mustQueuedRequest(entry.arrivalNumber).isPrepare()
}

// queuedPrepare returns the intent that a queued Prepare will become.
func (s *State) queuedPrepare(entry *lockEntry) *intent {
	return &intent{lockEntry: *entry, transactionID: s.mustQueuedRequest(entry.arrivalNumber).transactionID}
}

// releaseLocks releases the named locks of a lease, or all if none is named.
func (s *State) releaseLocks(l *lease, cmd *leasepb.Release) *leasepb.Result {
	id, locks := l.id, cmd.Locks
	// Pending transactions end first: an entry may be their queued Prepare, or they may
	// rely on the lease's hold of a lock (R10).
	withdrawn := s.withdrawTransactions(l, locks) || cmd.WasWithdrawn
	if len(locks) == 0 && len(l.pendingTransactions) > 0 {
		return &leasepb.Result{Cancelled: withdrawn, More: true} // the remaining transactions may rely on held locks
	}
	var notHeld []lockName
	entries := make([]*lockEntry, 0, 1) // on the stack
	more := false
	if len(locks) == 0 {
		room := s.remainingReleases()
		for entry := range s.lockEntriesOf(id, "") {
			if more = len(entries) >= room; more {
				break
			}
			entries = append(entries, entry)
		}
	}
	for _, ref := range locks {
		name := lockName{namespace: ref.Namespace, lock: ref.Lock}
		entry := s.lockEntry(id, name)
		// A late, repeated release never ends a newer grant of the same lease.
		if entry == nil || (ref.Token != 0 && entry.token != ref.Token) {
			notHeld = append(notHeld, name)
			continue
		}
		if entry.isWaiting() {
			notHeld = append(notHeld, name)
		}
		entries = append(entries, entry)
	}
	result := s.newResult()
	result.Cancelled, result.More = withdrawn, more
	if len(locks) == 0 && !l.isRemote && !result.More {
		result.RemoteNamespaces = l.remoteNamespaces.names()
	}
	// The lease may have locks in other groups, so this is not a refusal yet. An
	// idempotency key stores these namespaces, because a repeat needs them when the lease
	// has ended with its last lock.
	if len(entries) == 0 && !withdrawn && len(result.RemoteNamespaces) == 0 {
		return refuseNotHolder()
	}
	// Queue entries come first, because the release of a lock cancels the requests that
	// depend on it.
	for _, entry := range entries {
		// The request may be cancelled already, with another of its entries.
		if entry.isWaiting() && s.queuedRequest(entry.arrivalNumber) != nil {
			s.cancelRequest(l, s.mustQueuedRequest(entry.arrivalNumber), reasonReleased, leasepb.Code_LOCK_HELD)
			result.Cancelled = true
		}
	}
	how := endCause{
		eventType: leasepb.EventType_EVENT_RELEASED, lockDelayMillis: cmd.LockDelayMs, report: s.commandReport(),
		endsHold: cmd.LockDelayMs > 0 || s.scratch.endsHold,
	}
	for _, entry := range entries {
		// The command may name a lock twice.
		if !entry.isWaiting() && s.lockEntry(id, entry.lock) == entry {
			s.removeHolder(l, entry, how)
			s.scratch.releasedEntries = append(s.scratch.releasedEntries, entry)
		}
	}
	s.removeUnusedOneShot(l)
	if !s.scratch.dropsResult {
		result.Released = releaseMessages(s.scratch.releasedEntries)
	}
	if cmd.Multi {
		result.NotHeld = lockRefMessages(notHeld)
	} else if len(s.scratch.releasedEntries) > 0 {
		result.Cancelled = false // the client is told of the lock alone
	}
	return result
}
