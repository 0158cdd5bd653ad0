package lease

import (
	"math"
	"slices"

	"lockd/lease/leasepb"
)

// An operator takes a lock away by force, but the holder's lease lives on. Its keepalives would succeed, and it would
// keep working beside the next holder. So the lease records the lost lock, and the responses to its keepalives name it
// (R24). The end of the file handles another loss, that of a whole group's log: the leases that had their home or locks
// there are ended.

// maxLostLocks bounds the lost locks that the record of a lease keeps. The oldest ones
// beyond it are forgotten.
const maxLostLocks = maxLockEntriesPerLease

// lostLock is a lock that was taken from a living lease by force. The answers to its
// keepalives name the lock until the lease gets it again (R24).
type lostLock struct {
	lock   lockName
	token  uint64 // under which the lease held the lock
	reason string
}

// noteLostLock records that a lock is taken from a lease. A repeat has no effect.
func (s *State) noteLostLock(l *lease, lost lostLock) {
	if slices.Contains(l.lostLocks, lost) || s.followsOldRule(oldUnreportedLosses) {
		return
	}
	// A late note must not hide a later loss from ForgetLostLocks.
	isLate := l.lostToken(lost.lock) > lost.token
	if isLate && !s.followsOldRule(oldLateLossWins) {
		return
	}
	s.forgetLostLock(l, lost.lock, math.MaxUint64)
	kept := l.lostLocks[max(0, len(l.lostLocks)+1-maxLostLocks):]
	s.derived.lostLockCount += len(kept) + 1 - len(l.lostLocks)
	l.lostLocks = append(slices.Clone(kept), lost)
}

// forgetLostLock removes a lock from the lost ones, because the lease has it again under a
// token. With the token that is being taken away, the lease does not have it again: its acquire
// was repeated before the release.
func (s *State) forgetLostLock(l *lease, lock lockName, token uint64) {
	if i := slices.IndexFunc(l.lostLocks, func(o lostLock) bool { return o.lock == lock && o.token < token }); i >= 0 {
		l.lostLocks = slices.Delete(slices.Clone(l.lostLocks), i, i+1)
		s.derived.lostLockCount--
	}
}

// forgetRegainedLocks removes the lost locks that a mutable lease holds again in this group. A move can bring such a
// holder here before its grant is confirmed, and a retry of the acquire then skips the confirmation (R29).
func (s *State) forgetRegainedLocks(l *lease) {
	if s.followsOldRule(oldRegainedStaysLost) {
		return
	}
	for _, lost := range l.lostLocks {
		if entry := s.lockEntry(l.id, lost.lock); entry != nil && !entry.isWaiting() {
			if s.endsLoss(l, lost.lock, entry.token) {
				s.clearRecipients(entry)
			}
			s.forgetLostLock(l, lost.lock, entry.token)
		}
	}
}

// lostToken returns the token under which the lease has lost a lock, or 0.
func (l *lease) lostToken(lock lockName) uint64 {
	if i := slices.IndexFunc(l.lostLocks, func(o lostLock) bool { return o.lock == lock }); i >= 0 {
		return l.lostLocks[i].token
	}
	return 0
}

// forgetLostLocks removes locks from the lost ones, because another group has granted them again. A loss of these
// grants may have been noted since the command was proposed, and stays.
type forgetLostLocks struct{ *leasepb.ForgetLostLocks }

func (cmd forgetLostLocks) validate() string {
	if !isValidLeaseID(cmd.GetLease()) {
		return "malformed lease id"
	}
	return ""
}

func (cmd forgetLostLocks) ownership(s *State) ownership { return s.ownershipOfLease(cmd.Lease) }

func (cmd forgetLostLocks) apply(s *State) *leasepb.Result {
	if l := s.liveLease(IDFromBytes(cmd.Lease)); l != nil {
		l = s.mutableLease(l)
		for _, g := range cmd.Grants {
			s.forgetLostLock(l, lockName{namespace: g.GetNamespace(), lock: g.GetLock()}, g.GetToken())
		}
	}
	return &leasepb.Result{}
}

// noteLostLocks records locks that another group is about to take from leases with
// their home here. A holder that stops a moment too early does no harm. The result has the
// lock-delay that covers what these leases were promised, which only their home group knows.
type noteLostLocks struct{ *leasepb.NoteLostLocks }

func (cmd noteLostLocks) validate() string {
	for _, n := range cmd.GetLocks() {
		if !isValidLeaseID(n.GetLease()) || !isValidLockRef(n.GetLock()) {
			return "malformed lost lock"
		}
	}
	return ""
}

