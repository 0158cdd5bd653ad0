package lease

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tidwall/btree"

	"lockd/lease/leasepb"
)

// countComparisons replaces a tree by one with the same items that counts its comparisons.
func countComparisons[T any](tree **btree.BTreeG[T], count *int) {
	plain := *tree
	*tree = newOrderedTree(func(a, b T) bool {
		*count++
		return plain.Less(a, b)
	})
	addItems(*tree, plain)
}

// In a large group, each search from the root misses the processor's caches. The steps of a move stop the whole group,
// so they must visit each tree in its own order.
func TestMoveVisitsTreesInOrder(t *testing.T) {
	const locks = 4000
	g := newAgingGroup(t, Format, wholeHashSpace)
	for i, n := range rand.New(rand.NewPCG(1, 1)).Perm(locks) {
		cmd := acquireCommand(numberedLease(n), fmt.Sprintf("lock-%04d", i), 0)
		cmd.GetAcquire().OneShot = &leasepb.NewLease{TtlMs: 30_000}
		g.Apply(1, 1, cmd)
	}
	var comparisons int
	countComparisons(&g.locks, &comparisons)
	countComparisons(&g.leases, &comparisons)
	countComparisons(&g.derived.lockEntries, &comparisons)

	jobs := HashNamespace("jobs")
	m := &leasepb.Move{Number: 1, Ranges: []*leasepb.HashRange{{First: jobs, Last: jobs}}}
	for _, step := range []*leasepb.Command{
		{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: m}}},
		{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: m}}},
	} {
		comparisons = 0
		timers := g.Apply(1, 1, step).Timers
		if perLock := comparisons / locks; perLock > 20 {
			t.Errorf("%T: %d comparisons for each lock, want at most 20", step.Op, perLock)
		}
		if err := g.Check(); err != nil || len(timers) != locks {
			t.Fatalf("%T: %d timers, check: %v", step.Op, len(timers), err)
		}
	}
}
