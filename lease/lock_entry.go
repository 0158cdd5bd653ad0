package lease

import (
	"iter"

	"lockd/lease/leasepb"
)

// Short names for the modes.
const (
	modeExclusive = leasepb.Mode_MODE_EXCLUSIVE
	modeShared    = leasepb.Mode_MODE_SHARED
	modePermit    = leasepb.Mode_MODE_PERMIT
)

// lockEntry is the entry of one lease for one lock: a holder, or an entry in the lock's
// queue. An entry is never changed in place: a grant replaces the queue entry by a
// holder.
type lockEntry struct {
	lease       ID
	mode        leasepb.Mode
	permits     int32
	permitLimit int32 // for modePermit, else 0; the lock may have another limit since
	lock        lockName
	owner       string // shown to other clients
	// token is the fencing token of a holder, and 0 in a queue.
	token uint64
	// arrivalNumber is the number of the queued request, and 0 for a holder.
	arrivalNumber   uint64
	grantedAtMillis int64 // time of the grant, only shown to clients
	metadata        []metadataPair
	// recipients are the attempts that are answered with the grant of this holder and may
	// still be cancelled.
	recipients trackedAttempts
	// slots is set if the request has asked for slots. It is empty in a queue.
	slots *heldSlots
}

func (entry *lockEntry) isWaiting() bool { return entry.token == 0 }

// matchesRequest reports whether a request asks for the same mode, permits and limit, and for slots or none.
func (entry *lockEntry) matchesRequest(requested requestedLock) bool {
	return entry.mode == requested.mode && entry.permits == requested.permits &&
		entry.permitLimit == requested.permitLimit &&
		(entry.slots != nil) == requested.wantsSlots
}

func (entry *lockEntry) grantMessage() *leasepb.Grant {
	return &leasepb.Grant{
		Namespace: entry.lock.namespace,
		Lock:      entry.lock.lock,
		Mode:      entry.mode,
		Permits:   int64(entry.permits),
		Token:     entry.token,
		Lease:     entry.lease[:],
		Owner:     entry.owner,
		AtUnixMs:  entry.grantedAtMillis,
		Slots:     entry.slots.getNumbers(),
		Resources: entry.slots.getResources(),
	}
}

func lessLockEntry(a, b *lockEntry) bool {
	return compareLockEntries(a, b) < 0
}

func compareLockEntries(a, b *lockEntry) int {
	if c := a.lease.compare(&b.lease); c != 0 {
		return c
	}
	return a.lock.compare(b.lock)
}

func (s *State) lockEntry(id ID, name lockName) *lockEntry {
	s.scratch.lookupKeys.lockEntry.lease, s.scratch.lookupKeys.lockEntry.lock = id, name
	entry, _ := s.derived.lockEntries.GetHint(&s.scratch.lookupKeys.lockEntry, &s.scratch.hints.lockEntry)
	return entry
}

// mustLockEntry is lockEntry for an entry that must exist.
func (s *State) mustLockEntry(id ID, name lockName) *lockEntry {
	entry := s.lockEntry(id, name)
	if entry == nil {
		s.panicInconsistent("lease %v neither holds nor waits for %v", id, name)
	}
	return entry
}

// lockEntriesOf yields the entries of a lease in a namespace, or in all if namespace is "", in
// order of lock. The loop must not change them.
func (s *State) lockEntriesOf(id ID, namespace string) iter.Seq[*lockEntry] {
	return func(yield func(*lockEntry) bool) {
		key := &s.scratch.lookupKeys.lockEntry
		key.lease, key.lock = id, lockName{namespace: namespace}
		visit := func(entry *lockEntry) bool { return entry.isOf(id, namespace) && yield(entry) }
		s.derived.lockEntries.AscendHint(key, visit, &s.scratch.hints.lockEntry)
	}
}

func (entry *lockEntry) isOf(id ID, namespace string) bool {
	return entry.lease == id && (namespace == "" || entry.lock.namespace == namespace)
}

