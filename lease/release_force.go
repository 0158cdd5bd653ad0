package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// An operator takes a lock away from its holders, for example because one of them hangs. Their leases may still be
// renewed, so a holder could continue to work beside the next one. Each loss is therefore noted in the lease's record,
// from which keepalives report it (R24). If that record is in another group, the entry releases nothing yet: it returns
// the losses, and the command is sent again when they are noted.
//
// A holder learns of its loss only at its next renewal, if at all. So the lock stays closed until the holder must have
// stopped, unless the operator has chosen a lock-delay (R14).

// forceRelease releases a lock for all its holders, or only for that with the given
// token. The leases live on, except one-shot leases without other locks. If a holder is a
// remote lease, its home group must first note the loss (R24).
type forceRelease struct{ *leasepb.ForceRelease }

func (cmd forceRelease) validate() string {
	if !isValidLockRef(cmd.GetLock()) || !isValidDelay(cmd.GetLockDelayMs()) {
		return "malformed lock or lock-delay"
	}
	return ""
}

func (cmd forceRelease) ownership(s *State) ownership {
	return s.ownershipOfNamespace(cmd.Lock.Namespace)
}

func (cmd forceRelease) newKeyRecord() keyRecord {
	return keyRecord{replayRule: replayAlways, homeHash: HashNamespace(cmd.Lock.Namespace)}
}

func (cmd forceRelease) apply(s *State) *leasepb.Result {
	if s.WaitsForHolders(cmd.ForceRelease) && !isValidDelay(cmd.NotedDelayMs) {
		return refuseWith(leasepb.Code_INVALID, "malformed lock-delay of remote holders")
	}
	result := cmd.releaseHolders(s)
	if !s.followsOldRule(oldNoBarrier) {
		s.updateBarrier(cmd.ForceRelease, result)
	}
	return result
}

// dependsOnIntent reports whether the outcome of an intent's transaction can change what the release finds (R4).
func (cmd forceRelease) dependsOnIntent(s *State, in *intent) bool {
	return in != nil && (cmd.Token == 0 || cmd.Token == in.token || s.followsOldRule(oldNoBarrier))
}

// releaseHolders removes the holder with the command's token, or as many holders as the entry's budget allows. A
// transaction whose intent could change the outcome is aborted first, or the result is RESERVED if its home is in
// another group. With More in the result, the command must be sent again: holders are left, or losses must be noted
// first.
func (cmd forceRelease) releaseHolders(s *State) *leasepb.Result {
	var holders entryList
	if lock := s.lockRecord(lockNameOf(cmd.Lock)); lock != nil {
		if cmd.dependsOnIntent(s, lock.intent) {
			t := s.transaction(lock.intent.transactionID)
			if t == nil {
				return refuseReserved(lock.intent)
			}
			l := s.mustMutableLease(t.lease)
			s.withdrawTransaction(l, t)
			s.removeUnusedOneShot(l)
			lock = s.lockRecord(lockNameOf(cmd.Lock))
		}
		holders = lock.holders
	}
	more := false
	if cmd.Token != 0 {
		entry := holders.entryWithNumber(cmd.Token)
		if entry == nil {
			return refuseWith(leasepb.Code_NOT_HOLDER, "nobody holds the lock under this token")
		}
		s.scratch.releasedEntries = append(s.scratch.releasedEntries, entry)
	} else {
		room := s.remainingReleases()
		for entry := range holders.allEntries {
			if cmd.LastToken != 0 && entry.token > cmd.LastToken {
				break // granted after the first entry of this release
			}
			if more = len(s.scratch.releasedEntries) >= room; more {
				break
			}
			s.scratch.releasedEntries = append(s.scratch.releasedEntries, entry)
		}
	}
	if unnoted := s.unnotedLosses(cmd.ForceRelease); len(unnoted) > 0 {
		// This entry releases no lock, so it sets no LastToken: the release takes effect later, and
		// also for the holders that come until then (S6).
		entries := s.scratch.releasedEntries
		s.scratch.releasedEntries = entries[:0]
		return &leasepb.Result{More: true, LastToken: cmd.LastToken, UnnotedLosses: unnoted, NotedToken: entries[len(entries)-1].token}
	}
	last := cmd.LastToken
	if more && last == 0 {
		last = holders.lastEntry().token
	}
	for _, entry := range s.scratch.releasedEntries {
		l := s.mustMutableLease(entry.lease)
		how := endCause{eventType: leasepb.EventType_EVENT_FORCED, reason: cmd.Reason, lockDelayMillis: cmd.delayAfter(s, l)}
		how.report.forcedBy = s.commandReport().forcedBy
		if !l.isRemote {
			s.noteLostLock(l, lostLock{lock: entry.lock, token: entry.token, reason: cmd.Reason})
		}
		s.removeHolder(l, entry, how)
		s.removeUnusedOneShot(l)
	}
	result := resultReleased(s.scratch.releasedEntries)
	if more {
		result.More, result.LastToken = true, last
	} else if cmd.Token == 0 && cmd.LockDelayMs != nil && *cmd.LockDelayMs == 0 {
		s.endLockDelays(lockNameOf(cmd.Lock))
	}
	return result
}

// WaitsForHolders reports whether a forced release keeps the lock closed until its holders must have stopped.
func (s *State) WaitsForHolders(cmd *leasepb.ForceRelease) bool {
	return cmd.LockDelayMs == nil && !s.followsOldRule(oldOpenAfterForce)
}

// delayAfter returns for how long the share of a holder stays taken. Only the home group of a remote lease knows its
// TTL, so the command brings that group's result.
func (cmd forceRelease) delayAfter(s *State, holder *lease) int64 {
	switch waits := s.WaitsForHolders(cmd.ForceRelease); {
	case waits && holder.isRemote:
		return cmd.NotedDelayMs
	case waits:
		return s.defaultForcedDelay(holder.id)
	case holder.isRemote:
		return cmd.GetLockDelayMs()
	default:
		return s.forcedDelay(holder, cmd.GetLockDelayMs())
	}
}

// defaultForcedDelay returns the lock-delay of a forced release that names none, for a lease with its home here. The
// release can overtake the end of the lease, whose holder may still work. It then brings the lock-delay of that end.
func (s *State) defaultForcedDelay(id ID) int64 {
	end := s.endedLease(id)
	if l := s.leaseRecord(id); l != nil {
		if l.endRecord == nil {
			return l.timeToStopMillis()
		}
		end = l.endRecord
	}
	if end == nil {
		return 0
	}
	return end.lockDelayMillis
}

// unnotedLosses returns the locks that a forced release is about to take, if the home groups of some
// of the leases do not know it yet. Leases with their home here are named too: a move can take their
// home away before the locks are released.
func (s *State) unnotedLosses(cmd *leasepb.ForceRelease) (losses []*leasepb.LostLock) {
	if s.followsOldRule(oldUnreportedLosses) {
		return nil
	}
	isUnnoted := func(entry *lockEntry) bool { return entry.token > cmd.NotedToken }
	if !slices.ContainsFunc(s.scratch.releasedEntries, func(entry *lockEntry) bool {
		return isUnnoted(entry) && s.leaseRecord(entry.lease).isRemote
	}) {
		return nil
	}
	for _, entry := range s.scratch.releasedEntries {
		if isUnnoted(entry) {
			losses = append(losses, (&lostLock{
				lock: entry.lock, token: entry.token, reason: cmd.Reason,
			}).message(entry.lease))
		}
	}
	return losses
}
