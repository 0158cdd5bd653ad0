package lease

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/tidwall/btree"

	"lockd/lease/leasepb"
)

// The hash of a namespace's name decides which group has its locks, and each group serves some ranges of hashes. A node
// with an outdated map can send a command to the wrong group, which must not grant the lock too. So a group knows its
// ranges from its own log (R1). This file has those ranges, the arithmetic on them, and the index of the namespaces in
// use.

// HashRange is a part of the hash space, both ends included.
type HashRange struct {
	First, Last uint64
}

// hashRanges are ascending parts of the hash space that neither overlap nor touch. The
// slice is never changed in place.
type hashRanges []HashRange

// newHashRanges converts the ranges of a command, which may overlap and be in any order.
func newHashRanges(from []*leasepb.HashRange) hashRanges {
	return normalizeRanges(convertAll(from, func(r *leasepb.HashRange) HashRange { return HashRange{First: r.First, Last: r.Last} }))
}

// normalizeRanges sorts ranges in place, and joins those that overlap or touch.
func normalizeRanges(parts []HashRange) hashRanges {
	slices.SortFunc(parts, func(a, b HashRange) int {
		return cmp.Or(cmp.Compare(a.First, b.First), cmp.Compare(a.Last, b.Last))
	})
	var joined hashRanges
	for _, r := range parts {
		last := len(joined) - 1
		switch {
		case last < 0 || (joined[last].Last < r.First && joined[last].Last+1 < r.First):
			joined = append(joined, r)
		case joined[last].Last < r.Last:
			joined[last].Last = r.Last
		}
	}
	return joined
}

func (rs hashRanges) containsHash(hash uint64) bool {
	i, found := slices.BinarySearchFunc(rs, hash, func(r HashRange, h uint64) int {
		return cmp.Compare(r.First, h)
	})
	return found || (i > 0 && hash <= rs[i-1].Last)
}

// containsRanges reports whether rs covers all of others.
func (rs hashRanges) containsRanges(others hashRanges) bool {
	return len(others.withoutRanges(rs)) == 0
}

// overlapsWith reports whether rs and others have a hash in common.
func (rs hashRanges) overlapsWith(others hashRanges) bool {
	return !slices.Equal(rs.withoutRanges(others), rs)
}

// withRanges returns the union of rs and others.
func (rs hashRanges) withRanges(others hashRanges) hashRanges {
	return normalizeRanges(slices.Concat(rs, others))
}

// withoutRanges returns the parts of rs that are not in others.
func (rs hashRanges) withoutRanges(others hashRanges) (left hashRanges) {
	j := 0
nextRange:
	for _, r := range rs {
		for j < len(others) && others[j].Last < r.First {
			j++
		}
		for k := j; k < len(others) && others[k].First <= r.Last; k++ {
			if r.First < others[k].First {
				left = append(left, HashRange{First: r.First, Last: others[k].First - 1})
			}
			if others[k].Last >= r.Last {
				continue nextRange
			}
			r.First = others[k].Last + 1
		}
		left = append(left, r)
	}
	return left
}

// itemsIn yields the items of a tree whose hash lies in some ranges, in order. keyOf returns the
// smallest item with a hash.
func itemsIn[T any](tree *btree.BTreeG[T], in hashRanges, keyOf func(hash uint64) T, hashOf func(T) uint64) iter.Seq[T] {
	return func(yield func(T) bool) {
		for _, r := range in {
			for item := range itemsFrom(tree, keyOf(r.First)) {
				if hashOf(item) > r.Last {
					break
				}
				if !yield(item) {
					return
				}
			}
		}
	}
}

// InRanges reports whether a hash lies in one of the ranges of a message.
func InRanges(parts []*leasepb.HashRange, hash uint64) bool {
	return slices.ContainsFunc(parts, func(r *leasepb.HashRange) bool { return r.First <= hash && hash <= r.Last })
}

