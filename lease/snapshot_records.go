package lease

import (
	"slices"

	"github.com/tidwall/btree"

	"lockd/lease/leasepb"
)

// A snapshot may have been written by an earlier release, and its fields have no names or tags: only their order says
// what they are. This file lists the fields of the records in that order, in code methods that both write and read
// (snapshot.go). A new field must depend on the format or on a flag, or older snapshots would be misread.

// Kinds of records. Some belong to the record before them: a holder and an intent to their lock, a key entry to its key, a released entry to
// its ended lease, a chunk to its staged range, and a lost lock and a partly released lease to
// their lease. The records of an exported range follow its frozen or complete staged range, up to
// recordExportedRangeEnd.
const (
	recordHead byte = iota + 1
	recordLease
	recordLock
	recordHold
	recordRequest
	recordKey
	recordKeyEntry
	recordIntent
	recordTransaction
	recordEndedLease
	recordReleased
	recordEndedMove
	recordFrozenRange
	recordStagedRange
	recordChunk
	recordExportedRangeEnd
	recordIndexes             // since format 2
	recordPartlyReleasedLease // since format 2
	recordLostLock            // since format 3
	recordTickets             // since format 6
	recordLane                // since format 6
	recordRetentionClock      // since format 7
	recordCopiedStream        // since format 7
	recordInheritedRoom       // since format 7
	recordHistory             // since format 9
	recordEvictedJobs         // since format 10
	recordLongAtHome          // since format 11
)

// codeRecords writes or reads all records of a snapshot.
func (s *replicatedState) codeRecords(c *snapshotCodec) {
	s.codeLiveRecords(c)
	c.codePointers(recordFrozenRange, &s.frozenRanges, (*ExportedRange).codeFrozen)
	c.codePointers(recordStagedRange, &s.stagedRanges, (*stagedRange).code)
}

// codeLiveRecords writes or reads the records of the live state or of an exported range.
func (s *replicatedState) codeLiveRecords(c *snapshotCodec) {
	if c.hasRecord(recordHead, true) {
		c.codeNumber(&s.counter)
		c.codeNumber(&s.lastArrivalNumber)
		c.codeFlags(&s.isInitialized)
		c.codeList((*[]HashRange)(&s.activeRanges), (*HashRange).code)
		c.endRecord()
	}
	if c.hasRecord(recordIndexes, s.lockIndexes.least != 0 || s.lockIndexes.removed != nil) {
		codeSlots(c, &s.lockIndexes.least, &s.lockIndexes.removed, removedIndexSlots)
	}
	if c.hasRecord(recordTickets, s.tickets.least != 0 || s.tickets.bySlot != nil) {
		codeSlots(c, &s.tickets.least, &s.tickets.bySlot, ticketSlots)
	}
	if c.hasRecord(recordRetentionClock, s.clock != recordClock{} || len(s.abandonedRanges) > 0) {
		s.clock.code(c)
		c.codeList((*[]HashRange)(&s.abandonedRanges), (*HashRange).code)
		c.endRecord()
	}
	if c.hasRecord(recordInheritedRoom, s.inheritedRoom != keyRoom{}) {
		c.codeNumber(&s.inheritedRoom.count)
		c.codeNumber(&s.inheritedRoom.bytes)
		c.endRecord()
	}
	c.codeSlice(recordEndedMove, (*[]endedMove)(&s.endedMoves), (*endedMove).code)
	c.codeTree(recordLease, s.leases, (*lease).code)
	c.codeTree(recordLock, s.locks, (*lockRecord).code)
	c.codeTree(recordRequest, s.queuedRequests, (*queuedRequest).code)
	c.codeTree(recordTransaction, s.transactions, (*transaction).code)
	c.codeTree(recordEndedLease, s.endedLeases, (*endedLease).code)
	s.keyRecords.code(c)
	c.codeTree(recordLane, s.lanes, (*laneRecord).code)
	s.codeHistories(c)
}

// codeTree writes the records of a tree, or reads them into it.
func (c *snapshotCodec) codeTree[T any](kind byte, tree *btree.BTreeG[*T], code func(*T, *snapshotCodec)) {
	if !c.isReading {
		for record := range tree.Scan {
			if !c.hasRecord(kind, true) {
				break // the writer has failed
			}
			code(record, c)
		}
		return
	}
	for c.hasRecord(kind, false) {
		record := new(T)
		code(record, c)
		if _, twice := tree.Load(record); twice {
			c.failCorrupt("a record of kind %d comes twice", kind)
		}
	}
}

