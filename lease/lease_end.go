package lease

import (
	"bytes"
	"slices"

	"lockd/lease/leasepb"
)

// A lease has expired or is revoked, and all its locks must be released. It may have more of them than one entry may
// touch (limit_work.go), and some may be in other groups. If its record went at once, a change of leader could leave
// those locks held forever. So the lease is marked as ended, and later entries release the locks that the first has
// left. It is then remembered until each of those groups has acknowledged a Drop, the command that releases its locks
// there (R22).

// endLease revokes a lease. Its locks get no lock-delay, and keep only their minimum holds (R52): a client revokes a
// lease only when its holder has stopped (R14). If another client ends the lease by force, the holder may still work,
// and the locks stay taken.
type endLease struct{ *leasepb.EndLease }

func (cmd endLease) validate() string {
	if !isValidLeaseID(cmd.GetLease()) || !isValidDelay(cmd.GetLockDelayMs()) {
		return "malformed lease id or lock-delay"
	}
	return ""
}

func (cmd endLease) ownership(s *State) ownership { return s.ownershipOfLease(cmd.Lease) }

func (cmd endLease) newKeyRecord() keyRecord { return newKeyWithLease(replayAlways, cmd.Lease) }

func (cmd endLease) apply(s *State) *leasepb.Result {
	l := s.liveLease(IDFromBytes(cmd.Lease))
	if l == nil {
		return refuseLeaseNotFound()
	}
	how := endCause{eventType: leasepb.EventType_EVENT_RELEASED, reason: reasonRevoked}
	if cmd.Forced {
		how = endCause{eventType: leasepb.EventType_EVENT_FORCED, reason: cmd.Reason}
		how.lockDelayMillis = l.timeToStopMillis()
		if cmd.LockDelayMs != nil {
			how.lockDelayMillis = s.forcedDelay(l, *cmd.LockDelayMs)
		}
	}
	how.report = s.commandReport().ofLease()
	if gone := s.endLease(s.mutableLease(l), how); gone {
		return &leasepb.Result{Released: releaseMessages(s.scratch.releasedEntries)}
	}
	return &leasepb.Result{Code: leasepb.Code_RELEASE_PENDING, Lease: cmd.Lease}
}

// expire ends leases when their TTL has ended on the leader's clock. The position of
// the entry in the log is the moment of expiry, the same for every replica (R-time). A
// lease that is not found was released earlier, or the entry is a repeat.
type expire struct{ *leasepb.Expire }

func (cmd expire) validate() string {
	return validateLeaseIDs(cmd.GetLeases(), func(id []byte) []byte { return id })
}

func (expire) isLeaderOnly() bool { return true }

func (cmd expire) apply(s *State) *leasepb.Result {
	for _, b := range cmd.GetLeases() {
		id := IDFromBytes(b)
		if !s.OwnsHash(id.HomeHash()) {
			continue // R1
		}
		if l := s.liveLease(id); l != nil && l.ttlStarted {
			s.endLease(s.mutableLease(l), endCause{eventType: leasepb.EventType_EVENT_EXPIRED, reason: reasonExpired, lockDelayMillis: l.lockDelayMillis})
		}
	}
	return &leasepb.Result{}
}

// endCause says how a holder or a lease ends. The lock stays taken for the lock-delay.
type endCause struct {
	eventType       leasepb.EventType
	reason          string
	lockDelayMillis int64
	report          endReport
	// endsHold is set for a release that names its lock-delay, which then replaces a minimum hold (R52).
	endsHold bool
}

func endEventType(isExpired, isForced bool) leasepb.EventType {
	switch {
	case isExpired:
		return leasepb.EventType_EVENT_EXPIRED
	case isForced:
		return leasepb.EventType_EVENT_FORCED
	}
	return leasepb.EventType_EVENT_RELEASED
}

// endLease ends a lease and releases its locks, as far as the budget of the entry allows.
// gone reports that no group has locks of the lease any more; the holders that were
// removed are then in applyScratch.releasedEntries.
func (s *State) endLease(l *lease, how endCause) (gone bool) {
	l.endRecord = &endedLease{
		id: l.id, eventType: how.eventType, lockDelayMillis: how.lockDelayMillis, reason: how.reason, report: how.report,
	}
	return s.releaseEndedLease(l)
}

