package systemgroup

import (
	"testing"
	"time"

	"lockd/consensus"
)

// A node that was silent answers again, and is removed before it counts as up. The changes of
// the cluster must not wait for it.
func TestNodeThatLeavesWhileItComesBackIsNotWaitedFor(t *testing.T) {
	l := newLiveness(0, 1, func(d time.Duration) time.Duration { return d })
	progress := func(active bool) []consensus.PeerProgress {
		return []consensus.PeerProgress{{Node: 2, RecentlyActive: true}, {Node: 3, RecentlyActive: active}}
	}
	l.observe(time.Second, 1, progress(true))
	l.observe(2*time.Second, 1, progress(false))
	l.observe(10*time.Second, 2, progress(true))
	if l.isDecided(10 * time.Second) {
		t.Fatal("node 3 is up at once: the test did not reach its intended case")
	}
	l.observe(11*time.Second, 3, progress(true)[:1])
	if !l.isDecided(11 * time.Second) {
		t.Error("node 3 is waited for")
	}
}
