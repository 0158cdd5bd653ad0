package lease

import (
	"iter"
	"math"
	"slices"
	"strings"

	"lockd/lease/leasepb"
)

// A caller whose access token covers only some locks lists the leases. The group may have a million, nearly all of
// other teams, and to read them all for a page of the caller's few would be slow. This file starts from the caller's
// patterns instead. It finds the leases of each matching namespace or lock, and merges these sources in order of id. If
// the patterns match too much, it reads all leases after all.

// LockPattern matches locks as an access rule does. Each field is a name, or a prefix followed by "*". An empty
// field matches all names.
type LockPattern struct {
	Namespace, Lock string
}

func matchesAnyPattern(patterns []LockPattern, namespace, lock string) bool {
	return slices.ContainsFunc(patterns, func(p LockPattern) bool {
		return parseNamePattern(p.Namespace).matches(namespace) && parseNamePattern(p.Lock).matches(lock)
	})
}

// namePattern is a parsed field of a LockPattern.
type namePattern struct {
	start    string
	isPrefix bool
}

func parseNamePattern(text string) namePattern {
	start, isPrefix := strings.CutSuffix(text, "*")
	return namePattern{start: start, isPrefix: isPrefix || text == ""}
}

func (p namePattern) matches(name string) bool {
	return name == p.start || p.isPrefix && strings.HasPrefix(name, p.start)
}

// endsBefore reports whether the pattern matches neither a name nor any greater one.
func (p namePattern) endsBefore(name string) bool { return name > p.start && !p.matches(name) }

func (p namePattern) matchesAll() bool { return p.isPrefix && p.start == "" }

// ListOptions selects leases, in order of id. The fields after Limit only help a group to skip leases: it follows the
// first that is set, and may return others too, so the caller must still filter them.
type ListOptions struct {
	Namespace string // "" for all
	After     string // the id of the last lease of the page before
	Limit     int

	DayOnly    bool // the TTL is exactly a day
	LongOnly   bool
	Owner      string // a part of an owner
	IgnoreCase bool   // of Owner
	Patterns   []LockPattern
}

// LeasesMatching is Leases for a reader of some locks. The pages have every lease that holds or waits for a matching
// lock in any group, or whose home namespace matches as a whole. They can have other leases too, so the caller must
// still filter them. Without patterns, they have all.
//
// The work depends on the matching namespaces and locks, not on the other leases of the group.
func (s *State) LeasesMatching(
	patterns []LockPattern, namespace string, after ID, limit int,
) (leases []*leasepb.LeaseView, more bool) {
	search := leaseSearch{state: s, budget: leaseSearchBudget}
	return search.page(patterns, namespace, after, limit)
}

// leaseSearchBudget bounds the namespaces that one search merges, and the locks and entries that it collects, to some
// milliseconds of work. A reader of more sees so much that a coarser search wastes little.
const leaseSearchBudget = 10_000

// leaseSearch merges the sources of leases for one page.
type leaseSearch struct {
	state     *State
	budget    int
	sources   []leaseSource
	collected []ID // from locks and transactions, which are not in order of lease
	steps     int  // records visited
}

// leaseSource returns the smallest of its ids from an id on.
type leaseSource func(from ID) (id ID, found bool)

func (search *leaseSearch) page(
	patterns []LockPattern, namespace string, after ID, limit int,
) ([]*leasepb.LeaseView, bool) {
	if len(patterns) == 0 || slices.ContainsFunc(patterns, func(p LockPattern) bool { return !search.addPattern(p) }) {
		return search.state.Leases(namespace, after, limit)
	}
	search.addTransactions(patterns)
	search.addCollected()
	return search.state.leasePage(search.leasesFrom, namespace, after, limit)
}

// addPattern returns false if the pattern is so wide that all leases should be scanned.
func (search *leaseSearch) addPattern(p LockPattern) bool {
	namespaces, locks := parseNamePattern(p.Namespace), parseNamePattern(p.Lock)
	if namespaces.matchesAll() && locks.matchesAll() {
		return false
	}
	for n := range itemsFrom(search.state.derived.namespaces, &namespaceUsage{name: namespaces.start}) {
		if !namespaces.matches(n.name) {
			break
		}
		if search.steps++; len(search.sources) >= search.budget || search.steps > 2*search.budget {
			return false
		}
		if locks.matchesAll() || !search.collectLocks(n.name, locks) {
			search.sources = append(search.sources, search.homeLeases(n.hash), search.guestLeases(n.name))
		}
	}
	return search.addRemoteNamespaces(namespaces)
}