// codeSlice is codeTree for a slice.
func (c *snapshotCodec) codeSlice[T any](kind byte, list *[]T, code func(*T, *snapshotCodec)) {
	for i := 0; c.hasRecord(kind, i < len(*list)); i++ {
		if c.isReading {
			*list = append(*list, *new(T))
		}
		code(&(*list)[i], c)
	}
}

// codePointers is codeSlice for a slice of pointers.
func (c *snapshotCodec) codePointers[T any](kind byte, list *[]*T, code func(*T, *snapshotCodec)) {
	c.codeSlice(kind, list, func(record **T, c *snapshotCodec) { code(c.allocated(record), c) })
}

// codeSlots writes or reads a table of numbers of the counter: one for all slots, and those that are not 0.
func codeSlots(c *snapshotCodec, least *uint64, table *[]uint64, slotCount uint64) {
	c.codeNumber(least)
	for i, number := range *table { // none before they are read
		if slot := uint64(i); number > 0 {
			c.codeNumber(&slot)
			c.codeNumber(&number)
		}
	}
	for c.isReading && len(c.fields) > 0 {
		var slot, number uint64
		c.codeNumber(&slot)
		c.codeNumber(&number)
		if slot >= slotCount || number == 0 {
			c.failCorrupt("the number %d in slot %d", number, slot)
			return
		}
		if *table == nil {
			*table = make([]uint64, slotCount)
		}
		(*table)[slot] = number
	}
	c.endRecord()
}

func (r *HashRange) code(c *snapshotCodec) {
	c.codeNumber(&r.First)
	c.codeNumber(&r.Last)
}

func (m *endedMove) code(c *snapshotCodec) {
	m.HashRange.code(c)
	c.codeNumber(&m.number)
	c.codeNumber(&m.finalStep)
	c.endRecord()
}

func (l *lease) code(c *snapshotCodec) {
	c.codeBytes(l.id[:])
	c.codeSharedText(&l.homeNamespace)
	c.codeSharedText(&l.owner)
	c.codeNumber(&l.ttlMillis)
	c.codeNumber(&l.lockDelayMillis)
	c.codeFlags(&l.isOneShot, &l.ttlStarted, &l.isRemote, &l.staysIdle, &l.isFenced, &l.isRegistered,
		&l.keysAreWithLocks, &l.isMadeWithJWT) // The last one is set from format 7 on.
	c.codeList(&l.metadata, (*metadataPair).code)
	l.remoteNamespaces.code(c, (*remoteNamespace).code)
	if !c.followsOldRule(oldLeaseFields) {
		c.codeNumber(&l.promisedMillis)
		c.codeSharedText(&l.madeBy)
		c.codeNumber(&l.remainingMillis)
	}
	if !c.followsOldRule(oldNoRaisedTTLs) {
		c.codeNumber(&l.raisedFromMillis)
	}
	if !c.followsOldRule(oldNoHolds) {
		c.codeNumber(&l.holdMillis)
	}
	c.endRecord()
	if c.hasRecord(recordLongAtHome, l.isLongAtHome) {
		if c.isReading {
			l.isLongAtHome = true
		}
		c.endRecord()
	}
	c.codeSlice(recordLostLock, &l.lostLocks, (*lostLock).code)
	if c.hasRecord(recordPartlyReleasedLease, l.endRecord != nil) {
		c.allocated(&l.endRecord).code(c)
	}
}

func (lost *lostLock) code(c *snapshotCodec) {
	lost.lock.code(c)
	c.codeNumber(&lost.token)
	c.codeText(&lost.reason)
	c.endRecord()
}

func (p *metadataPair) code(c *snapshotCodec) {
	c.codeText(&p.key)
	c.codeText(&p.value)
}

func (ns *remoteNamespace) code(c *snapshotCodec) {
	c.codeSharedText(&ns.namespace)
	c.codeNumber(&ns.decisionNumber)
	if !c.followsOldRule(oldNoIdleLeases) {
		c.codeFlags(&ns.isClosed)
	}
}

func (n *lockName) code(c *snapshotCodec) {
	c.codeSharedText(&n.namespace)
	c.codeText(&n.lock)
}

