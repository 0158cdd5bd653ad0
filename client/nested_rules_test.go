package client

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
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

// The call has counted on its lender. A grant of its own would let work that has lost the lock pass the fence.
func TestNestedCallFailsIfItsLenderIsLostDuringTheWait(t *testing.T) {
	for name, tt := range map[string]struct{ isRestFreed, isDetached bool }{
		"the other lock is granted": {isRestFreed: true, isDetached: true},
		"the other lock is refused": {isDetached: true},
		"the loss cancels the call": {},
	} {
		t.Run(name, func(t *testing.T) {
			withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, table *lockTable) {
				blocker := mustLock(t, c, t.Context(), Options{}, Exclusive("b"))
				outer := mustLock(t, c, t.Context(), Options{}, Shared("a"))
				ctx := outer.Context()
				if tt.isDetached {
					ctx = detached(outer)
				}
				call := startCall(c, ctx, Options{MaxWait: time.Minute}, Shared("a"), Shared("b"))
				table.expire(outer)
				<-outer.Context().Done()
				if err := outer.Unlock(); !errors.Is(err, ErrLost) {
					t.Errorf("the lender's Unlock returns %v", err)
				}
				if tt.isRestFreed {
					mustUnlock(t, blocker)
				}
				if <-call.done; !errors.Is(call.err, ErrLost) || errors.Is(call.err, ErrHeld) {
					t.Errorf("got %v, want the loss", call.err)
				}
				if isCancelled := errors.Is(call.err, context.Canceled); isCancelled == tt.isDetached {
					t.Errorf("%v is a cancellation: %v", call.err, isCancelled)
				}
				mustUnlock(t, blocker)
				time.Sleep(overlapGrace)
				if held := table.held(); held != "" {
					t.Errorf("%q is held after the call has failed", held)
				}
			})
		})
	}
}

// A lender that ends while a call looks at its names is found for all of them or none, and lends nothing afterwards.
func TestLenderEndsDuringTheLookup(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, _ *lockTable) {
		var wants []Want
		for i := range 16 {
			wants = append(wants, Shared(fmt.Sprint(i)))
		}
		for round := 0; round < 300 && !t.Failed(); round++ {
			lender := mustLock(t, c, t.Context(), Options{}, wants...)
			a := &acquisition{client: c, callerCtx: detached(lender), wants: wants, names: lender.names}
			first, _ := a.findLenders()
			if first == nil {
				t.Error("a held lock is not found")
				return
			}
			var end sync.WaitGroup
			end.Go(func() { mustUnlock(t, lender) })
			for lenders := first; lenders != nil; runtime.Gosched() {
				if lenders, _ = a.findLenders(); slices.Contains(lenders, nil) {
					t.Error("the lender is found for only some of its names")
				}
			}
			end.Wait()
			if l, err := a.borrow(first); l != nil || err != nil {
				t.Errorf("a lender that has ended lends: %v, with the error %v", l != nil, err)
			}
		}
	})
}