// collectLocks collects the leases of the matching locks. It returns false if the budget does not suffice.
func (search *leaseSearch) collectLocks(namespace string, locks namePattern) bool {
	startAt := &lockRecord{name: lockName{namespace: namespace, lock: locks.start}}
	for lock := range itemsFrom(search.state.locks, startAt) {
		if lock.name.namespace != namespace || !locks.matches(lock.name.lock) {
			break
		}
		cost := 1 + lock.holders.len() + lock.queue.len()
		if search.steps+cost > search.budget {
			return false
		}
		search.steps += cost
		for entry := range lock.allEntries {
			search.collected = append(search.collected, entry.lease)
		}
	}
	return true
}

// addRemoteNamespaces adds the leases that list matching namespaces of other groups. Only those groups know their
// locks. It returns false if there are too many namespaces.
func (search *leaseSearch) addRemoteNamespaces(namespaces namePattern) bool {
	index := search.state.derived.remoteNamespacesByName
	for from := namespaces.start; len(search.sources) < search.budget; {
		name := firstOf(itemsFrom(index, namespaceLease{namespace: from})).namespace
		if name == "" || !namespaces.matches(name) {
			return true
		}
		search.sources = append(search.sources, func(from ID) (ID, bool) {
			first := firstOf(itemsFrom(index, namespaceLease{namespace: name, lease: from}))
			return first.lease, first.namespace == name
		})
		from = name + "\x00"
	}
	return false
}

// addTransactions collects the leases that wait in a transaction, which has no entries in this group yet. There is no
// index for them, because each lasts only as long as its request.
func (search *leaseSearch) addTransactions(patterns []LockPattern) {
	isMatch := func(requested requestedLock) bool {
		return matchesAnyPattern(patterns, requested.lock.namespace, requested.lock.lock)
	}
	for t := range search.state.transactions.Scan {
		if search.steps++; t.isPending() && slices.ContainsFunc(t.requestedLocks, isMatch) {
			search.collected = append(search.collected, t.lease)
		}
	}
}

func (search *leaseSearch) addCollected() {
	compare := func(a, b ID) int { return a.compare(&b) }
	slices.SortFunc(search.collected, compare)
	search.sources = append(search.sources, func(from ID) (ID, bool) {
		if i, _ := slices.BinarySearchFunc(search.collected, from, compare); i < len(search.collected) {
			return search.collected[i], true
		}
		return ID{}, false
	})
}

func (search *leaseSearch) homeLeases(hash uint64) leaseSource {
	return func(from ID) (ID, bool) {
		if from.HomeHash() < hash {
			from = smallestLeaseID(hash)
		}
		if l := firstOf(itemsFrom(search.state.leases, &lease{id: from})); l != nil && l.id.HomeHash() == hash {
			return l.id, true
		}
		return ID{}, false
	}
}

func (search *leaseSearch) guestLeases(namespace string) leaseSource {
	return func(from ID) (ID, bool) {
		key := &lockEntry{lease: from, lock: lockName{namespace: namespace}}
		if entry := firstOf(itemsFrom(search.state.derived.guestEntries, key)); entry != nil &&
			entry.lock.namespace == namespace {
			return entry.lease, true
		}
		return ID{}, false
	}
}

// sourceHead is the next lease of one source of a search.
type sourceHead struct {
	id     ID
	source int
}

// lessSourceHead orders heads by lease. Sources with the same lease must differ too, or one would replace the other in
// a tree, and its remaining leases would be missed.
func lessSourceHead(a, b sourceHead) bool {
	c := a.id.compare(&b.id)
	return c < 0 || c == 0 && a.source < b.source
}

// leasesFrom yields the leases of all sources that have their home here, each once and in order of id.
func (search *leaseSearch) leasesFrom(from ID) iter.Seq[*lease] {
	return func(yield func(*lease) bool) {
		heads := newOrderedTree(lessSourceHead)
		advance := func(source int) {
			search.steps++
			if id, found := search.sources[source](from); found {
				heads.Set(sourceHead{id: id, source: source})
			}
		}
		for source := range search.sources {
			advance(source)
		}
		for h, found := heads.PopMin(); found; h, found = heads.PopMin() {
			if h.id.compare(&from) >= 0 { // else another source has had it
				l := search.state.leaseRecord(h.id)
				if l != nil && !l.isRemote && !yield(l) {
					return
				}
				var hasNext bool
				if from, hasNext = search.nextCandidate(h.id); !hasNext {
					return
				}
			}
			advance(h.source)
		}
	}
}

// nextCandidate returns the smallest id after id that is worth a look. If another group is the home of id, it lists
// all leases of that namespace.
func (search *leaseSearch) nextCandidate(id ID) (next ID, found bool) {
	if hash := id.HomeHash(); !search.state.OwnsHash(hash) {
		return smallestLeaseID(hash + 1), hash < math.MaxUint64
	}
	for i := len(id) - 1; i >= 0; i-- {
		if id[i]++; id[i] != 0 {
			return id, true
		}
	}
	return ID{}, false
}