// grantLock makes a lease the holder of a lock. The token is the index of the grant's
// event.
func (s *State) grantLock(
	le *lease, requested requestedLock, owner string, metadata []metadataPair, to trackedAttempts,
) *lockEntry {
	lock := s.mutableLock(requested.lock)
	entry := &lockEntry{
		lease:           le.id,
		lock:            lock.name,
		mode:            requested.mode,
		permits:         requested.permits,
		permitLimit:     requested.permitLimit,
		owner:           owner,
		metadata:        metadata,
		grantedAtMillis: s.scratch.command.GetAtUnixMs(),
		token:           s.counter + 1,
		slots:           s.chooseSlots(lock, &requested),

		recipients: to,
	}
	s.addHolder(le, lock, entry)
	return entry
}

// addHolder makes a lease the holder of a lock, with the token of the given entry.
func (s *State) addHolder(le *lease, lock *lockRecord, entry *lockEntry) {
	if lock.holders.len() == 0 {
		s.derived.heldLockCount++
	}
	lock.holders.appendEntry(entry)
	if entry.mode != modeShared {
		lock.resetPassedArrival()
	}
	lock.lastToken = entry.token
	lock.usedPermits += entry.permits
	s.takeSlots(lock, entry.slots)
	lock.countPermitEntry(entry.mode, entry.permitLimit)
	le.uses.held++
	if len(le.lostLocks) > 0 {
		if s.endsLoss(le, entry.lock, entry.token) {
			entry.recipients = nil
		}
		s.forgetLostLock(le, entry.lock, entry.token)
	}
	s.countTouchedRecords(1)
	s.derived.recordBytes += entry.sizeBytes()
	s.indexLockEntry(entry, indexed)
	s.recordEvent(leasepb.EventType_EVENT_ACQUIRED, entry, "")
	if le.holdMillis > 0 {
		s.startHold(lock, entry, le.holdMillis)
	}
}

// removeHolder releases a lock, and cancels the queued requests of the lease that depend
// on it. grantAvailableLocks grants the lock to others, after the lock-delay if there is
// one.
func (s *State) removeHolder(le *lease, entry *lockEntry, how endCause) {
	lock := s.mutableLock(entry.lock)
	if !lock.holders.removeEntry(entry.token) {
		s.panicInconsistent("lease %v does not hold %v", entry.lease, entry.lock)
	}
	s.freeSlots(lock, entry.slots)
	lock.usedPermits -= entry.permits
	if lock.holders.len() == 0 {
		s.derived.heldLockCount--
	}
	le.uses.held--
	s.countTouchedRecords(1)
	s.derived.recordBytes -= entry.sizeBytes()
	s.indexLockEntry(entry, unindexed)
	delayMillis, holdCloses := s.settleHold(lock, entry, how)
	s.recordEnd(le, entry, how, delayMillis > 0 || holdCloses)
	s.scheduleRecheck(lock)
	s.noteRemoteRelease(le, entry.lock.namespace)
	if s.derived.holdDependencies.Len() > 0 {
		s.cancelDependentRequests(entry)
	}
	if delayMillis > 0 {
		s.startLockDelay(lock, entry, delayMillis)
	}
	lock.uncountPermitEntry(entry.mode)
}

// metadataPair is one entry of the metadata that clients attach to leases and holders.
type metadataPair struct {
	key, value string
}

func newMetadataPairs(from []*leasepb.MetadataPair) []metadataPair {
	return convertAll(from, func(p *leasepb.MetadataPair) metadataPair { return metadataPair{key: p.GetKey(), value: p.GetValue()} })
}

func metadataMessages(pairs []metadataPair) []*leasepb.MetadataPair {
	return convertAll(pairs, func(p metadataPair) *leasepb.MetadataPair { return &leasepb.MetadataPair{Key: p.key, Value: p.value} })
}
