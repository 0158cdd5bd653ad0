package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// Earlier releases stored idempotency keys in other places, and under other hashes. A retry after an upgrade must find
// them there, or it would take effect a second time (R8).
//
// A lease from before format 6 can have the keys of its acquires at home, and not with their locks. So the registration
// (R29) looks up every new key of that lease there, and the acquire continues at home if the key is found. It also
// continues there if it meets a transaction of the lease, and the home group then stores the new key if the transaction
// is still pending. In this one case, a concurrent try that misses the transaction can take effect too. The home
// refuses any other new key for another namespace, and the node starts again at the group of the lock.
//
// A withdrawal (R30) must find such a key too. If the group of the lock cannot rule out that the key is at home, it
// voids the key, and the serving node sends the withdrawal to the home group as well. A grant from before format 6 has
// no recipients, and stays.

// hasKeyAtHome reports whether an acquire from before RegistrationFormat has stored a key with the home of a lease.
// Its retry must go there, or it would take effect a second time (R8).
func (s *State) hasKeyAtHome(l *lease, key *leasepb.IdempotencyKey) bool {
	if key == nil || l.keysAreWithLocks {
		return false
	}
	hash, _ := s.keyHashes(l.id.HomeHash(), key)
	return s.keyRecord(l.id.HomeHash(), hash) != nil
}

// refuseNewKeyAtHome refuses an acquire without ForLockGroup whose key belongs with its locks, where another try may
// have stored it (R8). It comes from a node that has not learned of RegistrationFormat yet, or it was sent home to a
// key or a transaction that is gone. The refusal has no ticket, because only the group of the locks issues them.
//
// A key is first stored with the locks only after an entry of RegistrationFormat in the home group: Register, or the
// acquire itself. So it does not matter which of the two groups raises its format first.
func (s *State) refuseNewKeyAtHome(cmd *leasepb.Acquire) *leasepb.Result {
	entry := s.scratch.command
	isFromNode := entry.Format >= OldestFormat
	if s.followsOldRule(oldNoRegistration) || entry.Key == nil || !isFromNode || !IsForOneNamespace(cmd) {
		return nil
	}
	l := s.liveLease(IDFromBytes(cmd.Lease))
	if refuseEndedOrFenced(l) != nil || HashNamespace(cmd.Locks[0].Namespace) == l.id.HomeHash() {
		return nil
	}
	wasSentHome := entry.Format >= RegistrationFormat && !l.keysAreWithLocks
	if wasSentHome && s.overlappingTransaction(l, convertAll(cmd.Locks, newRequestedLock)) != nil {
		return nil // see refuseBesideTransaction
	}
	return refuseWith(leasepb.Code_NEEDS_REGISTRATION, "the group of the locks stores the idempotency key")
}

// mustLookForOldKey reports whether a remote lease must register again, so that its home group looks for the key of
// the acquire.
func (s *State) mustLookForOldKey(l *lease, cmd *leasepb.Acquire) bool {
	return s.scratch.command.GetKey() != nil && !l.keysAreWithLocks && cmd.Registration == nil
}

// mayHaveKeyAtHome reports whether the acquire of a key that is stored with its locks may have gone to the home of
// its lease instead, as those of leases from before RegistrationFormat can.
func (s *State) mayHaveKeyAtHome(k *keyRecord) bool {
	l := s.leaseRecord(k.lease)
	return k.homeHash != k.lease.HomeHash() && (l == nil || !l.keysAreWithLocks)
}

// hasKeyWithoutSteps reports whether a release without steps has stored the key here, as all releases did before
// format 6. Its retry must look for the outcomes where that release has left them.
func (s *State) hasKeyWithoutSteps(hash KeyHash, cmd release) bool {
	isStoredAt := func(homeHash uint64) bool {
		k := s.keyRecord(homeHash, hash)
		return k != nil && k.releaseNumber == 0
	}
	return isStoredAt(IDFromBytes(cmd.Lease).HomeHash()) ||
		slices.ContainsFunc(cmd.Locks, func(r *leasepb.ReleaseRef) bool { return isStoredAt(HashNamespace(r.Namespace)) })
}
