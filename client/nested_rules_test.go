package client

import (
	"errors"
	"testing"
	"time"
)

// Each round of the loop waits for a helper, starts the next round, and then works for some more time.
func TestNestedLoopGivesTheLockUp(t *testing.T) {
	for rest, wantRounds := range map[time.Duration]int{0: 2, 50 * time.Millisecond: 3, 5 * time.Second: 5} {
		withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, table *lockTable) {
			round := mustLock(t, c, t.Context(), Options{}, Shared("a"))
			table.queueWriter("a")
			next := startCall(c, detached(round), Options{}, Shared("a"))
			mustUnlock(t, round)
			rounds := 0
			for table.held() != "" && rounds < 10 {
				<-next.done
				round, rounds = next.lock, rounds+1
				mustUnlock(t, mustLock(t, c, round.Context(), Options{}, Shared("a")))
				next = startCall(c, detached(round), Options{}, Shared("a"))
				time.Sleep(rest)
				mustUnlock(t, round)
			}
			if rounds != wantRounds || !next.isWaiting() {
				t.Errorf("with %v of work after the restart, %d rounds have borrowed, want %d", rest, rounds, wantRounds)
			}
		})
	}
}

func TestNestedPauseKeepsTheLimitsOfTheCall(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
		l := mustLock(t, c, t.Context(), Options{}, Shared("a"))
		table.queueWriter("a")
		for _, want := range []time.Duration{0, 0, 10e6, 100e6, 1e9, 10e9, time.Minute, time.Minute} {
			if want > 0 {
				if _, err := c.TryLockWith(l.Context(), Options{}, Shared("a")); !errors.Is(err, ErrHeld) {
					t.Errorf("a try got %v", err)
				}
				brief := Options{MaxWait: want / 2}
				if _, err := c.LockWith(l.Context(), brief, Shared("a")); !errors.Is(err, ErrHeld) {
					t.Errorf("a brief wait got %v", err)
				}
			}
			began := f.elapsed()
			next := startCall(c, detached(l), Options{}, Shared("a"))
			if <-next.done; next.err != nil || f.elapsed()-began != want {
				t.Fatalf("got %v after %v, want a loan after %v", next.err, f.elapsed()-began, want)
			}
			mustUnlock(t, l)
			l = next.lock
		}
	})
}
