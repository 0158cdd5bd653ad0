package sharding

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"lockd/lease"
)

// R43: a caller whose wait has run out returns ahead of a later one, both at the leader and at a follower.
func TestR43CallerKeepsItsPlaceAtEveryNode(t *testing.T) {
	// Among three nodes, the leadership can move away from each caller in turn. A single node always leads.
	for _, count := range []int{1, 3} {
		runInBubble(t, fmt.Sprint(count, " nodes"), func(t *testing.T) {
			testCallerKeepsItsPlace(t, startNodes(t, count))
		})
	}
}

func testCallerKeepsItsPlace(t *testing.T, nodes []*Node) {
	for i, n := range nodes {
		lock := fmt.Sprint("jobs/", i)
		blocking := held(t, n, leaseIn(t, n, "jobs"), lock)
		first := withdrawable{t: t, locks: []string{lock}}
		results := make(chan error, 1)
		send := func(wait time.Duration) {
			cmd := first.command()
			cmd.GetAcquire().WaitMs = wait.Milliseconds()
			go func() {
				_, err := n.ExecuteCommand(t.Context(), cmd)
				results <- err
			}()
			synctest.Wait()
		}

		send(time.Second)
		if err := <-results; !errors.As(err, new(*lease.LockHeldError)) {
			t.Fatalf("%s: the first wait ends with %v", lock, err)
		}
		later := waits(t, n, leaseIn(t, n, "jobs"), 3*time.Second, lock)
		send(2 * time.Second)
		within(t, time.Second, "both wait", func() bool { return readLockByName(t, n, lock).QueueLength == 2 })

		if _, err := n.ExecuteCommand(t.Context(), release(blocking)); err != nil {
			t.Fatal(err)
		}
		if err, laterErr := <-results, <-later; err != nil || !errors.As(laterErr, new(*lease.LockHeldError)) {
			t.Errorf("%s: the caller that returned got %v, and the later one %v", lock, err, laterErr)
		}
	}
}
