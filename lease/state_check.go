package lease

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tidwall/btree"
)

// A bug in Apply, or a snapshot with a valid checksum and wrong content, can leave records that contradict each other,
// such as two holders of an exclusive lock. A replica would continue to grant locks from them. This file looks for such
// contradictions, in tests and whenever a snapshot or the range of a move is decoded.

// Check verifies the rules of the package comment, and that derived data agrees with its
// source. It visits the whole state: tests call it after every step.
func (s *State) Check() error { return errors.Join(s.checkRecords(), s.checkDerivedState()) }

// checkDerivedState computes the derivedState again, and compares it.
func (s *State) checkDerivedState() error {
	again := &State{replicatedState: s.replicatedState, derived: newDerivedState()}
	again.deriveIndexes()
	c, is, want := stateChecker{}, &s.derived, &again.derived
	isSame := func(a, b *namespaceUsage) bool { return *a == *b }
	c.require(slices.EqualFunc(is.namespaces.Items(), want.namespaces.Items(), isSame) && slices.EqualFunc(is.namespacesByHash.Items(), want.namespacesByHash.Items(), isSame),
		"the locks or leases of the namespaces are miscounted")
	c.requireSameItems("lock entries", is.lockEntries, want.lockEntries)
	c.requireSameItems("guest entries", is.guestEntries, want.guestEntries)
	c.requireSameItems("remote namespaces by name", is.remoteNamespacesByName, want.remoteNamespacesByName)
	c.requireSameItems("lock-delays", is.lockDelays, want.lockDelays)
	c.requireSameItems("intents", is.intents, want.intents)
	c.requireSameItems("remote namespaces", is.remoteNamespaces, want.remoteNamespaces)
	c.requireSameItems("namespaces of remote leases", is.remoteLeaseNamespaces, want.remoteLeaseNamespaces)
	c.requireSameItems("unfinished work", is.unfinishedWork, want.unfinishedWork)
	c.requireSameItems("dependencies on held locks", is.holdDependencies, want.holdDependencies)
	c.requireSameItems("waits of jobs", is.jobWaits, want.jobWaits)
	c.requireSameItems("long leases", is.longLeaseIDs, want.longLeaseIDs)
	c.requireSameItems("leases of a day", is.dayLeaseIDs, want.dayLeaseIDs)
	c.requireSameItems("holders of jobs", is.jobHolders, want.jobHolders)
	c.requireSameItems("new lanes", is.laneRetentions.unstarted, want.laneRetentions.unstarted)
	c.requireSameItems("expiring lanes", is.laneRetentions.running, want.laneRetentions.running)
	keys := s.keyRecords
	c.require(keys.pending.Len()+keys.retentions.unstarted.Len()+keys.retentions.running.Len() == keys.Len(),
		"the indexes of the keys do not match their table")
	c.require(is.totals == want.totals, "the totals are %+v, not %+v", is.totals, want.totals)
	c.require(maps.Equal(is.leasesByMaker, want.leasesByMaker), "the leases of each maker are miscounted")
	return errors.Join(c.problems...)
}

func (c *stateChecker) requireSameItems[T comparable](name string, is, want *btree.BTreeG[T]) {
	c.require(slices.Equal(is.Items(), want.Items()), "the index of %s has %d items, or others than the %d that it should have", name, is.Len(), want.Len())
}

// checkRecords verifies the rules of the package comment. DecodeSnapshot calls it once.
func (s *State) checkRecords() error {
	if err := errors.Join(s.checkMoves(), s.checkHistories()); err != nil {
		return err
	}
	c := stateChecker{state: s}
	for i, r := range s.activeRanges {
		c.require(r.First <= r.Last && (i == 0 || s.activeRanges[i-1].Last < r.First), "active range %d is not sorted", i)
	}
	c.require(s.scratch.hasNoBudget || s.scratch.touchedRecords <= s.recordBudget+maxBudgetOverrun, "the last log entry touched %d records, more than its budget", s.scratch.touchedRecords)
	c.require(s.lockIndexes.least <= s.counter && !slices.ContainsFunc(s.lockIndexes.removed, func(index uint64) bool { return index > s.counter }),
		"the index of a removed lock is above the counter")
	isUnreachable := func(ticket uint64) bool { return ticket > s.counter+1 }
	c.require(!isUnreachable(s.tickets.least) && !slices.ContainsFunc(s.tickets.bySlot, isUnreachable),
		"the next ticket would be invalid")
	c.require(s.inheritedRoom.count >= 0 && s.inheritedRoom.bytes >= 0, "the inherited room for keys is negative")
	checkAll(s.leases, c.checkLease)
	checkAll(s.locks, c.checkLock)
	checkAll(s.locks, c.checkRank)
	c.require(c.lockEntryCount == s.derived.lockEntries.Len(), "an entry of a lock is not listed by lease")
	checkAll(s.queuedRequests, c.checkRequest)
	checkAll(s.queuedRequests, c.checkSuperseding)
	checkAll(s.queuedRequests, c.checkAlternatives)
	checkAll(s.transactions, c.checkTransaction)
	checkAll(s.derived.intents, c.checkIntent)
	checkAll(s.endedLeases, c.checkEndedLease)
	for k := range s.keyRecords.Scan {
		c.checkKeyRecord(k)
	}
	checkAll(s.lanes, c.checkLane)
	c.require(c.pendingKeyCount == 0, "%d pending idempotency keys have no request", -c.pendingKeyCount)
	if len(c.problems) == 0 { // canGrantRequest relies on the rules above
		checkAll(s.queuedRequests, c.checkNotGrantable)
	}
	return errors.Join(c.problems...)
}