// releaseEndedLease aborts the transactions of an ended lease and releases its locks
// here, as far as the budget of the entry allows. gone has the same meaning as for
// endLease.
func (s *State) releaseEndedLease(l *lease) (gone bool) {
	for len(l.pendingTransactions) > 0 && s.remainingReleases() > 0 {
		s.abortTransactionOfEndedLease(l, s.transaction(l.transactionID(l.pendingTransactions[0])))
	}
	// The list of a lease leaves the index in one step, which must not begin after the budget is used up.
	mustKeepList := l.remoteNamespaces.len() > 0 && s.remainingReleases() == 0 && !s.followsOldRule(oldUnchargedLists)
	e := *l.endRecord
	s.scratch.releasedEntries = s.scratch.releasedEntries[:0]
	if len(l.pendingTransactions) == 0 {
		s.endLockEntries(l, "", e.endCause())
	}
	if e.eventType != leasepb.EventType_EVENT_EXPIRED {
		e.releasedEntries = slices.Concat(e.releasedEntries, s.scratch.releasedEntries)
	}
	l.endRecord = &e
	if len(l.pendingTransactions) > 0 || l.uses.total() > 0 || mustKeepList {
		if e.unfinishedNumber == 0 {
			e.unfinishedNumber = s.nextNumber()
			s.derived.unfinishedWork.Set(e.unfinishedWork())
		}
		if l.ttlStarted {
			s.stopTimer(l.expiryTimer())
			l.ttlStarted, l.remainingMillis = false, 0
		}
		return false
	}
	s.removeLease(l)
	hadUnfinishedWork := e.unfinishedNumber != 0
	e.unfinishedNumber = 0
	switch {
	case l.remoteNamespaces.len() > 0:
		e.unacknowledged = l.remoteNamespaces
		s.endedLeases.Set(&e)
		s.outcome.EndedLeases = append(s.outcome.EndedLeases, e.id)
		return false
	case hadUnfinishedWork:
		s.reportFullyReleased(&e)
	}
	return true
}

// endLockEntries removes the lock entries and intents of a lease in a namespace, or in
// all if namespace is "", as far as the budget of the entry allows. The holders that were
// removed are then in applyScratch.releasedEntries.
func (s *State) endLockEntries(l *lease, namespace string, how endCause) {
	// Intents are removed first: an intent on a held lock must not outlive the holder.
	var intents []*intent
	room := s.remainingReleases()
	for in := range s.intentsOf(l.id, namespace) {
		if len(intents) == room {
			break
		}
		intents = append(intents, in)
	}
	room -= len(intents)
	s.scratch.releasedEntries = s.scratch.releasedEntries[:0]
	for entry := range s.lockEntriesOf(l.id, namespace) {
		if len(s.scratch.releasedEntries) == room {
			break
		}
		s.scratch.releasedEntries = append(s.scratch.releasedEntries, entry)
	}
	entries := s.scratch.releasedEntries
	held := entries[:0]
	for _, entry := range entries {
		if !entry.isWaiting() {
			held = append(held, entry)
		} else if r := s.queuedRequest(entry.arrivalNumber); r != nil { // nil if cancelled with another of its entries
			s.cancelRequestOfEndedLease(l, r, how)
		}
	}
	for _, in := range intents {
		s.resolveIntent(l, in, false, nil)
		if in.alreadyHeld {
			continue
		}
		// The home group may have committed the transaction, and the client may use the lock, although Finish has not
		// arrived here. The token therefore counts as granted (S6), and a lock-delay applies as for a holder (R14).
		if !s.followsOldRule(oldUncountedIntents) {
			s.mutableLock(in.lock).lastToken = in.token
		}
		if how.lockDelayMillis > 0 {
			s.nextNumber()
			s.startLockDelay(s.mutableLock(in.lock), &in.lockEntry, how.lockDelayMillis)
		}
	}
	s.noteForcedGrants(l, held, how)
	if how.eventType == leasepb.EventType_EVENT_EXPIRED {
		how.reason = "" // the type of the event says it
	}
	for _, entry := range held {
		s.removeHolder(l, entry, how)
	}
	s.scratch.releasedEntries = held
}

// removeUnusedOneShot ends a one-shot lease that neither holds a lock nor waits for one,
// in the entry that released the last one (R13).
func (s *State) removeUnusedOneShot(l *lease) {
	if l.endRecord == nil && l.isOneShot && l.uses.total() == 0 && l.remoteNamespaces.len() == 0 && len(l.pendingTransactions) == 0 {
		s.removeLease(l)
	}
}

func (s *State) removeLease(l *lease) {
	if l.ttlStarted {
		s.stopTimer(l.expiryTimer())
	}
	s.derived.recordBytes -= l.sizeBytes()
	s.leases.DeleteHint(l, &s.scratch.hints.lease)
	s.indexLease(l, unindexed)
	s.countListedNamespaces(l.remoteNamespaces.len())
	n := s.mutableNamespace(l.homeNamespace)
	n.leaseCount--
	s.removeUnusedNamespace(n)
}

