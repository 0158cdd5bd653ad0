// Package clocks compares the times of day of a cluster's nodes. It is pure.
//
// No lock depends on the time of day, but tokens and certificates do. Two nodes that differ cannot tell which of them
// is wrong, so only a majority whose clocks agree serves as a reference.
package clocks

import (
	"maps"
	"slices"
	"time"
)

const (
	// wrongOffset is the distance from the majority at which a clock is wrong.
	wrongOffset = time.Minute
	// maxSpread is how far clocks that agree may be apart. It is less than wrongOffset, so that no node of the majority
	// is wrong.
	maxSpread = 30 * time.Second
)

// FromMajority returns how far each clock is ahead of a majority of the members whose clocks agree, or nil if there is
// no such majority. readings has, by node, how far the known clocks are ahead of any common reference.
func FromMajority(readings map[uint64]time.Duration, members int) map[uint64]time.Duration {
	sorted, size := slices.Sorted(maps.Values(readings)), members/2+1
	var closest []time.Duration
	for i := 0; i+size <= len(sorted); i++ {
		majority := sorted[i : i+size]
		if spread(majority) <= maxSpread && (closest == nil || spread(majority) < spread(closest)) {
			closest = majority
		}
	}
	if closest == nil {
		return nil
	}
	offsets := make(map[uint64]time.Duration, len(readings))
	for node, reading := range readings {
		offsets[node] = distance(closest[size/2], reading)
	}
	return offsets
}

func spread(sorted []time.Duration) time.Duration { return distance(sorted[0], sorted[len(sorted)-1]) }

// distance returns to - from. It does not overflow for a clock that is centuries off.
func distance(from, to time.Duration) time.Duration {
	var epoch time.Time
	return epoch.Add(to).Sub(epoch.Add(from))
}

// IsWrong reports whether a clock with this offset from the majority counts as wrong.
func IsWrong(offset time.Duration) bool { return offset.Abs() >= wrongOffset }

// Describe returns a text such as "2m0s ahead of the majority".
func Describe(offset time.Duration) string {
	if offset < 0 {
		return offset.Abs().Round(time.Second).String() + " behind the majority"
	}
	return offset.Round(time.Second).String() + " ahead of the majority"
}