func checkAll[T any](tree *btree.BTreeG[T], check func(T)) {
	for record := range tree.Scan {
		check(record)
	}
}

// stateChecker collects problems.
type stateChecker struct {
	state           *State
	problems        []error
	pendingKeyCount int // of requests, less those in the table of keys
	lockEntryCount  int // exceeds the size of the index if a lease has two entries for one lock
}

// require records a problem unless ok. It keeps only the first ten.
func (c *stateChecker) require(ok bool, format string, args ...any) {
	if !ok && len(c.problems) < 10 {
		c.problems = append(c.problems, fmt.Errorf(format, args...))
	}
}

// subject returns require for the problems of one record.
func (c *stateChecker) subject(kind string, name any) func(ok bool, problem string) {
	return func(ok bool, problem string) {
		if !ok {
			c.require(false, "%s %v: %s", kind, name, problem)
		}
	}
}

func (c *stateChecker) checkLease(l *lease) {
	s := c.state
	uses := s.countUses(l.id)
	if l.uses != uses {
		c.require(false, "lease %v: its holders, queue entries and intents are counted as %v, not %v", l.id, l.uses, uses)
	}
	for ns := range l.remoteNamespaces.all {
		c.require(s.ownsNamespace(ns.namespace) == l.isRemote,
			"lease %v: namespace %s is on the wrong list of namespaces", l.id, ns.namespace)
		c.require(!l.isRemote || l.staysIdle || s.usesNamespace(l, ns.namespace),
			"remote lease %v has no locks in namespace %s", l.id, ns.namespace)
	}
	c.require(l.isRemote || !l.staysIdle && !l.isRegistered && !l.isLongAtHome,
		"lease %v has its home here, and a flag of remote leases", l.id)
	c.checkHoldOfLease(l)
	c.require(!l.isFenced || !l.isRemote, "remote lease %v is fenced", l.id)
	if l.isRemote {
		c.require(uses.total() > 0 || l.staysIdle && l.remoteNamespaces.len() > 0, "remote lease %v has no locks", l.id)
		c.require(len(l.pendingTransactions) == 0 && !l.isOneShot && l.ttlStarted, "remote lease %v is malformed", l.id)
		c.require(!s.OwnsHash(l.id.HomeHash()), "remote lease %v has its home in this group", l.id)
		return
	}
	c.require(slices.IsSorted(l.pendingTransactions), "the transactions of lease %v are not in order", l.id)
	for _, number := range l.pendingTransactions {
		t := s.transaction(l.transactionID(number))
		c.require(t != nil && t.isPending() && t.lease == l.id, "transaction %d of lease %v is not pending", number, l.id)
	}
	if l.isOneShot && l.endRecord == nil {
		c.require(uses.total() > 0 || l.remoteNamespaces.len()+len(l.pendingTransactions) > 0, "one-shot lease %v has no locks", l.id)
	}
	switch {
	case l.endRecord != nil:
		c.require(l.endRecord.unfinishedNumber != 0 && l.endRecord.unfinishedNumber <= s.counter &&
			!l.ttlStarted && l.endRecord.id == l.id && l.endRecord.unacknowledged.len() == 0,
			"lease %v has ended, and its record is malformed", l.id)
		c.checkEndKey(l.endRecord)
	case !l.ttlStarted:
		c.require(l.isOneShot && uses.held == 0 && l.remoteNamespaces.len() == 0, "lease %v has no running TTL", l.id)
	}
	if !s.OwnsHash(l.id.HomeHash()) || l.id.HomeHash() != HashNamespace(l.homeNamespace) || !isValidNamespace(l.homeNamespace) {
		c.require(false, "lease %v does not have its home in this group", l.id)
	}
	c.require(l.ttlMillis >= 1 && l.ttlMillis <= maxDurationMillis && l.lockDelayMillis >= 0 && l.lockDelayMillis <= maxDurationMillis,
		"lease %v: TTL or lock-delay out of range", l.id)
	c.require(l.remainingMillis == 0 || l.ttlStarted && isValidDelay(l.remainingMillis), "lease %v has a checkpoint without a TTL", l.id)
}

