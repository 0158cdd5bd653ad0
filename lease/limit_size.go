package lease

import (
	"fmt"

	"lockd/lease/leasepb"
)

// Every replica keeps its group's records in memory, so clients that take ever more locks could bring down its node. A
// full group therefore refuses new leases, locks and waits. All replicas must refuse the same commands, so none may
// measure its real memory. This file computes the group's size from a fixed size for each record and the lengths of its
// strings, and compares it with the limit in the command.

// MaxGroupBytes bounds the memory of a group's records, in bytes: some four million locks
// with a lease each. Above it, new leases, locks and waiting requests are refused.
// Renewals, releases and expiries continue. A command can have a lower bound, that of the
// node which sends it. Small namespaces may exceed either bound by an eighth (R36).
const MaxGroupBytes = 2 << 30

// Sizes of records without their strings, in bytes. They are part of the format, because
// all replicas must refuse the same commands.
const (
	leaseBytes         = 250
	lockEntryBytes     = 300
	queuedRequestBytes = 250
	transactionBytes   = 250
	listItemBytes      = 60
	oldKeyBytes        = 200 // under oldKeysAmongLocks
)

// Sizes of records with their strings. A client chooses the names of locks and namespaces, so
// that these may be the longest.
const (
	lockDelayBytes       = 300 + MaxLockNameBytes
	lostLockBytes        = 300 + MaxLockNameBytes
	namespaceBytes       = 300 + MaxNamespaceBytes
	remoteNamespaceBytes = 150 + MaxNamespaceBytes
)

// stateBytes returns the size of the group's records, in O(1). Records that are few or
// short-lived are not counted, nor are keys, which have their own budget (limit_keys.go).
func (s *State) stateBytes() int64 {
	size := s.derived.recordBytes + s.derived.rankBytes
	if s.followsOldRule(oldKeysAmongLocks) {
		size += s.keyRecords.oldBytes
	}
	if s.followsOldRule(oldGroupSize) {
		return size
	}
	return size + lockDelayBytes*int64(s.derived.lockDelays.Len()) + lostLockBytes*int64(s.derived.lostLockCount) +
		namespaceBytes*int64(s.derived.namespaces.Len()) + remoteNamespaceBytes*int64(s.derived.remoteNamespaces.Len())
}

// The size of a record with a sizeBytes method is added to recordBytes when it is created,
// and subtracted when it is deleted.

func (l *lease) sizeBytes() int64 {
	if l.isRemote {
		return 0
	}
	return leaseBytes + int64(len(l.owner)+len(l.madeBy)) + metadataBytes(l.metadata)
}

func (entry *lockEntry) sizeBytes() int64 {
	return lockEntryBytes + int64(len(entry.lock.lock)+len(entry.owner)) + metadataBytes(entry.metadata) +
		entry.slots.sizeBytes()
}

func (r *queuedRequest) sizeBytes() int64 {
	return queuedRequestBytes + listItemBytes*int64(len(r.requestedLocks)) + metadataBytes(r.metadata) + r.poolBytes()
}

func (t *transaction) sizeBytes() int64 {
	if !t.isPending() {
		return 0
	}
	return transactionBytes + listItemBytes*int64(len(t.requestedLocks)) + metadataBytes(t.metadata) + t.poolBytes()
}

func metadataBytes(pairs []metadataPair) (n int64) {
	for i := range pairs {
		n += int64(len(pairs[i].key) + len(pairs[i].value) + listItemBytes)
	}
	return n
}

func (s *State) computeRecordBytes() (n int64) {
	s.leases.Scan(func(l *lease) bool { n += l.sizeBytes(); return true })
	s.locks.Scan(func(lock *lockRecord) bool { n += lock.slots.sizeBytes(); return true })
	s.derived.lockEntries.Scan(func(entry *lockEntry) bool { n += entry.sizeBytes(); return true })
	s.derived.intents.Scan(func(in *intent) bool { n += in.sizeBytes(); return true })
	s.queuedRequests.Scan(func(r *queuedRequest) bool { n += r.sizeBytes(); return true })
	s.transactions.Scan(func(t *transaction) bool { n += t.sizeBytes(); return true })
	return n
}

// leaseCounts has the number of leases with their home in the group by the name of their
// maker, which is "" for callers without a name. No count is 0.
type leaseCounts map[string]int

func (c leaseCounts) add(maker string, n int) {
	if c[maker] += n; c[maker] == 0 {
		delete(c, maker)
	}
}

// refuseNewLease returns a refusal if the group has no room for another lease, or if the
// maker of the lease has as many here as the command allows, else nil.
func (s *State) refuseNewLease(of *leasepb.NewLease, g growth) *leasepb.Result {
	if most := s.scratch.command.GetMaxLeasesPerCaller(); most > 0 && int64(s.derived.leasesByMaker[of.GetMadeBy()]) >= most {
		return refuseWith(leasepb.Code_TOO_MANY_LEASES, fmt.Sprintf("the caller has %d in the group of the namespace, the most that it may have; end some", most))
	}
	return s.refuseIfFull(g)
}

// lockBudget returns the room for leases, locks and waits that the current command allows.
func (s *State) lockBudget() int64 {
	if quota := s.scratch.command.GetMaxGroupBytes(); quota > 0 {
		return min(quota, MaxGroupBytes)
	}
	return MaxGroupBytes
}

// refuseIfFull returns a refusal if the group has no room for g, else nil.
func (s *State) refuseIfFull(g growth) *leasepb.Result {
	most, size := s.lockBudget(), s.stateBytes()
	if size+s.keyBytesInLockRoom() < most || s.followsOldRule(oldUnboundedWork) {
		return nil
	}
	if size >= most && s.fitsIntoReserve(g, size+s.keyBytesInLockRoom()) {
		return nil
	}
	if size < most {
		return s.refuseForKeys() // there is no room for the key of another release
	}
	if node := s.scratch.command.GetFullNode(); node != "" {
		const reason = "node %s has reached max-node-bytes; release locks, or raise that limit and restart the node"
		return refuseWith(s.groupFullCode(), fmt.Sprintf(reason, node))
	}
	return refuseWith(s.groupFullCode(), fmt.Sprintf("its records have %d MiB, the most that is allowed; release locks, add groups to the cluster, or raise max-group-bytes", most>>20))
}

// groupFullCode returns the code with which a full group refuses.
func (s *State) groupFullCode() leasepb.Code {
	if s.followsOldRule(oldGroupSize) {
		return leasepb.Code_QUOTA_EXCEEDED
	}
	return leasepb.Code_GROUP_FULL
}
