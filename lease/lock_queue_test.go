package lease

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// TestQueue adds and removes random entries in short and long queues, and compares them
// with a plain list. A clone does not change with its original.
func TestQueue(t *testing.T) {
	const seed = 7
	random := rand.New(rand.NewPCG(seed, seed))
	l := &lockRecord{}
	var want, cloned []*lockEntry
	var clone *waitQueue
	next := uint64(1)
	for step := range 20_000 {
		grows := 51
		if step%4000 > 2000 {
			grows = 45 // so that the queue gets short again
		}
		if len(want) == 0 || random.IntN(100) < grows {
			p := &lockEntry{arrivalNumber: next, mode: modeExclusive}
			if random.IntN(3) > 0 {
				p.mode = modeShared
			}
			l.enqueueEntry(p)
			want = append(want, p)
			next += 1 + random.Uint64N(3)
		} else {
			i := random.IntN(len(want))
			if !l.dequeueEntry(want[i]) || l.dequeueEntry(want[i]) {
				t.Fatalf("seed %d, step %d: an entry was not removed exactly once", seed, step)
			}
			want = slices.Delete(want, i, i+1)
		}
		if step%1000 == 0 {
			clone, cloned = l.queue.clone(), slices.Clone(want)
		}
		if l.queue.len() != len(want) || (l.queue == nil) != (len(want) == 0) {
			t.Fatalf("seed %d, step %d: %d entries, want %d", seed, step, l.queue.len(), len(want))
		}
		others := slices.IndexFunc(want, func(p *lockEntry) bool { return p.mode != modeShared })
		for i, p := range want {
			if i%17 == 0 && l.queue.onlySharedBefore(p.arrivalNumber) != (others < 0 || i <= others) {
				t.Fatalf("seed %d, step %d: sharedBefore(%d) is wrong", seed, step, p.arrivalNumber)
			}
		}
		if step%50 == 0 && !slices.Equal(listed(l.queue), want) {
			t.Fatalf("seed %d, step %d: the queue has the wrong entries", seed, step)
		}
	}
	if !slices.Equal(listed(clone), cloned) {
		t.Error("a clone has changed")
	}
}

func listed(q *waitQueue) (all []*lockEntry) {
	q.allEntries(func(p *lockEntry) bool {
		all = append(all, p)
		return true
	})
	return all
}

func TestOrderOfHoldDependencies(t *testing.T) {
	x, y := lockName{namespace: "jobs", lock: "x"}, lockName{namespace: "jobs", lock: "y"}
	sorted := []holdDependency{
		{lock: x, lease: ID{1}, arrivalNumber: 4},
		{lock: x, lease: ID{1}, arrivalNumber: 5},
		{lock: x, lease: ID{2}, arrivalNumber: 3},
		{lock: x, prepares: true, lease: ID{1}, arrivalNumber: 2},
		{lock: y, lease: ID{1}, arrivalNumber: 1},
	}
	for i, a := range sorted {
		for j, b := range sorted {
			if got := lessHoldDependency(a, b); got != (i < j) {
				t.Errorf("%v is less than %v: got %t", a, b, got)
			}
		}
	}
}