// checkLock verifies that a lock's holders are compatible and in order of token, that its queue is in order and matches
// the requests, that its intent and lock-delays are well formed, and that its permits and slots add up.
func (c *stateChecker) checkLock(lock *lockRecord) {
	s := c.state
	ok := c.subject("lock", lock.name)
	ok(!lock.isUnused(), "is unused, and its record was kept")
	ok(lock.queue == nil || lock.queue.len() > 0, "has an empty queue")
	ok(lock.unfinishedNumber <= s.counter, "its unfinished work is above the counter")
	ok(isValidLockName(lock.name.namespace, lock.name.lock) && s.OwnsHash(HashNamespace(lock.name.namespace)),
		"does not belong to this group")
	ok(lock.lastToken <= s.counter, "its last token is above the counter")
	ok(!lock.recheckScheduled && !lock.changeNoted, "was not rechecked at the end of the entry")
	ok(lock.index <= s.counter, "its index is above the counter")
	ok(lock.newest == nil || lock.newest.startNumber <= s.counter, "its newest request is above the counter")

	used, permits := int64(0), int32(0)
	ok(lock.lastDelayIfFull(maxLockDelays+1) == nil && len(lock.lockDelays) <= maxLockDelays+maxHoldsPerLock,
		"has too many lock-delays")
	if delay := lock.barrier; delay != nil {
		ok(!s.followsOldRule(oldNoBarrier) && delay.index <= s.counter && isValidDelay(delay.remainingMillis),
			"has a malformed barrier")
	}
	for i, d := range lock.lockDelays {
		ok(d.name == lock.name && (i == 0 || lock.lockDelays[i-1].index < d.index),
			"its lock-delays are not listed in order")
		hasValidTimes := isValidDelay(d.delayMillis) && isValidDelay(d.remainingMillis)
		takesPermits := d.mode == modePermit && !d.hasHolder // a holder counts its permits itself
		isWellFormed := d.index <= s.counter && hasValidTimes && (d.permits > 0) == takesPermits
		ok(isWellFormed, "has a malformed lock-delay")
		c.checkHold(lock, d, ok)
		if d.mode == modePermit {
			used += int64(d.permits)
			permits++
		}
	}
	if in := lock.intent; in != nil {
		ok(in.lock == lock.name && in.token > 0 && in.token <= s.counter, "its intent is malformed")
		entry := s.lockEntry(in.lease, in.lock)
		ok(in.alreadyHeld == (entry != nil) && (!in.alreadyHeld || entry.token == in.token && entry.mode == in.mode),
			"its intent does not match the lease's holder")
		ok(in.alreadyHeld || lock.hasRoomForIntent(in), "its intent excludes a holder")
		if in.mode == modePermit && !in.alreadyHeld {
			permits++
		}
	}
	var before *lockEntry
	left := lock.holders.len()
	for entry := range lock.allEntries {
		waits := left <= 0
		left--
		c.lockEntryCount++
		ok(entry.lock == lock.name && entry.isWaiting() == waits && (entry.arrivalNumber != 0) == waits,
			"an entry is malformed")
		hasPermits := entry.permits >= 1 && entry.permits <= entry.permitLimit && entry.permitLimit <= MaxPermitLimit
		isPlain := entry.permits == 1 && entry.permitLimit == 0
		ok(entry.mode == modePermit && hasPermits ||
			(entry.mode == modeExclusive || entry.mode == modeShared) && isPlain, "an entry has invalid permits")
		if entry.mode == modePermit {
			permits++
		}
		if !waits {
			used += int64(entry.permits)
			ok(entry.token <= lock.lastToken && (before == nil || before.token < entry.token),
				"the tokens of its holders are not sorted")
		} else {
			r := s.queuedRequest(entry.arrivalNumber)
			ok(r != nil && r.lease == entry.lease &&
				slices.ContainsFunc(r.requestedLocks, func(requested requestedLock) bool {
					return requested.needsGrant && requested.lock == lock.name && entry.matchesRequest(requested) &&
						(requested.mode != modePermit || requested.pool == lock.pool())
				}), "a queue entry has no request")
			ok(entry.arrivalNumber <= s.lastArrivalNumber &&
				(before == nil || before.arrivalNumber < entry.arrivalNumber), "its queue is not sorted")
		}
		before = entry
	}
	ok(used == int64(lock.usedPermits) && permits == lock.permitEntryCount && (permits > 0) == (lock.permitLimit > 0),
		"its permits are miscounted")
	c.checkSlots(lock)
	if lock.holders.len() > 1 {
		mode := lock.holders.firstEntry().mode
		ok(mode != modeExclusive, "has two exclusive holders")
		for entry := range lock.holders.allEntries {
			ok(entry.mode == mode, "is held in two modes")
		}
	}
}

