package lease

import "lockd/lease/leasepb"

// A resource that checks a fencing token may also need to know which of a semaphore's slots that holder has. So the
// check reports them (slot.go, R32).

// HolderWithSlots returns the holder of a lock that has this token, without its metadata. It returns nil if there is
// none, or if it has no slots.
func (s *State) HolderWithSlots(namespace, name string, token uint64) *leasepb.Holder {
	l := s.lockRecord(lockName{namespace: namespace, lock: name})
	if l == nil {
		return nil
	}
	p := l.holders.entryWithNumber(token)
	if p == nil || p.slots == nil {
		return nil
	}
	return p.holderMessage()
}