// endedLease records the end of a lease until all groups have released its locks. Every
// namespace of another group in which the lease may have locks must acknowledge a Drop
// (R22). The record is never changed in place.
type endedLease struct {
	id               ID
	eventType        leasepb.EventType // released, expired or forced
	lockDelayMillis  int64
	reason           string
	report           endReport     // a result of endReport.ofLease
	unacknowledged   namespaceList // have not acknowledged Drop; only their names count
	releasedEntries  []*lockEntry
	keyHash          *KeyHash // idempotency key of the request that ended the lease
	unfinishedNumber uint64   // number of the lease's unfinishedWork, or 0
}

// hasEnded reports whether a lease has ended and still has a record.
func (s *State) hasEnded(id ID) bool {
	l := s.leaseRecord(id)
	return l != nil && l.endRecord != nil || s.endedLease(id) != nil
}

func (e *endedLease) endCause() endCause {
	return endCause{eventType: e.eventType, reason: e.reason, lockDelayMillis: e.lockDelayMillis, report: e.report}
}

// reportFullyReleased reports that an ended lease has no locks left in any group.
func (s *State) reportFullyReleased(e *endedLease) {
	if e.keyHash != nil {
		s.finishKey(keyRef{homeHash: e.id.HomeHash(), hash: *e.keyHash}, e.releasedEntries, false)
	}
	s.outcome.FullyReleasedLeases = append(s.outcome.FullyReleasedLeases, FullyReleasedLease{Lease: e.id, Result: resultReleased(e.releasedEntries)})
}

func lessEndedLease(a, b *endedLease) bool { return bytes.Compare(a.id[:], b.id[:]) < 0 }

func (s *State) endedLease(id ID) *endedLease {
	s.scratch.lookupKeys.endedLease.id = id
	e, _ := s.endedLeases.Get(&s.scratch.lookupKeys.endedLease)
	return e
}

// remoteLeasesDropped records the locks that Drops have released in other groups.
// The last acknowledgement deletes the record of the lease; a repeated one has no effect.
type remoteLeasesDropped struct{ *leasepb.RemoteLeasesDropped }

func (cmd remoteLeasesDropped) validate() string {
	for _, a := range cmd.GetAcks() {
		if !isValidLeaseID(a.GetLease()) {
			return "malformed lease id"
		}
		for _, g := range a.Released {
			if !isValidLeaseID(g.GetLease()) || !isValidLockName(g.GetNamespace(), g.GetLock()) ||
				g.Permits < 0 || g.Permits > MaxPermitLimit || g.Mode < modeExclusive || g.Mode > modePermit {
				return "malformed release"
			}
		}
	}
	return ""
}

func (cmd remoteLeasesDropped) apply(s *State) *leasepb.Result {
	for _, ack := range cmd.GetAcks() {
		e := s.endedLease(IDFromBytes(ack.Lease))
		if e == nil || !e.unacknowledged.contains(ack.Namespace) {
			continue
		}
		less := *e
		if !ack.More {
			less.unacknowledged = e.unacknowledged.without(ack.Namespace)
		}
		s.countListedNamespaces(1)
		// Appending needs no copy: earlier versions of the record only read their own, shorter part of the array.
		for _, g := range ack.Released {
			less.releasedEntries = append(less.releasedEntries, lockEntryOf(g))
		}
		if less.unacknowledged.len() > 0 {
			s.endedLeases.Set(&less)
			continue
		}
		s.endedLeases.Delete(e)
		s.reportFullyReleased(&less)
	}
	return &leasepb.Result{}
}

// lockEntryOf returns a holder that was removed in another group.
func lockEntryOf(g *leasepb.Grant) *lockEntry {
	return &lockEntry{
		lease: IDFromBytes(g.Lease), lock: lockName{namespace: g.Namespace, lock: g.Lock},
		mode: g.Mode, permits: int32(g.Permits), token: g.Token, owner: g.Owner, grantedAtMillis: g.AtUnixMs,
	}
}

// FullyReleasedLease reports that an ended lease has no locks left in any group.
type FullyReleasedLease struct {
	Lease  ID
	Result *leasepb.Result // of the request that revoked the lease
}

// DropCommands returns the commands that release the locks of an ended lease in other groups, except
// those that are acknowledged.
func (s *State) DropCommands(id ID) []*leasepb.DropRemoteLease {
	e := s.endedLease(id)
	if e == nil {
		return nil
	}
	return convertAll(e.unacknowledged.names(), func(namespace string) *leasepb.DropRemoteLease {
		return &leasepb.DropRemoteLease{
			Lease: e.id[:], Namespace: namespace, LockDelayMs: e.lockDelayMillis, Reason: e.reason,
			Expired: e.eventType == leasepb.EventType_EVENT_EXPIRED, Forced: e.eventType == leasepb.EventType_EVENT_FORCED,
			Ending: e.report.leaseMessage(),
		}
	})
}

// EndedLeases yields all leases that have unacknowledged Drops, in order of id.
func (s *State) EndedLeases(yield func(ID) bool) {
	s.endedLeases.Scan(func(e *endedLease) bool { return yield(e.id) })
}