func (l *lockRecord) hasRoomForIntent(in *intent) bool {
	bare := l.withoutIntent()
	for _, delay := range l.lockDelays { // they may have started after the intent
		bare.usedPermits -= delay.permits
	}
	bare.lockDelays = nil
	if bare.permitLimit > 0 {
		bare.permitLimit = MaxPermitLimit // a resize may have lowered it after the intent
	}
	return in.token > l.lastToken && bare.hasRoomFor(in.mode, in.permits)
}

func (c *stateChecker) checkRequest(r *queuedRequest) {
	s := c.state
	ok := c.subject("request", r.arrivalNumber)
	waits, sound := false, true
	for i, requested := range r.requestedLocks {
		entry := s.lockEntry(r.lease, requested.lock)
		if entry == nil || !entry.matchesRequest(requested) || entry.isWaiting() != requested.needsGrant ||
			(requested.needsGrant && entry.arrivalNumber != r.arrivalNumber) {
			sound = false
		}
		waits = waits || requested.needsGrant
		for _, before := range r.requestedLocks[:i] {
			sound = sound && before.lock != requested.lock
		}
	}
	ok(waits && sound, "its queue entries do not match its locks")
	c.checkAttempts(&r.pendingAcquire, 1, ok)
	switch home := s.OwnsHash(r.lease.HomeHash()); {
	case r.transactionID == TransactionID{}:
		ok(home || r.isForLockGroup(), "its lease does not have its home in this group")
	case home:
		t := s.transaction(r.transactionID)
		ok(t != nil && t.isPending() && t.lease == r.lease && t.includesLock(r.anchorLock()), "its transaction is not pending")
	}
}

func (c *stateChecker) checkAttempts(p *pendingAcquire, leastWaitMillis int64, ok func(bool, string)) {
	ok(len(p.requestedLocks) >= 1 && len(p.requestedLocks) <= MaxLocksPerAcquire && len(p.attempts) >= 1 && len(p.attempts) <= maxAttemptsPerRequest,
		"has too many locks or attempts, or none")
	for i := range p.requestedLocks {
		checkRequestedSlots(&p.requestedLocks[i], ok)
	}
	for i, attempt := range p.attempts {
		ok(p.attempts.indexOfAttempt(attempt.attemptID) == i, "has the same attempt twice")
		ok(!attempt.forLockGroup || len(p.requestedLocks) > 0 && !spansNamespaces(p.requestedLocks) &&
			attempt.namespaceHash == HashNamespace(p.requestedLocks[0].lock.namespace),
			"an attempt belongs to another namespace")
		ok(attempt.waitMillis >= leastWaitMillis && attempt.waitMillis <= maxDurationMillis,
			"the wait of an attempt is out of range")
	}
	for _, ref := range p.attempts.distinctKeys(p.lease) {
		c.pendingKeyCount++
		k := c.state.keyRecord(ref.homeHash, ref.hash)
		ok(k != nil && k.isPending() && k.replayRule == replayWhileHeld && k.lease == p.lease, "its idempotency key is not pending")
	}
}

func (c *stateChecker) checkTransaction(t *transaction) {
	s := c.state
	ok := c.subject("transaction", t.number)
	hasValidNumber := t.number >= 1 && t.number <= s.counter || isEarlyNumber(t.number)
	ok(hasValidNumber && s.OwnsHash(t.lease.HomeHash()), "does not belong to this group")
	if !t.isPending() {
		ok(len(t.requestedLocks) >= 1 && len(t.unacknowledged) > 0 && len(t.tokens) == len(t.requestedLocks) && len(t.attempts) == 0, "is committed, and its record is malformed")
		for _, n := range t.unacknowledged {
			ok(t.includesNamespace(n) && !s.ownsNamespace(n), "waits for a namespace that is not one of its remote participants")
		}
		return
	}
	l := s.leaseRecord(t.lease)
	ok(l != nil && slices.Contains(l.pendingTransactions, t.number), "is not listed by its lease")
	ok(len(t.unacknowledged) == 0, "is pending, and its record is malformed")
	ok(!slices.ContainsFunc(t.attempts, func(attempt trackedAttempt) bool { return attempt.forLockGroup }),
		"has an attempt that the group of the locks must decide")
	c.checkAttempts(&t.pendingAcquire, 0, ok)
}

