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
	for l := range s.locks.Scan {
		for p := range l.holders.allEntries {
			if kept.liveLease(p.lease) != nil {
				kept.copyHolder(l, p)
			}
		}
	}
	kept.derived.recordBytes = kept.computeRecordBytes()
	return kept
}

// copyHolder adds a holder of another state's lock, with its token, limit and slots. Unlike a grant, it takes no
// number from the counter, which a later restore must be able to exceed (R16).
func (s *State) copyHolder(from *lockRecord, p *lockEntry) {
	l := s.mutableLockSameIndex(from.name)
	if l.holders.len() == 0 {
		s.derived.heldLockCount++
	}
	l.holders.appendEntry(p)
	l.lastToken = from.lastToken
	l.index = s.counter // a watcher must see that other holders are gone
	l.usedPermits += p.permits
	l.countPermitEntry(p.mode, from.permitLimit)
	if p.slots != nil && l.slots == nil {
		s.setSlotTable(l, newSlotTable(from.pool()))
	}
	s.takeSlots(l, p.slots)
	s.indexLockEntry(p, indexed)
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
