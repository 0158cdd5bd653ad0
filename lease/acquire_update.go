package lease

import (
	"cmp"
	"slices"

	"lockd/lease/leasepb"
)

// A holder wants to change what others read about it, such as the address of its server. If it had to release the lock
// and acquire it again, somebody else could get the lock in between.
//
// An acquire can give a new owner or new metadata to the locks that its lease already holds, or to
// the request in which the lease already waits (R28). A holder changes at the moment in which the
// acquire is granted, so that a refused acquire changes no holder. It keeps its token.
//
// A waiter changes immediately, and keeps the new values even if the later acquire times out. It keeps its position in
// the queue, unless it waits in several namespaces or outside its lease's group.

// holderUpdate is the owner and the metadata that an acquire names. An empty field keeps the stored value.
type holderUpdate struct {
	owner    string
	metadata []metadataPair
}

func (u holderUpdate) isEmpty() bool { return u.owner == "" && len(u.metadata) == 0 }

func (u holderUpdate) changes(owner string, metadata []metadataPair) bool {
	return u.owner != "" && u.owner != owner || len(u.metadata) > 0 && !slices.Equal(u.metadata, metadata)
}

// appliedTo returns the values that replace the stored ones.
func (u holderUpdate) appliedTo(owner string, metadata []metadataPair) (string, []metadataPair) {
	if len(u.metadata) > 0 {
		metadata = u.metadata
	}
	return cmp.Or(u.owner, owner), metadata
}

// needsRoom reports whether the new values are larger than the stored ones.
func (u holderUpdate) needsRoom(owner string, metadata []metadataPair) bool {
	newOwner, newMetadata := u.appliedTo(owner, metadata)
	return int64(len(newOwner))+metadataBytes(newMetadata) > int64(len(owner))+metadataBytes(metadata)
}

// namesOwner reports whether the client has named the owner of an acquire. Otherwise the owner is
// empty, or the home group has filled in the owner of the lease.
func namesOwner(cmd *leasepb.Acquire) bool {
	return cmd.Owner != "" && (!cmd.OwnerOfLease || cmd.NamesOwner)
}

func (s *State) updateOfAcquire(cmd *leasepb.Acquire) (u holderUpdate) {
	if s.followsOldRule(oldFixedValues) {
		return u
	}
	if namesOwner(cmd) {
		u.owner = cmd.Owner
	}
	u.metadata = newMetadataPairs(cmd.Metadata)
	return u
}

func (s *State) updateOfPending(p *pendingAcquire) (u holderUpdate) {
	if s.followsOldRule(oldFixedValues) {
		return u
	}
	if p.namesOwner {
		u.owner = p.owner
	}
	u.metadata = p.metadata
	return u
}

// updateHolder stores the new values of a holder, and returns its current entry.
func (s *State) updateHolder(entry *lockEntry, u holderUpdate) *lockEntry {
	if !u.changes(entry.owner, entry.metadata) {
		return entry
	}
	updated := entry.withUpdate(u)
	s.mutableLock(entry.lock).holders.replaceEntry(updated)
	s.noteUpdatedEntry(entry, updated)
	return updated
}

func (entry *lockEntry) withUpdate(u holderUpdate) *lockEntry {
	updated := *entry
	updated.owner, updated.metadata = u.appliedTo(entry.owner, entry.metadata)
	return &updated
}

func (s *State) noteUpdatedEntry(old, updated *lockEntry) {
	s.countTouchedRecords(1)
	s.derived.recordBytes += updated.sizeBytes() - old.sizeBytes()
	s.indexLockEntry(updated, indexed)
	s.recordEvent(leasepb.EventType_EVENT_UPDATED, updated, "")
}

// refuseLargerHolders returns a refusal if the group is full and the acquire would enlarge a holder,
// else nil.
func (s *State) refuseLargerHolders(a *acquireContext, u holderUpdate) *leasepb.Result {
	for _, requested := range s.scratch.requestedLocks {
		if requested.needsGrant {
			continue
		}
		if entry := s.mustLockEntry(a.id, requested.lock); u.needsRoom(entry.owner, entry.metadata) {
			return s.refuseIfFull(s.growthOf(a))
		}
	}
	return nil
}

// updateOfJoiner returns the update that an acquire brings to the request p, which it joins. An
// attempt or a key that is part of the request already brings none: another attempt may have stored
// newer values since. Neither does a Prepare, whose values are fixed for the round.
func (s *State) updateOfJoiner(a *acquireContext, p *pendingAcquire) holderUpdate {
	if a.isRepeat || a.transactionID != (TransactionID{}) || p.attempts.indexOfAttempt(attemptIDOf(a.cmd.Attempt)) >= 0 {
		return holderUpdate{}
	}
	return s.updateOfAcquire(a.cmd)
}

// applyUpdate changes a copy of a pending acquire.
func (p *pendingAcquire) applyUpdate(u holderUpdate) {
	p.owner, p.metadata = u.appliedTo(p.owner, p.metadata)
	p.namesOwner = p.namesOwner || u.owner != ""
}

// updateQueueEntries shows the new values of a request in the queues, where it keeps its place.
func (s *State) updateQueueEntries(r *queuedRequest) {
	for i := range r.requestedLocks {
		if requested := &r.requestedLocks[i]; requested.needsGrant {
			old := s.mustLockEntry(r.lease, requested.lock)
			updated := old.withUpdate(holderUpdate{owner: r.owner}) // only the request has the metadata
			s.mutableLock(requested.lock).queue.listFor(updated).replaceEntry(updated)
			s.noteUpdatedEntry(old, updated)
		}
	}
}