// code writes or reads a lock, whose flags say which optional fields follow, and then the records of its holders and
// its intent. The entries of its queue are not stored: they are rebuilt from the queued requests.
func (l *lockRecord) code(c *snapshotCodec) {
	l.name.code(c)
	c.codeNumber(&l.lastToken)
	passed := uint64(0)
	if l.queue != nil {
		passed = l.queue.passedArrival
	}
	hasLockDelay, isUnfinished, hasPassed := len(l.lockDelays) > 0, l.unfinishedNumber != 0, passed != 0
	hasBarrier, hasPool, hasNewest := l.barrier != nil, l.pool() != "", l.newest != nil
	hasRank, isNewestRanked := l.rank() != nil, hasNewest && l.newest.rank != 0
	// The first flag is set from format 1 on, the next two from format 2, three from format 6, and two from format 7.
	c.codeFlags(&hasLockDelay, &isUnfinished, &hasPassed, &hasBarrier, &hasPool, &hasNewest, &hasRank, &isNewestRanked)
	if hasNewest {
		c.allocated(&l.newest).code(c)
		if isNewestRanked {
			c.codeNumber(&l.newest.rank)
		}
		if hasRank {
			c.allocated(&l.newest.lockRank).code(c, l.name)
		}
	}
	if hasPool {
		l.codePool(c)
	}
	if hasBarrier {
		l.codeBarrier(c)
	}
	if hasLockDelay {
		l.codeLockDelays(c)
	}
	if !c.followsOldRule(oldSharedIndex) {
		c.codeNumber(&l.index)
	}
	if !c.followsOldRule(oldLimitInEntries) {
		c.codeNumber(&l.permitLimit)
	}
	if isUnfinished {
		c.codeNumber(&l.unfinishedNumber)
	}
	if hasPassed {
		if c.codeNumber(&passed); c.isReading {
			l.queue = &waitQueue{passedArrival: passed}
		}
	}
	c.endRecord()
	if c.isReading {
		for c.hasRecord(recordHold, false) {
			entry := new(lockEntry)
			entry.codeHolder(c)
			l.holders.appendEntry(entry)
		}
	} else {
		for entry := range l.holders.allEntries {
			c.hasRecord(recordHold, true)
			entry.codeHolder(c)
		}
	}
	if c.hasRecord(recordIntent, l.intent != nil) {
		c.allocated(&l.intent).code(c)
	}
}

func (l *lockRecord) codeLockDelays(c *snapshotCodec) {
	if c.followsOldRule(oldSingleLockDelay) {
		l.codeSingleLockDelay(c)
		return
	}
	c.codeList(&l.lockDelays, func(item **lockDelay, c *snapshotCodec) {
		if c.isReading {
			*item = &lockDelay{name: l.name}
		}
		d := *item
		c.codeNumber(&d.index)
		c.codeNumber(&d.delayMillis)
		d.codeModeAndSlots(c)
		c.codeNumber(&d.permits)
		c.codeNumber(&d.remainingMillis)
		if !c.followsOldRule(oldNoHolds) {
			c.codeFlags(&d.hasHolder)
		}
	})
}

// codeFields writes or reads a lock entry, except the name of its lock.
func (entry *lockEntry) codeFields(c *snapshotCodec) {
	c.codeBytes(entry.lease[:])
	entry.codeModeAndSlots(c)
	c.codeNumber(&entry.permits)
	c.codeNumber(&entry.permitLimit)
	c.codeNumber(&entry.token)
	c.codeSharedText(&entry.owner)
	codeSigned(c, &entry.grantedAtMillis)
	c.codeList(&entry.metadata, (*metadataPair).code)
}

func (entry *lockEntry) codeHolder(c *snapshotCodec) {
	entry.codeFields(c)
	entry.recipients.code(c)
	c.endRecord()
}

// codeEnded writes or reads an entry of a lock that may have no record any more.
func (entry *lockEntry) codeEnded(c *snapshotCodec) {
	entry.lock.code(c)
	entry.codeFields(c)
	c.endRecord()
}

func (t *TransactionID) code(c *snapshotCodec) {
	c.codeNumber(&t.HomeHash)
	c.codeNumber(&t.Number)
}

func (in *intent) code(c *snapshotCodec) {
	in.lockEntry.codeFields(c)
	in.transactionID.code(c)
	c.codeFlags(&in.alreadyHeld, &in.wasQueued, &in.updatesHolder)
	c.endRecord()
}

// code writes or reads the recipients of a grant, up to the end of the record. Format 1 has none.
func (as *trackedAttempts) code(c *snapshotCodec) {
	for i := 0; i < len(*as) || c.isReading && len(c.fields) > 0; i++ {
		if c.isReading {
			*as = append(*as, trackedAttempt{})
		}
		(*as)[i].codeID(c)
	}
}

func (attempt *trackedAttempt) codeID(c *snapshotCodec) {
	c.codeNumber(&attempt.attemptID.Boot)
	c.codeNumber(&attempt.attemptID.Number)
	c.codeNumber(&attempt.sendCount)
}

