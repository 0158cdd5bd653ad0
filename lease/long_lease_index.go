package lease

import (
	"iter"

	"lockd/lease/leasepb"
)

// indexLongLease maintains the index that finds a few long leases among a million others. Those pay nothing for it.
func (s *State) indexLongLease(l *lease, change int) {
	if IsLongTTL(l.ttlMillis) {
		changeIndex(s.derived.longLeaseIDs, l.id, change)
	}
}

// LongLeasePage is Leases for long leases only.
func (s *State) LongLeasePage(namespace string, after ID, limit int) (leases []*leasepb.LeaseView, more bool) {
	candidates := func(from ID) iter.Seq[*lease] {
		return func(yield func(*lease) bool) {
			s.derived.longLeaseIDs.Ascend(from, func(id ID) bool { return yield(s.leaseRecord(id)) })
		}
	}
	return s.leasePage(candidates, namespace, after, limit)
}
