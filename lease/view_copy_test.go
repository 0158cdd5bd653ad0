package lease

import (
	"fmt"
	"testing"

	"pgregory.net/rapid"
)

// allLists prints every kind of list that a scan reads.
func allLists(s *State) string {
	namespaces, _ := s.Namespaces("", 100)
	text := fmt.Sprint(s.Leases("", ID{}, 100)) + fmt.Sprint(s.LeasesOfOwner("o", "", ID{}, 100)) +
		fmt.Sprint(s.Waits(WaitListOptions{Limit: 100, MaxHolders: 10})) + fmt.Sprint(s.LongestTTL(ID{}, 100))
	for _, n := range namespaces {
		text += n + fmt.Sprint(s.Locks(LockListOptions{Namespace: n, Limit: 100})) +
			fmt.Sprint(s.LeasesMatching([]LockPattern{{Namespace: n}}, "", ID{}, 100))
	}
	return text
}

// R35: later entries do not change what a copy lists. The race detector also checks what the two share.
func TestR35CopyForScanIsIsolated(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := newHistory()
		applySome := func() {
			for range rapid.IntRange(1, 25).Draw(t, "steps") {
				h.apply(t, drawCommand(t, h))
			}
		}
		applySome()
		want, copied := allLists(h.state), h.state.CopyForScan()
		concurrent := make(chan string, 1)
		go func() { concurrent <- allLists(copied) }()
		applySome()
		for _, got := range []string{<-concurrent, allLists(copied)} {
			if got != want {
				t.Fatalf("the copy lists\n%s\nwant\n%s", got, want)
			}
		}
	})
}
