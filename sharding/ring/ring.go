package ring

import (
	"cmp"
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"

	"lockd/consensus"
	"lockd/lease/leasepb"
)

// virtualNodes is the number of points on the ring per group and unit of weight. With 128
// points, the busiest of 16 groups gets about a fifth more than its share.
const virtualNodes = 128

// GroupWeight is the relative size of a group's part of the ring.
type GroupWeight struct {
	Group  consensus.GroupID
	Weight uint32
}

// Ring maps hashes of namespaces to groups by consistent hashing (Karger and others, STOC
// 1997). A new group takes its part from all others, and a removed group leaves its part to
// them; no range moves between the other groups. During a change, the ring is updated range
// by range. A Ring is immutable.
type Ring struct {
	// segments cover all hashes in ascending order. Each segment begins after the
	// previous one, and neighbours belong to different groups.
	segments []Segment
}

// Segment is a range of hashes that ends with LastHash, inclusive.
type Segment struct {
	LastHash uint64
	Group    consensus.GroupID
}

// Segments returns the segments of the ring. The caller must not change them.
func (r *Ring) Segments() []Segment { return r.segments }

// New returns the ring with the virtual nodes of the groups. The order of weights does not matter.
func New(weights []GroupWeight) *Ring {
	var points []Segment
	for _, w := range weights {
		for i := range virtualNodes * w.Weight {
			points = append(points, Segment{virtualNodeHash(w.Group, i), w.Group})
		}
	}
	if len(points) == 0 {
		return &Ring{}
	}
	// Two points can have the same hash. Then the group with the lower number gets the
	// range, on every node.
	slices.SortFunc(points, func(a, b Segment) int {
		return cmp.Or(cmp.Compare(a.LastHash, b.LastHash), cmp.Compare(a.Group, b.Group))
	})
	points = slices.CompactFunc(points, func(a, b Segment) bool { return a.LastHash == b.LastHash })
	// The hashes after the last virtual node belong to the first one.
	return FromSegments(append(points, Segment{math.MaxUint64, points[0].Group}))
}

// FromSegments returns a ring in which neighbouring segments of one group are merged.
func FromSegments(arcs []Segment) *Ring {
	r := &Ring{}
	for _, s := range arcs {
		if n := len(r.segments); n > 0 && (r.segments[n-1].Group == s.Group || r.segments[n-1].LastHash == s.LastHash) {
			r.segments[n-1].LastHash = s.LastHash
			continue
		}
		r.segments = append(r.segments, s)
	}
	return r
}

// virtualNodeHash returns the position of virtual node i of a group. It must never change:
// replicas with different versions would compute different rings from the same log.
func virtualNodeHash(group consensus.GroupID, i uint32) uint64 {
	var b [12]byte
	binary.BigEndian.PutUint64(b[:8], uint64(group))
	binary.BigEndian.PutUint32(b[8:], i)
	return xxhash.Sum64(b[:])
}

// GroupForHash returns the group of a hash, or 0 on an empty ring.
func (r *Ring) GroupForHash(hash uint64) consensus.GroupID {
	if len(r.segments) == 0 {
		return 0
	}
	i, _ := slices.BinarySearchFunc(r.segments, hash, func(a Segment, h uint64) int { return cmp.Compare(a.LastHash, h) })
	return r.segments[i].Group
}

// Groups returns the groups that have a part of the ring, in ascending order.
func (r *Ring) Groups() []consensus.GroupID {
	var groups []consensus.GroupID
	for _, s := range r.segments {
		groups = append(groups, s.Group)
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// GroupRanges returns the hashes of a group as disjoint ranges in ascending order.
func (r *Ring) GroupRanges(group consensus.GroupID) (ranges []*leasepb.HashRange) {
	first := uint64(0)
	for _, s := range r.segments {
		if s.Group == group {
			ranges = append(ranges, &leasepb.HashRange{First: first, Last: s.LastHash})
		}
		first = s.LastHash + 1
	}
	return ranges
}

// OwnedParts returns the parts of ranges that belong to a group. The ranges must be disjoint and ascending.
func (r *Ring) OwnedParts(ranges []*leasepb.HashRange, group consensus.GroupID) (parts []*leasepb.HashRange) {
	byLastHash := func(a Segment, hash uint64) int { return cmp.Compare(a.LastHash, hash) }
	for _, x := range ranges {
		i, _ := slices.BinarySearchFunc(r.segments, x.First, byLastHash)
		first := x.First
		for _, s := range r.segments[i:] {
			if s.Group == group {
				parts = append(parts, &leasepb.HashRange{First: first, Last: min(s.LastHash, x.Last)})
			}
			if s.LastHash >= x.Last {
				break
			}
			first = s.LastHash + 1
		}
	}
	return parts
}

// WithRanges returns a ring on which the ranges belong to group. The ranges must be
// disjoint and ascending.
func (r *Ring) WithRanges(ranges []*leasepb.HashRange, group consensus.GroupID) *Ring {
	// A cut at both ends of each range leaves every segment wholly inside or outside of the ranges.
	// The hash before 0 is the greatest one, where a segment ends in any case.
	arcs := slices.Clone(r.segments)
	for _, cut := range ranges {
		arcs = append(arcs, Segment{cut.First - 1, r.GroupForHash(cut.First - 1)}, Segment{cut.Last, group})
	}
	for i, s := range arcs {
		next, _ := slices.BinarySearchFunc(ranges, s.LastHash, func(x *leasepb.HashRange, h uint64) int {
			return cmp.Compare(x.Last, h)
		})
		if next < len(ranges) && ranges[next].First <= s.LastHash {
			arcs[i].Group = group
		}
	}
	slices.SortFunc(arcs, func(a, b Segment) int { return cmp.Compare(a.LastHash, b.LastHash) })
	return FromSegments(arcs)
}

// Move is a part of the ring that must move from one group to another.
type Move struct {
	From, To consensus.GroupID
	Ranges   []*leasepb.HashRange // ascending
}

// MovesTo returns the moves that change r into the ring to. Each has at most most
// ranges. They are ordered by target group, then by source group.
func (r *Ring) MovesTo(to *Ring, most int) []Move {
	type pair struct{ from, to consensus.GroupID }
	ranges := make(map[pair][]*leasepb.HashRange)
	for i, j, first := 0, 0, uint64(0); i < len(r.segments) && j < len(to.segments); {
		s, segment := r.segments[i], to.segments[j]
		last := min(s.LastHash, segment.LastHash)
		if s.Group != segment.Group {
			p := pair{s.Group, segment.Group}
			ranges[p] = append(ranges[p], &leasepb.HashRange{First: first, Last: last})
		}
		if s.LastHash == last {
			i++
		}
		if segment.LastHash == last {
			j++
		}
		first = last + 1
	}
	byGroups := func(a, b pair) int { return cmp.Or(cmp.Compare(a.to, b.to), cmp.Compare(a.from, b.from)) }
	var shifts []Move
	for _, p := range slices.SortedFunc(maps.Keys(ranges), byGroups) {
		for part := range slices.Chunk(ranges[p], most) {
			shifts = append(shifts, Move{From: p.from, To: p.to, Ranges: part})
		}
	}
	return shifts
}

// OwnsRanges reports whether all ranges belong to a group. It is false without any range.
func (r *Ring) OwnsRanges(ranges []*leasepb.HashRange, group consensus.GroupID) bool {
	return len(ranges) > 0 && slices.Equal(r.WithRanges(ranges, group).segments, r.segments)
}