func (attempt *trackedAttempt) code(c *snapshotCodec) {
	attempt.codeID(c)
	c.codeNumber(&attempt.waitMillis)
	hasKey := attempt.keyHash != nil
	c.codeFlags(&hasKey, &attempt.forLockGroup) // The last is set from format 6 on.
	if attempt.forLockGroup {
		c.codeNumber(&attempt.namespaceHash)
	}
	if hasKey {
		c.codeBytes(c.allocated(&attempt.keyHash)[:])
	}
}

func (requested *requestedLock) code(c *snapshotCodec) {
	requested.lock.code(c)
	requested.codeModeAndSlots(c)
	c.codeNumber(&requested.permits)
	c.codeNumber(&requested.permitLimit)
	hasRank := requested.rank != 0
	// Set from formats 1, 3, 3, 6, 7 and 7 on.
	c.codeFlags(&requested.needsGrant, &requested.resizes, &requested.anyLimit, &requested.supersedes,
		&requested.isAlternative, &hasRank)
	if hasRank {
		c.codeNumber(&requested.rank)
	}
}

func (r *queuedRequest) code(c *snapshotCodec) {
	c.codeNumber(&r.arrivalNumber)
	r.transactionID.code(c)
	r.pendingAcquire.code(c)
	if !c.followsOldRule(oldNoQueueTime) {
		codeSigned(c, &r.queuedAtMillis)
	}
	c.endRecord()
}

func (p *pendingAcquire) code(c *snapshotCodec) {
	c.codeBytes(p.lease[:])
	c.codeList((*[]trackedAttempt)(&p.attempts), (*trackedAttempt).code)
	c.codeSharedText(&p.owner)
	c.codeList(&p.metadata, (*metadataPair).code)
	c.codeList(&p.requestedLocks, (*requestedLock).code)
	if !c.followsOldRule(oldFixedValues) {
		c.codeFlags(&p.namesOwner)
	}
}

func (t *transaction) code(c *snapshotCodec) {
	c.codeNumber(&t.number)
	t.pendingAcquire.code(c)
	c.codeList(&t.tokens, func(token *uint64, c *snapshotCodec) { c.codeNumber(token) })
	c.codeNumber(&t.decisionNumber)
	codeTexts(c, &t.unacknowledged)
	if !c.followsOldRule(oldNoRounds) {
		t.round.code(c)
	}
	t.recipients.code(c)
	c.endRecord()
}

func codeTexts(c *snapshotCodec, list *[]string) {
	c.codeList(list, func(t *string, c *snapshotCodec) { c.codeSharedText(t) })
}

// code is for a lease that has ended everywhere in this group, or only partly.
func (e *endedLease) code(c *snapshotCodec) {
	c.codeBytes(e.id[:])
	isExpired, hasKey, isForced := e.eventType == leasepb.EventType_EVENT_EXPIRED, e.keyHash != nil, e.eventType == leasepb.EventType_EVENT_FORCED
	c.codeFlags(&isExpired, &hasKey, &isForced) // The last is set from format 3 on.
	if c.isReading {
		e.eventType = endEventType(isExpired, isForced)
	}
	c.codeNumber(&e.lockDelayMillis)
	c.codeText(&e.reason)
	if !c.followsOldRule(oldNoHistory) {
		c.codeFlags(&e.report.isTakenBack)
		c.codeText(&e.report.forcedBy)
	}
	e.unacknowledged.code(c, func(ns *remoteNamespace, c *snapshotCodec) { c.codeSharedText(&ns.namespace) })
	if hasKey {
		c.codeBytes(c.allocated(&e.keyHash)[:])
	}
	if c.kind == recordPartlyReleasedLease {
		c.codeNumber(&e.unfinishedNumber)
	}
	c.endRecord()
	c.codePointers(recordReleased, &e.releasedEntries, (*lockEntry).codeEnded)
}

