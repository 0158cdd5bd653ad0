package lease

import (
	"slices"
	"testing"
)

// Any other order gives the same index, but slows down the loading of a large snapshot.
func TestLockEntriesAreSortedLikeTheirIndex(t *testing.T) {
	c := newClients(t)
	for n := range 20 {
		// The order of the leases is not that of their locks.
		c.acquire(n*7%20, modeShared, 0, "common", string(rune('a'+n)), string(rune('A'+n)))
	}
	got := convertAll(c.state.sortedLockEntries(), func(e sortedEntry) *lockEntry { return e.entry })
	if want := c.state.derived.lockEntries.Items(); len(want) != 60 || !slices.Equal(got, want) {
		t.Errorf("the %d sorted entries differ from the %d of the index, want the same 60", len(got), len(want))
	}
}
