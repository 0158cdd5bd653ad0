package ring

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"lockd/consensus"
	"lockd/lease"
	"lockd/lease/leasepb"
)

const ringNamespaces = 100_000

func evenRing(groups int) *Ring {
	var weights []GroupWeight
	for g := 1; g <= groups; g++ {
		weights = append(weights, GroupWeight{Group: consensus.GroupID(g), Weight: 1})
	}
	return New(weights)
}

func namespaceHashes() []uint64 {
	hashes := make([]uint64, ringNamespaces)
	for i := range hashes {
		hashes[i] = lease.HashNamespace(fmt.Sprintf("team-%d", i))
	}
	return hashes
}

func TestRingSpreadsNamespacesEvenly(t *testing.T) {
	ring, count := evenRing(16), map[consensus.GroupID]int{}
	for _, h := range namespaceHashes() {
		count[ring.GroupForHash(h)]++
	}
	mean := float64(ringNamespaces) / 16
	for g, n := range count {
		if f := float64(n) / mean; f > 1.35 || f < 0.65 {
			t.Errorf("group %d has %.2f times the mean", g, f)
		}
	}
	if len(count) != 16 {
		t.Errorf("%d groups have namespaces, want 16", len(count))
	}
}

func TestRingFollowsWeights(t *testing.T) {
	ring, heavy := New([]GroupWeight{{1, 1}, {2, 3}, {3, 0}}), 0
	for _, h := range namespaceHashes() {
		switch ring.GroupForHash(h) {
		case 2:
			heavy++
		case 3:
			t.Fatal("a group of weight 0 has a namespace")
		}
	}
	if share := float64(heavy) / ringNamespaces; math.Abs(share-0.75) > 0.08 {
		t.Errorf("weight 3 of 4 has %.2f of the namespaces", share)
	}
}

func TestAddedGroupTakesItsShareAndNothingElseMoves(t *testing.T) {
	for _, n := range []int{2, 4, 8, 16} {
		before, after, moved := evenRing(n-1), evenRing(n), 0
		for _, h := range namespaceHashes() {
			if before.GroupForHash(h) == after.GroupForHash(h) {
				continue
			}
			moved++
			if after.GroupForHash(h) != consensus.GroupID(n) {
				t.Fatalf("a namespace moved from group %d to %d, not to the new one", before.GroupForHash(h), after.GroupForHash(h))
			}
		}
		if limit := 1.3 / float64(n) * ringNamespaces; float64(moved) > limit {
			t.Errorf("%d namespaces moved to group %d of %d, want at most %.0f", moved, n, n, limit)
		}
	}
}

func TestRemovedGroupMovesOnlyItsOwn(t *testing.T) {
	before := evenRing(8)
	after := New([]GroupWeight{{1, 1}, {2, 1}, {4, 1}, {5, 1}, {6, 1}, {7, 1}, {8, 1}})
	for _, h := range namespaceHashes() {
		if g := before.GroupForHash(h); g != 3 && after.GroupForHash(h) != g {
			t.Fatalf("a namespace of group %d moved to %d", g, after.GroupForHash(h))
		}
	}
}

// The ranges that groups own must be those for which the router selects them.
func TestRangesCoverTheRingOnce(t *testing.T) {
	ring := evenRing(5)
	owners := func(hash uint64) (groups []consensus.GroupID) {
		for _, g := range ring.Groups() {
			for _, r := range ring.GroupRanges(g) {
				if r.First <= hash && hash <= r.Last {
					groups = append(groups, g)
				}
			}
		}
		return groups
	}
	hashes := append(namespaceHashes()[:2000], 0, math.MaxUint64)
	for _, a := range ring.segments {
		hashes = append(hashes, a.LastHash-1, a.LastHash, a.LastHash+1)
	}
	for _, h := range hashes {
		if got := owners(h); len(got) != 1 || got[0] != ring.GroupForHash(h) {
			t.Fatalf("hash %x is owned by %v, routed to %d", h, got, ring.GroupForHash(h))
		}
	}
}

// All moves together turn one ring into the other. Each changes the group of its own ranges only.
func TestRangeMovesLeadToTheTargetRing(t *testing.T) {
	for _, c := range []struct{ from, to int }{{4, 5}, {4, 8}, {8, 4}, {1, 2}, {2, 1}, {3, 3}} {
		ring, to := evenRing(c.from), evenRing(c.to)
		shifts := ring.MovesTo(to, 8)
		if (len(shifts) == 0) != (c.from == c.to) {
			t.Fatalf("%d to %d groups: %d shifts", c.from, c.to, len(shifts))
		}
		hashes := namespaceHashes()[:5000]
		for _, s := range shifts {
			if len(s.Ranges) == 0 || len(s.Ranges) > 8 {
				t.Fatalf("a shift of %d ranges", len(s.Ranges))
			}
			next := ring.WithRanges(s.Ranges, s.To)
			for _, h := range hashes {
				in := lease.InRanges(s.Ranges, h)
				switch before, after := ring.GroupForHash(h), next.GroupForHash(h); {
				case in && (before != s.From || after != s.To):
					t.Fatalf("hash %x of group %d came to %d by a shift from %d to %d", h, before, after, s.From, s.To)
				case !in && before != after:
					t.Fatalf("hash %x went from group %d to %d by the shift of others", h, before, after)
				}
			}
			ring = next
		}
		if !slices.Equal(ring.segments, to.segments) {
			t.Errorf("%d to %d groups: another ring", c.from, c.to)
		}
	}
}

func TestWithRangesOverSeveralSegments(t *testing.T) {
	ring := FromSegments([]Segment{{9, 1}, {19, 2}, {29, 1}, {math.MaxUint64, 3}})
	got := ring.WithRanges([]*leasepb.HashRange{{First: 0, Last: 0}, {First: 5, Last: 24}, {First: math.MaxUint64, Last: math.MaxUint64}}, 4)
	want := []Segment{{0, 4}, {4, 1}, {24, 4}, {29, 1}, {math.MaxUint64 - 1, 3}, {math.MaxUint64, 4}}
	if !slices.Equal(got.segments, want) {
		t.Errorf("%v, want %v", got.segments, want)
	}
}

func TestEmptyRingHasNoGroup(t *testing.T) {
	if g := New(nil).GroupForHash(1); g != 0 {
		t.Errorf("group %d", g)
	}
}

func BenchmarkRingGroup(b *testing.B) {
	ring, h := evenRing(16), uint64(0)
	b.ReportAllocs()
	for b.Loop() {
		h = h*6364136223846793005 + 1442695040888963407
		if ring.GroupForHash(h) == 0 {
			b.Fatal("no group")
		}
	}
}