func (k *keyRecord) code(c *snapshotCodec) {
	c.codeBytes(k.hash[:])
	c.codeBytes(k.bodyHash[:])
	c.codeNumber(&k.homeHash)
	c.codeNumber(&k.replayRule)
	c.codeBytes(k.lease[:])
	isNumbered, hasLastToken, isStep := k.isNumbered(), k.lastToken != 0, k.releaseNumber != 0
	f := k.state.flags()
	c.codeFlags(&f.pending, &k.cancelled, &f.unfinished, &isNumbered, &f.undone, &k.isRepeated, &hasLastToken, &isStep)
	if !c.followsOldRule(oldKeyFields) {
		hasCheckpoint, supersedes := k.remainingMillis > 0, k.startNumber != 0
		hasRetention := k.retention != retention{} // from format 7 on, like wasForced
		c.codeFlags(&k.wasReplayed, &hasCheckpoint, &k.isInSpare, &k.omitsNotHeld, &supersedes, &hasRetention, &k.wasForced)
		if hasRetention {
			k.retention.code(c)
		}
		if supersedes {
			k.codeSuperseding(c)
		}
		if hasCheckpoint {
			c.codeNumber(&k.remainingMillis)
		}
	}
	if isStep {
		c.codeNumber(&k.releaseNumber)
	}
	if hasLastToken {
		c.codeNumber(&k.lastToken)
	}
	if isNumbered {
		c.codeNumber(&k.sendCount)
	}
	if isNumbered || f.undone || k.startNumber != 0 {
		c.codeNumber(&k.waitMillis)
	}
	c.codeNumber(&k.index)
	c.codeList(&k.notHeldLocks, (*lockName).code)
	codeTexts(c, &k.remoteNamespaces)
	if !c.followsOldRule(oldKeyRecords) {
		c.codeNumber(&k.attemptID.Boot)
		c.codeNumber(&k.attemptID.Number)
	}
	c.endRecord()
	c.codePointers(recordKeyEntry, &k.lockEntries, (*lockEntry).codeEnded)
	if c.isReading {
		k.state = k.stateWith(f)
		if k.state.flags() != f {
			c.failCorrupt("idempotency key %v has contradictory flags", k.hash)
		}
	}
}

// keyFlags is what a snapshot stores of a keyState. The rest follows from the other fields of the record.
type keyFlags struct{ pending, unfinished, undone bool }

func (state keyState) flags() keyFlags {
	return keyFlags{
		pending:    state.isPending(),
		unfinished: state == keyUnfinished,
		undone:     state == keyWithdrawn || state == keyVoid,
	}
}

func (k *keyRecord) stateWith(f keyFlags) keyState {
	switch {
	case f.pending && k.replayRule == replayAlways:
		return keyReleasing
	case f.pending:
		return keyWaiting
	case f.unfinished:
		return keyUnfinished
	case f.undone && k.isNumbered():
		return keyVoid
	case f.undone:
		return keyWithdrawn
	case k.isSuperseding() && len(k.lockEntries) == 0:
		return keyLapsed
	}
	return keyDone
}

func (exported *ExportedRange) codeFrozen(c *snapshotCodec) {
	if c.isReading {
		exported.state = New()
	}
	c.codeNumber(&exported.moveNumber)
	c.codeNumber(&exported.state.format)
	if exported.state.format > c.format {
		c.failCorrupt("an exported range of format %d in a snapshot of format %d", exported.state.format, c.format)
	}
	c.endRecord()
	exported.codeRecords(c)
}

// codeRecords writes or reads the records in an exported range.
func (exported *ExportedRange) codeRecords(c *snapshotCodec) {
	exported.state.codeLiveRecords(c)
	if !c.hasRecord(recordExportedRangeEnd, true) {
		c.failCorrupt("an exported range without an end")
		return
	}
	c.endRecord()
	if c.isReading {
		c.deriveState(exported.state)
	}
}

func codeChunks(c *snapshotCodec, chunks *[][]byte) {
	c.codeSlice(recordChunk, chunks, func(chunk *[]byte, c *snapshotCodec) {
		if c.isReading {
			*chunk, c.fields = slices.Clone(c.fields), nil
		} else {
			c.codeBytes(*chunk)
		}
		c.endRecord()
	})
}

func (staged *stagedRange) code(c *snapshotCodec) {
	c.codeNumber(&staged.number)
	c.codeNumber(&staged.chunkCount)
	c.codeNumber(&staged.checksum)
	hasRecords := staged.exportedRange != nil
	c.codeFlags(&staged.isComplete, &hasRecords)
	c.codeList((*[]HashRange)(&staged.ranges), (*HashRange).code)
	c.endRecord()
	codeChunks(c, &staged.chunks)
	if c.hasRecord(recordCopiedStream, staged.stream.id != 0) {
		staged.stream.code(c)
	}
	if hasRecords {
		if c.isReading {
			staged.exportedRange = &ExportedRange{moveNumber: staged.number, state: New()}
			// The range's own format is not stored. Its import has raised the group to that format at least.
			staged.exportedRange.state.format = c.format
		}
		staged.exportedRange.codeRecords(c)
	}
}