func (c *stateChecker) checkIntent(in *intent) {
	s := c.state
	lock := s.lockRecord(in.lock)
	if lock == nil || lock.intent != in || s.leaseRecord(in.lease) == nil {
		c.require(false, "intent of %v on %v: its lock or its lease does not have it", in.transactionID, in.lock)
	}
	if s.OwnsHash(in.lease.HomeHash()) {
		t := s.transaction(in.transactionID)
		c.require(t != nil && t.isPending() && t.lease == in.lease && t.includesLock(in.lock),
			"intent of %v on %v: the transaction is not pending", in.transactionID, in.lock)
	}
}

func (c *stateChecker) checkEndedLease(e *endedLease) {
	s := c.state
	c.require(s.OwnsHash(e.id.HomeHash()) && s.leaseRecord(e.id) == nil, "ended lease %v still has a live record, or does not have its home in this group", e.id)
	c.require(e.unacknowledged.len() > 0, "ended lease %v does not wait for any namespace", e.id)
	for ns := range e.unacknowledged.all {
		c.require(!s.ownsNamespace(ns.namespace), "ended lease %v waits for a namespace of this group", e.id)
	}
	c.checkEndKey(e)
}

func (c *stateChecker) checkEndKey(e *endedLease) {
	if e.keyHash != nil {
		c.pendingKeyCount++
		k := c.state.keyRecord(e.id.HomeHash(), *e.keyHash)
		c.require(k != nil && k.isPending() && k.replayRule == replayAlways && k.lease == e.id, "ended lease %v: its idempotency key is not pending", e.id)
	}
}

// checkNotGrantable checks that a request which can be granted waits only for ContinueUnfinished.
func (c *stateChecker) checkNotGrantable(r *queuedRequest) {
	c.require(!c.state.canGrantRequest(r) || slices.ContainsFunc(r.requestedLocks, func(requested requestedLock) bool {
		return c.state.lockRecord(requested.lock).unfinishedNumber != 0
	}),
		"request %d can be granted, and still waits", r.arrivalNumber)
}

func (c *stateChecker) checkKeyRecord(k *keyRecord) {
	ok := c.subject("idempotency key", k.hash)
	ok(c.state.OwnsHash(k.homeHash) || !k.isPending() && c.state.mayStoreKeyOfOthers(k.homeHash),
		"does not belong to this group")
	ok(k.isPending() || c.state.isValidRetention(k.retention), "has a malformed retention")
	ok(k.replayRule >= replayWhileHeld && k.replayRule <= replayAlways, "has an unknown replay rule")
	if k.isPending() {
		c.pendingKeyCount--
		ok((k.replayRule == replayWhileHeld || k.replayRule == replayAlways) && k.index == 0 && len(k.lockEntries) == 0, "is pending, and has a result")
	} else {
		ok(k.index > 0 && k.index <= max(c.state.counter, k.sendCount), "has no index")
	}
	ok(k.state == k.stateWith(k.state.flags()), "has a state that a snapshot would change")
	ok(k.state != keyUnfinished || k.replayRule == replayAlways, "is unfinished, and does not belong to a release")
	ok(!k.wasForced || k.state == keyWithdrawn || k.state == keyDone, "was ended by force, and may begin anew")
	ok(k.state != keyWithdrawn || k.replayRule == replayWhileHeld, "is withdrawn, and does not belong to an acquire")
	ok(k.state != keyLapsed || !k.isNumbered(), "is numbered, and has lapsed")
	needsLocks := k.replayRule == replayWhileHeld && k.state == keyDone
	ok(!needsLocks || len(k.lockEntries) > 0, "has no granted locks")
	ok(k.startNumber <= c.state.counter && (k.startNumber == 0 || k.replayRule == replayWhileHeld),
		"has a malformed start number")
	mayHaveSuccessor := k.isSuperseding() && !k.isPending() && len(k.lockEntries) == 0
	ok(k.successor == nil || mayHaveSuccessor, "is superseded, and waits or has a grant")
	ok(isValidDelay(k.waitMillis), "is malformed")
}
