package lease

import (
	"iter"
	"math"

	"github.com/tidwall/btree"
)

// slotRange is the slots from first up to end, without end.
type slotRange struct{ first, end int32 }

// slotSet is a set of slot numbers. It stores ranges that neither overlap nor touch, so the lowest missing number is
// found at the first range, and the memory does not depend on the limit of a lock. Adding or removing a range takes
// O(log n), also after a clone. A nil set is empty, and must not be changed.
type slotSet struct {
	ranges *btree.BTreeG[slotRange]
}

func newSlotSet() *slotSet {
	return &slotSet{ranges: newOrderedTree(func(a, b slotRange) bool { return a.first < b.first })}
}

// clone returns a set that can be changed while another goroutine reads this one.
func (set *slotSet) clone() *slotSet {
	if set == nil {
		return newSlotSet()
	}
	return &slotSet{ranges: set.ranges.Copy()}
}

// all yields the ranges in ascending order.
func (set *slotSet) all(yield func(slotRange) bool) {
	if set != nil {
		set.ranges.Scan(yield)
	}
}

func (set *slotSet) count() (slots int32) {
	for r := range set.all {
		slots += r.end - r.first
	}
	return slots
}

// lastFrom returns the last range that begins at a slot or before it.
func (set *slotSet) lastFrom(slot int32) (last slotRange, found bool) {
	set.ranges.Descend(slotRange{first: slot}, func(r slotRange) bool {
		last, found = r, true
		return false
	})
	return last, found
}

// add adds ranges. It stops and returns false at a range of which the set has a slot already.
func (set *slotSet) add(ranges iter.Seq[slotRange]) bool {
	for r := range ranges {
		before, found := set.lastFrom(r.end - 1)
		if found && before.end > r.first {
			return false
		}
		if found && before.end == r.first {
			r.first = before.first
		}
		if after, touches := set.ranges.Delete(slotRange{first: r.end}); touches {
			r.end = after.end
		}
		set.ranges.Set(r)
	}
	return true
}

// remove removes ranges. It stops and returns false at a range of which the set lacks a slot.
func (set *slotSet) remove(ranges iter.Seq[slotRange]) bool {
	for r := range ranges {
		around, found := set.lastFrom(r.first)
		if !found || around.end < r.end {
			return false
		}
		if around.first < r.first {
			set.ranges.Set(slotRange{first: around.first, end: r.first})
		} else {
			set.ranges.Delete(around)
		}
		if r.end < around.end {
			set.ranges.Set(slotRange{first: r.end, end: around.end})
		}
	}
	return true
}

// lowestMissing returns the lowest numbers that the set lacks, in ascending order. It visits count+1 ranges at most.
func (set *slotSet) lowestMissing(count int32) []int32 {
	missing, next := make([]int32, 0, count), int32(0)
	collectBelow := func(end int32) {
		for ; next < end && len(missing) < int(count); next++ {
			missing = append(missing, next)
		}
	}
	for r := range set.all {
		collectBelow(r.first)
		if len(missing) == int(count) {
			break
		}
		next = r.end
	}
	collectBelow(math.MaxInt32)
	return missing
}

// code writes the set, or reads it into an empty one.
func (set *slotSet) code(c *snapshotCodec) {
	ranges := set.ranges.Items()
	c.codeList(&ranges, func(r *slotRange, c *snapshotCodec) {
		c.codeNumber(&r.first)
		c.codeNumber(&r.end)
	})
	if !c.isReading {
		return
	}
	lastEnd := int32(-1)
	for _, r := range ranges {
		if r.first <= lastEnd || r.end <= r.first || r.end > MaxPermitLimit {
			c.failCorrupt("a range of slots is empty, out of order or too large")
			return
		}
		set.ranges.Load(r)
		lastEnd = r.end
	}
}
