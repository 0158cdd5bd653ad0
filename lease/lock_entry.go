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

func (p *lockEntry) isWaiting() bool { return p.token == 0 }

// matchesRequest reports whether a request asks for the same mode, permits and limit, and for slots or none.
func (p *lockEntry) matchesRequest(w requestedLock) bool {
	return p.mode == w.mode && p.permits == w.permits && p.permitLimit == w.permitLimit &&
		(p.slots != nil) == w.wantsSlots
}

func (p *lockEntry) grantMessage() *leasepb.Grant {
	return &leasepb.Grant{
		Namespace: p.lock.namespace,
		Lock:      p.lock.lock,
		Mode:      p.mode,
		Permits:   int64(p.permits),
		Token:     p.token,
		Lease:     p.lease[:],
		Owner:     p.owner,
		AtUnixMs:  p.grantedAtMillis,
		Slots:     p.slots.getNumbers(),
		Resources: p.slots.getResources(),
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
	p, _ := s.derived.lockEntries.GetHint(&s.scratch.lookupKeys.lockEntry, &s.scratch.hints.lockEntry)
	return p
}

// mustLockEntry is lockEntry for an entry that must exist.
func (s *State) mustLockEntry(id ID, name lockName) *lockEntry {
	p := s.lockEntry(id, name)
	if p == nil {
		s.panicInconsistent("lease %v neither holds nor waits for %v", id, name)
	}
	return p
}

// lockEntriesOf yields the entries of a lease in a namespace, or in all if namespace is "", in
// order of lock. The loop must not change them.
func (s *State) lockEntriesOf(id ID, namespace string) iter.Seq[*lockEntry] {
	return func(yield func(*lockEntry) bool) {
		key := &s.scratch.lookupKeys.lockEntry
		key.lease, key.lock = id, lockName{namespace: namespace}
		visit := func(p *lockEntry) bool { return p.isOf(id, namespace) && yield(p) }
		s.derived.lockEntries.AscendHint(key, visit, &s.scratch.hints.lockEntry)
	}
}

func (p *lockEntry) isOf(id ID, namespace string) bool {
	return p.lease == id && (namespace == "" || p.lock.namespace == namespace)
}

// grantLock makes a lease the holder of a lock. The token is the index of the grant's
// event.
func (s *State) grantLock(le *lease, w requestedLock, owner string, metadata []metadataPair, to trackedAttempts) *lockEntry {
	l := s.mutableLock(w.lock)
	p := &lockEntry{
		lease:           le.id,
		lock:            l.name,
		mode:            w.mode,
		permits:         w.permits,
		permitLimit:     w.permitLimit,
		owner:           owner,
		metadata:        metadata,
		grantedAtMillis: s.scratch.command.GetAtUnixMs(),
		token:           s.counter + 1,
		slots:           s.chooseSlots(l, &w),

		recipients: to,
	}
	s.addHolder(le, l, p)
	return p
}

// addHolder makes a lease the holder of a lock, with the token of the given entry.
func (s *State) addHolder(le *lease, l *lockRecord, p *lockEntry) {
	if l.holders.len() == 0 {
		s.derived.heldLockCount++
	}
	l.holders.appendEntry(p)
	if p.mode != modeShared {
		l.resetPassedArrival()
	}
	l.lastToken = p.token
	l.usedPermits += p.permits
	s.takeSlots(l, p.slots)
	l.countPermitEntry(p.mode, p.permitLimit)
	le.uses.held++
	if len(le.lostLocks) > 0 {
		if s.endsLoss(le, p.lock, p.token) {
			p.recipients = nil
		}
		s.forgetLostLock(le, p.lock, p.token)
	}
	s.countTouchedRecords(1)
	s.derived.recordBytes += p.sizeBytes()
	s.indexLockEntry(p, indexed)
	s.recordEvent(leasepb.EventType_EVENT_ACQUIRED, p, "")
	if le.holdMillis > 0 {
		s.startHold(l, p, le.holdMillis)
	}
}

// removeHolder releases a lock, and cancels the queued requests of the lease that depend
// on it. grantAvailableLocks grants the lock to others, after the lock-delay if there is
// one.
func (s *State) removeHolder(le *lease, p *lockEntry, how endCause) {
	l := s.mutableLock(p.lock)
	if !l.holders.removeEntry(p.token) {
		s.panicInconsistent("lease %v does not hold %v", p.lease, p.lock)
	}
	s.freeSlots(l, p.slots)
	l.usedPermits -= p.permits
	if l.holders.len() == 0 {
		s.derived.heldLockCount--
	}
	le.uses.held--
	s.countTouchedRecords(1)
	s.derived.recordBytes -= p.sizeBytes()
	s.indexLockEntry(p, unindexed)
	delayMillis, holdCloses := s.settleHold(l, p, how)
	s.recordEnd(le, p, how, delayMillis > 0 || holdCloses)
	s.scheduleRecheck(l)
	s.noteRemoteRelease(le, p.lock.namespace)
	if s.derived.holdDependencies.Len() > 0 {
		s.cancelDependentRequests(p)
	}
	if delayMillis > 0 {
		s.startLockDelay(l, p, delayMillis)
	}
	l.uncountPermitEntry(p.mode)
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
