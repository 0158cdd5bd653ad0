package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Members in other languages must compute the same.
func TestAssignmentIsFixed(t *testing.T) {
	partitions := partitionNames("partitions", 8)
	owners := assign(partitions, []string{"carol", "alice", "bob"})
	for i, want := range strings.Fields("carol bob bob bob carol alice carol alice") {
		if got := owners[partitions[i]]; got != want {
			t.Errorf("%s goes to %s, want %s", partitions[i], got, want)
		}
	}
}

func TestSharesAreWithinOne(t *testing.T) {
	for _, count := range []int{0, 1, 7, 24, 240} {
		var members []string
		for range 30 {
			members = append(members, fmt.Sprint("lease", len(members)))
			shares, total := make([]int, len(members)), 0
			for _, owner := range assign(partitionNames("a", count), members) {
				shares[slices.Index(members, owner)]++
				total++
			}
			if total != count || slices.Max(shares)-slices.Min(shares) > 1 {
				t.Errorf("%d partitions are shared as %v", count, shares)
			}
		}
	}
}
