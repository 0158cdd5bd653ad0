package lease

import "lockd/lease/leasepb"

// The check of a fencing token needs its holder, who may be on any page of the lock: for the slots of a semaphore that
// it has (slot.go, R32), and for its lease, which may be fenced (lease_fence.go, R26).

// HolderWithToken returns the holder of a lock that has this token, without its metadata, or nil if there is none.
func (s *State) HolderWithToken(namespace, name string, token uint64) *leasepb.Holder {
	lock := s.lockRecord(lockName{namespace: namespace, lock: name})
	if lock == nil {
		return nil
	}
	entry := lock.holders.entryWithNumber(token)
	if entry == nil {
		return nil
	}
	return entry.holderMessage()
}
