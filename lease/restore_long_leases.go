package lease

import "lockd/lease/leasepb"

// A cluster is restored from disks that may lack the last entries of a log, so by default the restore ends the leases.
// But a long lease, such as a person's freeze of deployments, has no process that would notice and acquire its lock
// again, and the deployments would resume. So long leases keep their locks, but can no longer be renewed (R26).

// WithOnlyLongLeases is WithoutLeases, except that long leases keep their locks: no process would acquire them again.
// Like the dropped leases, they may lack their latest locks, so they are fenced (R26). It is for the state that
// CombineSurvivors returns, in which every lock is with its lease and no request is pending.
func (s *State) WithOnlyLongLeases() *State {
	kept := s.WithoutLeases()
	for l := range s.longLeases {
		fenced := *l
		fenced.isFenced, fenced.generation = true, kept.generation
		kept.leases.Set(&fenced)
		kept.indexLease(&fenced, indexed)
		kept.mutableNamespace(l.homeNamespace).leaseCount++
	}
	for lock := range s.locks.Scan {
		for entry := range lock.holders.allEntries {
			if kept.liveLease(entry.lease) != nil {
				kept.copyHolder(lock, entry)
			}
		}
	}
	kept.derived.recordBytes = kept.computeRecordBytes()
	return kept
}

// copyHolder adds a holder of another state's lock, with its token, limit and slots. Unlike a grant, it takes no
// number from the counter, which a later restore must be able to exceed (R16).
func (s *State) copyHolder(from *lockRecord, entry *lockEntry) {
	lock := s.mutableLockSameIndex(from.name)
	if lock.holders.len() == 0 {
		s.derived.heldLockCount++
	}
	lock.holders.appendEntry(entry)
	lock.lastToken = from.lastToken
	lock.index = s.counter // a watcher must see that other holders are gone
	lock.usedPermits += entry.permits
	lock.countPermitEntry(entry.mode, from.permitLimit)
	if entry.slots != nil && lock.slots == nil {
		s.setSlotTable(lock, newSlotTable(from.pool()))
	}
	s.takeSlots(lock, entry.slots)
	s.indexLockEntry(entry, indexed)
}

// LongLeases returns all long leases with their home in this state, in order of id.
func (s *State) LongLeases() (leases []*leasepb.LeaseView) {
	for l := range s.longLeases {
		leases = append(leases, s.buildLeaseView(l))
	}
	return leases
}

func (s *State) longLeases(yield func(*lease) bool) {
	for l := range s.leases.Scan {
		if !l.isRemote && l.endRecord == nil && IsLongTTL(l.ttlMillis) && !yield(l) {
			return
		}
	}
}