func (cmd noteLostLocks) ownership(s *State) ownership {
	return s.ownershipOfLeases(cmd.GetLocks(), (*leasepb.LostLock).GetLease)
}

func (cmd noteLostLocks) apply(s *State) *leasepb.Result {
	result := &leasepb.Result{}
	for _, n := range cmd.GetLocks() {
		id := IDFromBytes(n.Lease)
		if cmd.UntilStopped && !s.followsOldRule(oldOpenAfterForce) {
			result.LockDelayMs = max(result.LockDelayMs, s.defaultForcedDelay(id))
		}
		if l := s.liveLease(id); l != nil && !l.isRemote {
			s.noteLostLock(s.mutableLease(l), lostLock{lock: lockNameOf(n.Lock), token: n.Token, reason: n.Reason})
			result.LockDelayMs = max(result.LockDelayMs, s.forcedDelay(l, cmd.LockDelayMs))
		}
	}
	return result
}

// HasLostLocks reports whether any lease has lost locks. It takes no time.
func (s *State) HasLostLocks() bool { return s.derived.lostLockCount > 0 }

// LostLocks returns the locks that a lease lost by force, up to MaxListed, the latest
// first, and their total number.
func (s *State) LostLocks(id ID) (lost []*leasepb.LostLock, total int) {
	l := s.liveLease(id)
	if l == nil {
		return nil, 0
	}
	for _, lock := range slices.Backward(l.lostLocks[max(0, len(l.lostLocks)-MaxListed):]) {
		lost = append(lost, lock.message(id))
	}
	return lost, len(l.lostLocks)
}

func (lost *lostLock) message(id ID) *leasepb.LostLock {
	return &leasepb.LostLock{Lease: id[:], Lock: lost.lock.lockRefMessage(), Token: lost.token, Reason: lost.reason}
}

// timeToStopMillis returns for how long the holder of a lease may continue to work without another response.
func (l *lease) timeToStopMillis() int64 {
	if IsLongTTL(l.ttlMillis) {
		return longLeaseValidityMillis
	}
	return max(l.ttlMillis, l.promisedMillis)
}

// reasonRecordsLost is the reason in the events of leases that EndLostLeases has ended.
const reasonRecordsLost = "the records of the lease are lost"

// endLostLeases ends all that had a part in namespaces of a group whose log is lost. The
// group cannot tell any more who has locks there, or which leases with their home there live.
// Their holders may still work, so their locks in this group stay taken for a while (R14). If
// the budget of the entry ends before, the leader proposes the command again.
type endLostLeases struct{ *leasepb.EndLostLeases }

func (cmd endLostLeases) validate() string {
	if !isValidDelay(cmd.GetLockDelayMs()) {
		return "malformed lock-delay"
	}
	return validateRanges(cmd.GetRanges())
}

// apply aborts the pending transactions that ask for locks in the lost ranges, and ends the leases that list a
// namespace there. Remote leases with their home there lose their locks in this group. Each lock-delay lasts for a
// whole minimum hold at least, because an intent may stand for a grant whose hold has not started here (R52).
func (cmd endLostLeases) apply(s *State) *leasepb.Result {
	lost := newHashRanges(cmd.Ranges)
	s.invalidateAllTickets() // no Drop will come from the lost group
	// The votes that pending transactions got in the lost namespaces do not count any more.
	s.abortTransactions(slices.DeleteFunc(s.transactions.Items(), func(t *transaction) bool {
		return !t.isPending() ||
			!slices.ContainsFunc(t.requestedLocks, func(requested requestedLock) bool {
				return lost.containsHash(HashNamespace(requested.lock.namespace))
			})
	}))
	for _, k := range remoteNamespaceKeysIn(s.derived.remoteNamespaces, lost) {
		if l := s.liveLease(k.lease); l != nil && s.remainingReleases() > 0 {
			s.endLease(s.mutableLease(l), endCause{
				eventType: leasepb.EventType_EVENT_FORCED, reason: reasonRecordsLost,
				lockDelayMillis: max(l.timeToStopMillis()+l.lockDelayMillis, l.holdMillis),
			})
		}
	}
	for _, l := range s.leasesIn(lost) {
		if l.isRemote && s.remainingReleases() > 0 {
			l = s.mutableLease(l)
			s.unlistAll(l) // the home group has lost the lease, and needs no report
			s.endLockEntries(l, "", endCause{
				eventType: leasepb.EventType_EVENT_FORCED, reason: reasonRecordsLost,
				lockDelayMillis: max(cmd.LockDelayMs, l.holdMillis),
			})
			s.noteRemoteRelease(l, "")
		}
	}
	return &leasepb.Result{More: s.remainingReleases() == 0}
}
