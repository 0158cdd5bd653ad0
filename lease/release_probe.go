package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// A release of several locks that has an idempotency key, and does not name all their tokens, runs in steps
// (release_steps.go). One step has found nothing to release, and was refused because its group has no room for another
// idempotency key. If the release ended there, the lease would keep its locks in the remaining namespaces. A probe asks
// those namespaces, without storing a key, whether the release ends anything. If it does, the steps continue, and may
// store their keys although the group is full.

// probeRelease reports whether a part with the same fields would end a holder or a wait, or has done so for another
// copy of the request. It changes nothing. It stops at a namespace of another group, and names those that are left.
func (s *State) probeRelease(key KeyHash, cmd *leasepb.Release) *leasepb.Result {
	key = partKey(key, IDFromBytes(cmd.Lease), cmd.ReleaseNumber)
	for i, namespace := range cmd.Namespaces {
		if !s.ownsNamespace(namespace) {
			return &leasepb.Result{RemoteNamespaces: cmd.Namespaces[i:]}
		}
		if s.partEndsSomething(key, namespace, cmd) {
			return &leasepb.Result{EndsSomething: true}
		}
	}
	return &leasepb.Result{}
}

// partEndsSomething is probeRelease for one namespace. key is the result of partKey.
func (s *State) partEndsSomething(key KeyHash, namespace string, cmd *leasepb.Release) bool {
	s.countTouchedRecords(1)
	if k := s.keyRecord(HashNamespace(namespace), key); k != nil {
		// The grants are gone, but the release must still complete. Newer grants do not count: the part is replayed.
		return len(k.lockEntries) > 0 || k.cancelled || k.state == keyUnfinished
	}
	id := IDFromBytes(cmd.Lease)
	locks, _ := s.locksToRelease(id, namespace, cmd.Locks)
	if s.intentBlockingPart(s.liveLease(id), namespace, locks, len(cmd.Locks) == 0) != nil {
		return true // the part waits for the transaction, which may be committed (R4)
	}
	return slices.ContainsFunc(locks, func(r *leasepb.ReleaseRef) bool {
		entry := s.lockEntry(id, lockName{namespace: r.Namespace, lock: r.Lock})
		return entry != nil && (r.Token == 0 || r.Token == entry.token)
	})
}
