package lease

import (
	"iter"
	"strings"

	"lockd/lease/leasepb"
)

// maxSearchedRecords bounds the records that one page of a search for a text looks at, to some milliseconds of work.
// There is no index for parts of names and owners, because every acquire would pay for it.
//
// A page that reaches the bound ends with the last record that it looked at, even if that does not match. The next
// page starts after it, and the pages of several groups merge like any others. Records that no page may have,
// such as those of remote leases, cannot end a page, but skipping them is cheap.
const maxSearchedRecords = 20_000

// LeasesOfOwner is Leases for a search. The pages have every lease whose owner contains text, or that holds or waits
// for a lock in any group under such an owner. They can have other leases too, so the caller must still filter them.
func (s *State) LeasesOfOwner(text, namespace string, after ID, limit int) (leases []*leasepb.LeaseView, more bool) {
	return s.searchOwners(containsText(text), namespace, after, limit, maxSearchedRecords)
}

// LeasesOfOwnerInAnyCase is LeasesOfOwner, but ignores case.
func (s *State) LeasesOfOwnerInAnyCase(
	text, namespace string, after ID, limit int,
) (leases []*leasepb.LeaseView, more bool) {
	return s.searchOwners(containsInAnyCase(text), namespace, after, limit, maxSearchedRecords)
}

func containsText(text string) func(string) bool {
	return func(whole string) bool { return strings.Contains(whole, text) }
}

func containsInAnyCase(text string) func(string) bool {
	text = strings.ToLower(text)
	return func(whole string) bool { return strings.Contains(strings.ToLower(whole), text) }
}

// searchOwners returns a page of the leases that may have a matching owner, and whether another page may follow. Each
// lease and each of its locks takes one from the budget. The lease that uses it up ends the page, even without a match.
func (s *State) searchOwners(
	matches func(owner string) bool, namespace string, after ID, limit, budget int,
) ([]*leasepb.LeaseView, bool) {
	isCut := false
	candidates := func(from ID) iter.Seq[*lease] {
		return func(yield func(*lease) bool) {
			for l := range itemsFrom(s.leases, &lease{id: from}) {
				if namespace != "" && l.id.HomeHash() != HashNamespace(namespace) {
					return
				}
				budget--
				if l.id == after || !l.isListedIn(namespace) {
					continue
				}
				budget -= l.uses.total()
				isLast := budget <= 0
				if (isLast || s.mayHaveOwner(l, matches)) && !yield(l) {
					return
				}
				if isLast {
					isCut = true
					return
				}
			}
		}
	}
	leases, more := s.leasePage(candidates, namespace, after, limit)
	return leases, more || isCut
}

// mayHaveOwner reports whether a lease uses an owner that matches, or has requests whose owners only its view
// or another group shows.
func (s *State) mayHaveOwner(l *lease, matches func(owner string) bool) bool {
	if matches(l.owner) || l.remoteNamespaces.len() > 0 || len(l.pendingTransactions) > 0 {
		return true
	}
	for entry := range s.lockEntriesOf(l.id, "") {
		if matches(entry.owner) {
			return true
		}
	}
	return false
}
