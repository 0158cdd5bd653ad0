package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestNestedCallFailsInsideALostLock(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, table *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Exclusive("a"))
		child := mustLock(t, c, detached(outer), reentrant, Exclusive("a"))
		waiting := startCall(c, detached(outer), reentrant, Exclusive("a"))
		cancelled := startCall(c, outer.Context(), reentrant, Exclusive("a"))
		table.expire(outer)
		time.Sleep(DefaultTTL / 2)
		if waiting.isWaiting() || cancelled.isWaiting() {
			t.Fatal("a call still waits for its turn")
		}
		_, lateErr := c.LockWith(outer.Context(), reentrant, Exclusive("a"))
		for _, err := range []error{waiting.err, cancelled.err, lateErr} {
			if !errors.Is(err, ErrLost) {
				t.Errorf("got %v, want the loss", err)
			}
		}
		if !errors.Is(lateErr, context.Canceled) {
			t.Errorf("%v hides the cancellation", lateErr)
		}

		retry := mustLock(t, c, detached(outer), Options{}, Exclusive("a"))
		mustUnlock(t, mustLock(t, c, retry.Context(), reentrant, Exclusive("a")), retry)
		mustUnlock(t, mustLock(t, c, detached(outer), reentrant, Exclusive("b")))
		for _, l := range []*Lock{child, outer} {
			unlockErr := l.Unlock()
			_, err := c.LockWith(detached(l), reentrant, Exclusive("a"))
			if !errors.Is(unlockErr, ErrLost) || !errors.Is(err, ErrLost) || table.held() != "" {
				t.Errorf("Unlock got %v, a later call got %v, and %q is held", unlockErr, err, table.held())
			}
		}
	})
}

func TestNestedCallFailsIfOnlyTheReleaseHasRevealedTheLoss(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, table *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Exclusive("a"))
		table.expire(outer)
		unlockErr := outer.Unlock()
		if _, err := c.LockWith(detached(outer), reentrant, Exclusive("a")); !errors.Is(err, ErrLost) {
			t.Errorf("after %v, a call got %v", unlockErr, err)
		}
	})
}

// The holder has ended without an error, because its release waits for a borrower.
func TestNestedCallFailsIfTheGrantOfAnEndedLenderIsLost(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, table *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Exclusive("a"))
		child := mustLock(t, c, detached(outer), reentrant, Exclusive("a"))
		waiting := startCall(c, detached(outer), reentrant, Exclusive("a"))
		table.expire(outer)
		mustUnlock(t, outer)
		if waiting.isWaiting() || !errors.Is(waiting.err, ErrLost) || table.held() != "" {
			t.Errorf("the waiting call got %v, and %q is held", waiting.err, table.held())
		}
		if cause := context.Cause(child.Context()); !errors.Is(cause, ErrLost) {
			t.Errorf("the borrower's context has the cause %v", cause)
		}
	})
}

func TestNestedWriterProvesThatALentSharedGrantIsLost(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, table *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Shared("a"))
		mustLock(t, c, detached(outer), reentrant, Shared("a"))
		mustUnlock(t, outer)
		table.expire(outer)
		if _, err := c.LockWith(detached(outer), reentrant, Exclusive("a")); !errors.Is(err, ErrLost) {
			t.Errorf("got %v, want the loss", err)
		}
	})
}

func TestNestedCallAwaitsTheReleaseOfItsLender(t *testing.T) {
	for _, isLost := range []bool{false, true} {
		withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
			outer := mustLock(t, c, t.Context(), Options{}, Exclusive("a"))
			if isLost {
				table.expire(outer)
			}
			f.answer = func(r *fakeRequest) any {
				response := table.answer(r)
				if r.isFor("release") {
					time.Sleep(hedgeDelay / 2)
				}
				return response
			}
			unlocked := make(chan error, 1)
			go func() { unlocked <- outer.Unlock() }()
			synctest.Wait()
			_, err := c.LockWith(detached(outer), reentrant, Exclusive("a"))
			if unlockErr := <-unlocked; errors.Is(err, ErrLost) != isLost || (err == nil) != (unlockErr == nil) {
				t.Errorf("the call got %v, and the release %v", err, unlockErr)
			}
		})
	}
}

func TestNestedCallGivesBackItsRestIfTheLenderIsLost(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, table *lockTable) {
		blocker := mustLock(t, c, t.Context(), Options{}, Exclusive("b"))
		outer := mustLock(t, c, t.Context(), Options{}, Shared("a"))
		call := startCall(c, detached(outer), reentrant, Shared("a"), Exclusive("b"))
		table.expire(outer)
		<-outer.Context().Done()
		mustUnlock(t, blocker)
		if <-call.done; !errors.Is(call.err, ErrLost) || table.held() != "" {
			t.Errorf("got %v, and %q is held", call.err, table.held())
		}
		time.Sleep(overlapGrace)
		if held := table.held(); held != "" {
			t.Errorf("%q is held after the call's other request has ended", held)
		}
	})
}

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
	withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, _ *lockTable) {
		l := mustLock(t, c, t.Context(), Options{}, Exclusive("a"))
		for _, want := range []time.Duration{0, 0, 10e6, 100e6, 1e9, 10e9, time.Minute, time.Minute} {
			if want > 0 {
				if _, err := c.TryLockWith(l.Context(), reentrant, Exclusive("a")); !errors.Is(err, ErrHeld) {
					t.Errorf("a try got %v", err)
				}
				brief := Options{Reentrant: true, MaxWait: want / 2}
				if _, err := c.LockWith(l.Context(), brief, Exclusive("a")); !errors.Is(err, ErrHeld) {
					t.Errorf("a brief wait got %v", err)
				}
			}
			began := f.elapsed()
			next := startCall(c, detached(l), reentrant, Exclusive("a"))
			if <-next.done; next.err != nil || f.elapsed()-began != want {
				t.Fatalf("got %v after %v, want a loan after %v", next.err, f.elapsed()-began, want)
			}
			mustUnlock(t, l)
			l = next.lock
		}
	})
}

// The time for each child must not depend on their number.
func BenchmarkNestedTurns(b *testing.B) {
	for _, children := range []int{500, 5000, 50000} {
		b.Run(fmt.Sprint(children), func(b *testing.B) {
			c := New("a")
			c.HTTPClient = &http.Client{Transport: &fakeCluster{answer: new(lockTable).answer}}
			defer c.Close()
			lock := func(ctx context.Context) *Lock {
				l, err := c.LockWith(ctx, reentrant, Exclusive("a"))
				if err != nil {
					panic(err)
				}
				return l
			}
			outer := lock(b.Context())
			for b.Loop() {
				var started, running sync.WaitGroup
				first := lock(outer.Context())
				started.Add(children)
				for range children {
					running.Go(func() {
						started.Done()
						if err := lock(outer.Context()).Unlock(); err != nil {
							b.Error(err)
						}
					})
				}
				started.Wait()
				if err := first.Unlock(); err != nil {
					b.Error(err)
				}
				running.Wait()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*children), "ns/child")
		})
	}
}
