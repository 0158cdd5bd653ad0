package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// A log can hold entries of any earlier version. A replica that replays them must reach exactly the state that clients
// saw then: one number more or less from the counter changes every later token, a release no longer matches its grant,
// and the lock returns to its previous holder. So each entry is applied by the rules of the format that its group had,
// including their faults.
//
// This file has the rules of the formats before OldestFormat. They only serve replay, because every command that this
// version proposes raises its group to OldestFormat at least. To read the current rules, take each call of
// followsOldRule as false. snapshot_records.go marks the fields that old snapshots lack.

// firstFormat is the format of a group until a command names another one. Version 0.1.0 named none.
const firstFormat = 1

// An oldRule is a behaviour that has changed. Its value is the last format that had it.
type oldRule uint64

// The rules that ended with format 1.
const (
	// oldSharedIndex: locks have no index of their own. The group's counter serves as the index of all, and a change
	// without a grant takes no number from it.
	oldSharedIndex oldRule = 1
	// oldUnboundedWork: nothing limits the records that one entry touches, the requests that depend on one held lock,
	// or the size of a group.
	oldUnboundedWork oldRule = 1
	// oldIgnoredValues: a repeated acquire neither stores nor compares its owner and metadata.
	oldIgnoredValues oldRule = 1
	// oldUndecidedLimit: the limit in an intent counts as if its transaction had committed.
	oldUndecidedLimit oldRule = 1
	// oldFinalGrants: a Cancel only ends waits. It never takes a grant back, so holders record no recipients, and it
	// cannot be addressed to the group of the lock.
	oldFinalGrants oldRule = 1
	// oldQueueScan: a queue does not remember how far it was examined, and a resolved intent rechecks other locks in
	// the order of recheckAllWaitsOfHolders.
	oldQueueScan oldRule = 1
	// oldVotes: a participant votes with its intent even if the lease already holds the lock, and the coordinator
	// ignores the owner and the time in a vote.
	oldVotes oldRule = 1
	// oldSpelledKeys: an idempotency key is stored under the hashes of the request's exact text.
	oldSpelledKeys oldRule = 1
)

// The rules that ended with format 2.
const (
	// oldSingleLockDelay: a lock has one lock-delay at most, which closes it for all modes.
	oldSingleLockDelay oldRule = 2
	// oldUnreportedLosses: a lease does not learn that a lock was taken from it.
	oldUnreportedLosses oldRule = 2
	// oldKeyRecords: the record of a key keeps the metadata of its locks, and not the attempt that brought it.
	oldKeyRecords oldRule = 2
	// oldGroupSize: only derived.recordBytes counts towards the size of a group, and a full group refuses with
	// QUOTA_EXCEEDED.
	oldGroupSize oldRule = 2
	// oldRemoteRepeats: a transaction counts as a new grant even if the lease already held its locks in other groups.
	oldRemoteRepeats oldRule = 2
)

// The rules that ended with format 3.
const (
	// oldRepeatBesideTransaction: a retry for locks that the lease holds is granted immediately, even while its
	// first attempt waits in a transaction.
	oldRepeatBesideTransaction oldRule = 3
	// oldLostResize: when the only request or intent of a lock becomes its holder, the lock returns to the limit of
	// that request, even if it was resized since.
	oldLostResize oldRule = 3
	// oldNoIdleLeases: a remote lease ends with its last lock.
	oldNoIdleLeases oldRule = 3
)

// The rules that ended with format 5.
const (
	// oldUnchargedLists: changes to a lease's list of namespaces do not count towards the budget of an entry.
	oldUnchargedLists oldRule = 5
	// oldNoBarrier: a forced release never closes its lock, and depends on any intent, even if it names another token.
	oldNoBarrier oldRule = 5
	// oldKeysAmongLocks: keys count towards the room for locks, and a full table of keys refuses releases too.
	oldKeysAmongLocks oldRule = 5
)

// followsOldRule reports whether the group's format is old enough for the rule to apply.
func (s *replicatedState) followsOldRule(r oldRule) bool { return s.format <= uint64(r) }

// recheckAllWaitsOfHolders is recheckDependentRequests under oldQueueScan. If a holder's lease has a waiting request
// that includes a lock which it holds, all locks for which the lease waits are rechecked. The order of the rechecks
// decides the order of the grants.
func (s *State) recheckAllWaitsOfHolders(l *lockRecord) {
	if len(s.preparesDependingOn(l.name)) == 0 {
		return
	}
	isHeld := func(w requestedLock) bool { return !w.needsGrant }
	for holder := range l.holders.allEntries {
		var awaited []lockName
		dependsOnHeldLock := false
		for e := range s.lockEntriesOf(holder.lease, "") {
			if !e.isWaiting() {
				continue
			}
			awaited = append(awaited, e.lock)
			if slices.ContainsFunc(s.mustQueuedRequest(e.arrivalNumber).requestedLocks, isHeld) {
				dependsOnHeldLock = true
			}
		}
		if !dependsOnHeldLock {
			continue
		}
		for _, name := range awaited {
			s.scheduleRecheck(s.mutableLock(name))
		}
	}
}

// groupFullCode returns the code with which a full group refuses.
func (s *State) groupFullCode() leasepb.Code {
	if s.followsOldRule(oldGroupSize) {
		return leasepb.Code_QUOTA_EXCEEDED
	}
	return leasepb.Code_GROUP_FULL
}

// codeSingleLockDelay is codeLockDelays under oldSingleLockDelay.
func (l *lockRecord) codeSingleLockDelay(c *snapshotCodec) {
	if c.isReading {
		l.lockDelays = []*lockDelay{{name: l.name, mode: modeExclusive}}
	}
	codeNumber(c, &l.lockDelays[0].index)
	codeNumber(c, &l.lockDelays[0].delayMillis)
}
