package lease

import (
	"iter"

	"github.com/tidwall/btree"

	"lockd/lease/leasepb"
)

// indexLongLease maintains the indexes that find a few long leases, and those of exactly a day, among a million
// others. Those pay nothing for it. The indexes are separate because programs can have many leases of a day.
func (s *State) indexLongLease(l *lease, change int) {
	if IsLongTTL(l.ttlMillis) {
		changeIndex(s.derived.longLeaseIDs, l.id, change)
	} else if l.ttlMillis == maxOrdinaryTTLMillis {
		changeIndex(s.derived.dayLeaseIDs, l.id, change)
	}
}

// LongLeasePage is Leases for long leases only.
func (s *State) LongLeasePage(namespace string, after ID, limit int) (leases []*leasepb.LeaseView, more bool) {
	return s.indexedLeasePage(s.derived.longLeaseIDs, namespace, after, limit)
}

// DayLeasePage is Leases for the leases whose TTL is exactly a day, the longest ordinary one.
func (s *State) DayLeasePage(namespace string, after ID, limit int) (leases []*leasepb.LeaseView, more bool) {
	return s.indexedLeasePage(s.derived.dayLeaseIDs, namespace, after, limit)
}

// indexedLeasePage is Leases for the leases in an index.
func (s *State) indexedLeasePage(
	index *btree.BTreeG[ID], namespace string, after ID, limit int,
) (leases []*leasepb.LeaseView, more bool) {
	candidates := func(from ID) iter.Seq[*lease] {
		return func(yield func(*lease) bool) {
			index.Ascend(from, func(id ID) bool { return yield(s.leaseRecord(id)) })
		}
	}
	return s.leasePage(candidates, namespace, after, limit)
}