// RangesOf returns the hashes in the ranges of a message, as ascending ranges without overlaps.
func RangesOf(parts []*leasepb.HashRange) []HashRange { return newHashRanges(parts) }

// SubtractRanges returns the parts of some that are not in others. Both must be
// ascending, without overlaps.
func SubtractRanges(some, others []HashRange) []HashRange {
	return hashRanges(some).withoutRanges(others)
}

// OwnsHash reports whether the namespaces with this hash are active in the group.
func (s *State) OwnsHash(hash uint64) bool { return s.activeRanges.containsHash(hash) }

// ActiveRanges returns the active ranges of the group, in ascending order. The caller
// must not change them.
func (s *State) ActiveRanges() []HashRange { return s.activeRanges }

// IsInitialized reports whether the group has received its first ranges, or the first
// chunk of a move. From then on, only moves change its ranges, and ClaimInitialRanges has no effect.
func (s *State) IsInitialized() bool { return s.isInitialized }

// claimInitialRanges gives a new group its first ranges. A repeat has no effect,
// even if it names other ranges, or if all ranges have moved away since (R1).
type claimInitialRanges struct{ *leasepb.ClaimInitialRanges }

func (cmd claimInitialRanges) validate() string { return validateRanges(cmd.GetRanges()) }

func (cmd claimInitialRanges) apply(s *State) *leasepb.Result {
	if !s.isInitialized {
		s.isInitialized = true
		s.activeRanges = newHashRanges(cmd.GetRanges())
		if cmd.GetCounter() > s.counter { // R16
			s.counter = cmd.Counter
			s.raiseIndexes()
			// A node may still resend an acquire with a ticket of the lost group. If the home of its lease is lost
			// too, no Drop would ever release the lock (R29).
			if !s.followsOldRule(oldTicketsSurviveReset) {
				s.invalidateAllTickets()
			}
		}
	}
	return &leasepb.Result{}
}

// HashNamespace returns the position of a namespace in the hash space of the ring.
func HashNamespace(namespace string) uint64 { return xxhash.Sum64String(namespace) }

// namespaceUsage counts the locks and leases of a namespace, which is in use while there
// are any. They share the string in name, to save memory.
type namespaceUsage struct {
	name       string
	hash       uint64
	lockCount  int
	leaseCount int
}

func (s *State) namespaceUsage(name string) *namespaceUsage {
	s.scratch.lookupKeys.namespace.name = name
	n, _ := s.derived.namespaces.Get(&s.scratch.lookupKeys.namespace)
	return n
}

// mutableNamespace returns the record of a namespace for a change, and creates it if
// there is none.
func (s *State) mutableNamespace(name string) *namespaceUsage {
	n := s.namespaceUsage(name)
	if n == nil {
		n = &namespaceUsage{name: strings.Clone(name), hash: HashNamespace(name)}
		s.derived.namespaces.Set(n)
		s.derived.namespacesByHash.Set(n)
	}
	return n
}

func (s *State) removeUnusedNamespace(n *namespaceUsage) {
	if n.lockCount == 0 && n.leaseCount == 0 {
		s.derived.namespaces.Delete(n)
		s.derived.namespacesByHash.Delete(n)
	}
}

// lessNamespaceHash sorts namespaces by their position in the hash space.
func lessNamespaceHash(a, b *namespaceUsage) bool {
	return a.hash < b.hash || a.hash == b.hash && a.name < b.name
}

// namespacesByHash yields the namespaces in use within some ranges, in order of hash.
func (s *State) namespacesByHash(in hashRanges) iter.Seq[*namespaceUsage] {
	return itemsIn(s.derived.namespacesByHash, in, func(hash uint64) *namespaceUsage { return &namespaceUsage{hash: hash} }, func(n *namespaceUsage) uint64 { return n.hash })
}

func (s *State) ownsNamespace(namespace string) bool { return s.OwnsHash(HashNamespace(namespace)) }
