package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"lockd/internal/holding"
)

func TestNestedCallOutcomes(t *testing.T) {
	type wants = []Want
	x, s, permit := Exclusive, Shared, Permit("a", 2)
	both, ranked := wants{x("a"), s("b")}, Want{Name: "a", Rank: new(uint64(1))}
	withHold := Options{Reentrant: true, Hold: time.Minute}
	for name, tt := range map[string]struct {
		outer, inner wants
		options      Options
		hasWriter    bool
		// want is what becomes of each name, "waits" for a warning and a refusal, "refused" without one, or "nested".
		want string
	}{
		"shared":                     {wants{s("a")}, wants{s("a")}, Options{}, false, "own"},
		"shared behind a writer":     {wants{s("a")}, wants{s("a")}, Options{}, true, "borrowed"},
		"shared try behind a writer": {wants{s("a")}, wants{s("a")}, Options{MaxWait: noWait}, true, "borrowed"},
		"shared with the option":     {wants{s("a")}, wants{s("default/a")}, reentrant, false, "borrowed"},
		"shared and more":            {wants{s("a")}, wants{x("b"), s("a")}, Options{}, false, "own own"},
		"more behind a writer":       {wants{s("a")}, wants{x("b"), s("a")}, Options{}, true, "own borrowed"},
		"more with the option":       {wants{s("a")}, wants{s("a"), Permit("b", 2)}, reentrant, false, "borrowed own"},
		"exclusive":                  {wants{x("a")}, wants{x("a")}, Options{}, false, "waits"},
		"exclusive try":              {wants{x("a")}, wants{x("a")}, Options{MaxWait: noWait}, false, "refused"},
		"exclusive with the option":  {wants{x("a")}, wants{{Name: "a"}}, reentrant, false, "borrowed"},
		"downgrade":                  {wants{x("a")}, wants{s("a")}, Options{}, false, "waits"},
		"downgrade with the option":  {wants{x("a")}, wants{s("a")}, reentrant, false, "borrowed"},
		"upgrade":                    {wants{s("a")}, wants{x("a")}, Options{}, false, "waits"},
		"upgrade with the option":    {wants{s("a")}, wants{x("a")}, reentrant, false, "nested"},
		"all covered":                {wants{s("b"), x("a")}, both, reentrant, false, "borrowed borrowed"},
		"partly covered":             {wants{x("a")}, wants{x("a"), x("b")}, reentrant, false, "nested"},
		"another name":               {wants{x("a")}, wants{x("b")}, reentrant, false, "own"},
		"permit":                     {wants{permit}, wants{permit}, reentrant, true, "refused"},
		"inside a permit":            {wants{permit}, wants{s("a")}, reentrant, false, "waits"},
		"permit inside":              {wants{x("a")}, wants{permit}, reentrant, false, "waits"},
		"any":                        {wants{x("a")}, wants{AnyOf("a")}, reentrant, false, "refused"},
		"inside any":                 {wants{AnyOf("a")}, wants{x("a")}, reentrant, false, "borrowed"},
		"hold":                       {wants{x("a")}, wants{x("a")}, withHold, false, "waits"},
		"superseding":                {wants{x("a")}, wants{{Name: "a", Supersede: true}}, reentrant, false, "waits"},
		"rank":                       {wants{x("a")}, wants{ranked}, reentrant, false, "waits"},
	} {
		t.Run(name, func(t *testing.T) {
			withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
				c.MaxWait = time.Second
				outer := mustLock(t, c, t.Context(), reentrant, tt.outer...)
				if tt.hasWriter {
					table.queueWriter("a")
				}
				heldBefore := table.held()
				for range 2 { // a warning comes only once
					f.forgetRequests()
					inner, err := c.LockWith(outer.Context(), tt.options, tt.inner...)
					if got := describeOutcome(outer, inner, err, table); got != tt.want {
						t.Errorf("got %q (%v), want %q", got, err, tt.want)
					}
					if inner == nil {
						continue
					}
					mustUnlock(t, inner)
					if tt.options.Reentrant && !strings.Contains(tt.want, "own") && len(f.all()) > 0 {
						t.Errorf("borrowing took %d requests", len(f.all()))
					}
				}
				if table.held() != heldBefore || outer.Context().Err() != nil {
					t.Errorf("%q is held after the inner calls, want %q", table.held(), heldBefore)
				}
				if mustUnlock(t, outer); table.held() != "" {
					t.Errorf("%q is still held", table.held())
				}
			})
		})
	}
}

func describeOutcome(outer, inner *Lock, err error, table *lockTable) string {
	warnings := table.warningCount()
	switch {
	case errors.Is(err, ErrHeld) && warnings == 1 && strings.Contains(table.warnings[0], "itself; pass the lock"):
		return "waits"
	case warnings > 0:
		return fmt.Sprint(table.warnings)
	case errors.Is(err, ErrHeld):
		return "refused"
	case errors.Is(err, ErrNested):
		return "nested"
	case err != nil:
		return "failed"
	}
	var outcomes []string
	for i, token := range inner.Tokens() {
		if j := slices.Index(outer.names, inner.names[i]); j >= 0 && outer.Tokens()[j] == token {
			outcomes = append(outcomes, "borrowed")
		} else {
			outcomes = append(outcomes, "own")
		}
	}
	return strings.Join(outcomes, " ")
}

func TestNestedCallsThatNeverBorrow(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
		other := New("a")
		other.HTTPClient, other.clock, other.ObserveWarning = c.HTTPClient, c.clock, c.ObserveWarning
		defer other.Close()
		outer := mustLock(t, c, t.Context(), Options{}, Exclusive("a"), Exclusive("b"))
		ctx, cancel := context.WithTimeout(outer.Context(), time.Minute)
		defer cancel()
		_, err := other.LockWith(ctx, Options{Reentrant: true, MaxWait: time.Second}, Exclusive("a"))
		if !errors.Is(err, ErrHeld) || table.warningCount() != 1 {
			t.Errorf("another client got %v, and %d warnings", err, table.warningCount())
		}
		err = c.LeadWith(ctx, reentrant, "b", func(context.Context, uint64) error { return errors.New("leads") })
		if !errors.Is(err, ErrHeld) || table.warningCount() != 2 {
			t.Errorf("Lead got %v, and %d warnings", err, table.warningCount())
		}
	})
}

func TestNestedCallsTakeTurnsInOrder(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Exclusive("a"), Exclusive("b"))
		first := mustLock(t, c, outer.Context(), reentrant, Shared("a"))
		if _, err := c.LockWith(first.Context(), reentrant, Exclusive("a")); !errors.Is(err, ErrNested) {
			t.Errorf("an upgrade inside a shared borrower got %v", err)
		}
		grandchild := mustLock(t, c, detached(first), Options{}, Shared("a"))

		_, tryErr := c.TryLockWith(outer.Context(), reentrant, Shared("a"))
		began, reports := f.elapsed(), 0
		brief := Options{Reentrant: true, MaxWait: time.Second, OnWait: func(*Error) { reports++ }}
		_, waitErr := c.LockWith(outer.Context(), brief, Exclusive("a"))
		refusal, isRefusal := errors.AsType[*Error](waitErr)
		if !errors.Is(tryErr, ErrHeld) || !isRefusal || refusal.Holders[0].LeaseID != outer.LeaseID() {
			t.Errorf("a try got %v, and a wait %v", tryErr, waitErr)
		}
		if took := f.elapsed() - began; took != time.Second || reports != 1 {
			t.Errorf("the wait took %v, and called OnWait %d times", took, reports)
		}

		ctx, cancel := context.WithCancel(outer.Context())
		cancelled := startCall(c, ctx, reentrant, Exclusive("a"))
		both := startCall(c, outer.Context(), reentrant, Exclusive("b"), Exclusive("a"))
		last := startCall(c, outer.Context(), reentrant, Exclusive("b"))
		cancel()
		if <-cancelled.done; !errors.Is(cancelled.err, context.Canceled) {
			t.Errorf("a cancelled call got %v", cancelled.err)
		}
		if mustUnlock(t, first); !both.isWaiting() || !last.isWaiting() {
			t.Error("a call got the turn while the grandchild has it")
		}
		// The ended borrower is skipped, so the outer lock has to lend.
		late := startCall(c, detached(first), reentrant, Exclusive("a"))
		if mustUnlock(t, grandchild); both.isWaiting() || !last.isWaiting() || !late.isWaiting() {
			t.Error("the turn did not go to the first call alone")
		}
		if mustUnlock(t, both.lock); last.isWaiting() || late.isWaiting() || table.warningCount() > 0 {
			t.Errorf("the last calls did not get their turns, or have warned: %q", table.warnings)
		}
	})
}

// The call for both names waits for the first borrower, which therefore must not wait for it.
func TestNestedCallInsideABorrowerTakesAFreeTurn(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, _ *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Exclusive("a"), Exclusive("b"))
		ofA := mustLock(t, c, outer.Context(), reentrant, Exclusive("a"))
		ofB := mustLock(t, c, outer.Context(), reentrant, Exclusive("b"))
		both := startCall(c, outer.Context(), reentrant, Exclusive("a"), Exclusive("b"))
		inner := startCall(c, ofA.Context(), reentrant, Exclusive("b"))
		if mustUnlock(t, ofB); inner.isWaiting() || inner.err != nil {
			t.Fatalf("the inner call has not got the free turn: %v", inner.err)
		}
		if mustUnlock(t, inner.lock, ofA); both.isWaiting() || both.err != nil {
			t.Errorf("the call for both names has not got its turn: %v", both.err)
		}
	})
}

func TestNestedBorrowerOutlivesHolder(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Exclusive("a"))
		child := mustLock(t, c, outer.Context(), reentrant, Exclusive("a"))
		inner := mustLock(t, c, detached(child), reentrant, Exclusive("a"))
		hasSameLease := inner.Lease() == outer.Lease() && inner.LeaseID() == outer.LeaseID()
		if !hasSameLease || inner.Remaining() != outer.Remaining() {
			t.Error("the borrower has another lease or deadline")
		}
		sibling := startCall(c, detached(outer), reentrant, Exclusive("a"))
		status := 3
		if err := outer.UnlockWith(t.Context(), UnlockOptions{ExitStatus: &status, Reason: "outer"}); err != nil {
			t.Error(err)
		}
		status = 0
		if outer.Remaining() > 0 || child.Context().Err() == nil {
			t.Error("the holder has not ended")
		}
		mustUnlock(t, mustLock(t, c, inner.Context(), reentrant, Exclusive("a")))
		mustUnlock(t, child)
		time.Sleep(3 * DefaultTTL)
		isHeld := inner.Context().Err() == nil && inner.Remaining() > 0
		if !isHeld || len(f.sent("release")) > 0 || !sibling.isWaiting() {
			t.Error("the lock was not kept for its last user")
		}
		if err := inner.UnlockWithStatus(9, "inner"); err != nil || inner.Remaining() > 0 {
			t.Errorf("%v, with %v remaining", err, inner.Remaining())
		}
		mustUnlock(t, inner, outer)
		releases := f.sent("release")
		if len(releases) != 1 || !strings.Contains(releases[0].body, `"exit_status":3,"reason":"outer"`) {
			t.Errorf("%d releases, or not with the holder's report", len(releases))
		}
		if <-sibling.done; sibling.err != nil || sibling.lock.Token() <= outer.Token() {
			t.Errorf("the waiting call got no grant of its own: %v", sibling.err)
		}
	})
}

func TestNestedLossReachesAllUsers(t *testing.T) {
	for _, hasHolderEnded := range []bool{false, true} {
		withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
			outer := mustLock(t, c, t.Context(), Options{}, Shared("a"))
			early := mustLock(t, c, detached(outer), reentrant, Shared("a"))
			mixed := mustLock(t, c, detached(early), reentrant, Exclusive("b"), Shared("a"))
			inner := mustLock(t, c, detached(mixed), reentrant, Shared("a"))
			if mustUnlock(t, early); hasHolderEnded {
				mustUnlock(t, outer)
			}
			table.expire(outer)
			time.Sleep(DefaultTTL / 2)
			for _, l := range []*Lock{mixed, inner} {
				if cause := context.Cause(l.Context()); !errors.Is(cause, ErrLost) || l.Remaining() > 0 {
					t.Errorf("the context of a borrower has the cause %v", cause)
				}
			}
			if _, err := c.TryLockWith(detached(mixed), reentrant, Exclusive("b")); !errors.Is(err, ErrLost) {
				t.Errorf("a call inside a lost lock got %v", err)
			}
			if again := mustLock(t, c, detached(inner), Options{}, Shared("a")); again.Token() == outer.Token() {
				t.Error("a lost lock was lent")
			}
			for _, l := range []*Lock{mixed, inner, mixed} {
				if err := l.UnlockWithStatus(0, ""); !errors.Is(err, ErrLost) {
					t.Errorf("Unlock returns %v", err)
				}
			}
			releases := f.sent("release")
			if len(releases) != 1 || !strings.Contains(releases[0].body, `"exit_status":124`) {
				t.Errorf("%d releases, or the borrower's own lock records no loss", len(releases))
			}
			if mustUnlock(t, early); errors.Is(outer.Unlock(), ErrLost) == hasHolderEnded {
				t.Errorf("the holder's Unlock returns %v", outer.Unlock())
			}
		})
	}
}

func TestNestedCallWaitsForRestBeforeItBorrows(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
		blocker := mustLock(t, c, t.Context(), Options{}, Exclusive("b"))
		outer := mustLock(t, c, t.Context(), Options{}, Shared("a"))
		child := mustLock(t, c, outer.Context(), reentrant, Shared("a"))
		call := startCall(c, detached(child), reentrant, Shared("a"), Exclusive("b"))
		acquires := f.sent("acquire")
		if named := acquires[len(acquires)-1].Header.Get(holding.Header); named != outer.LeaseID() {
			t.Errorf("the wait names the leases %q", named)
		}
		if mustUnlock(t, child, outer); table.held() != "b" {
			t.Errorf("%q is held, so the waiting call keeps the enclosing lock", table.held())
		}
		mustUnlock(t, blocker)
		if <-call.done; call.err != nil || call.lock.Token() == outer.Token() || table.held() != "a b" {
			t.Errorf("got %v, and %q is held", call.err, table.held())
		}
	})
}

func TestNestedBorrowersEndWithClose(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Shared("a"))
		mixed := mustLock(t, c, detached(outer), reentrant, Shared("a"), Exclusive("b"))
		inner := mustLock(t, c, detached(mixed), reentrant, Exclusive("b"))
		waiting := startCall(c, detached(mixed), reentrant, Exclusive("b"))
		mustUnlock(t, outer)
		if err := c.Close(); err != nil || table.held() != "" {
			t.Errorf("Close returns %v, and leaves %q", err, table.held())
		}
		if <-waiting.done; !errors.Is(waiting.err, ErrClosed) {
			t.Errorf("the waiting call got %v", waiting.err)
		}
		if mixed.Context().Err() == nil || inner.Context().Err() == nil {
			t.Error("a borrower's context has outlived Close")
		}
		if _, err := c.LockWith(detached(inner), reentrant, Exclusive("b")); !errors.Is(err, ErrClosed) {
			t.Errorf("a call inside a lock that Close has released got %v", err)
		}
		if mustUnlock(t, mixed, inner); len(f.sent("release")) != 2 {
			t.Errorf("%d releases", len(f.sent("release")))
		}
	})
}

// family is a random tree of nested calls. Each works on its names, starts children, and may end before they do.
type family struct {
	t       *testing.T
	client  *Client
	running sync.WaitGroup
	workers [3]atomic.Int32 // that work on each name
	users   atomic.Int32    // Locks with the first grant whose Unlock has not been called
	lease   string          // of that grant
	loans   atomic.Int32
}

func (f *family) run(l *Lock, names []int, depth int, random *rand.Rand) {
	pause := func() { time.Sleep(time.Duration(random.IntN(3)) * time.Millisecond) }
	for _, name := range names {
		if f.workers[name].Add(1) > 1 {
			f.t.Errorf("two calls work on lock %d", name)
		}
	}
	pause()
	for _, name := range names {
		f.workers[name].Add(-1)
	}
	var children sync.WaitGroup
	for range (2 + random.IntN(2)) * min(depth, 1) {
		own := rand.New(rand.NewPCG(random.Uint64(), 0))
		children.Add(1)
		f.running.Go(func() { f.runChild(l, names, depth-1, own, &children) })
	}
	if random.IntN(3) > 0 {
		children.Wait()
	} else {
		pause()
	}
	if l.Lease() == f.lease {
		f.users.Add(-1)
	}
	mustUnlock(f.t, l)
}

func (f *family) runChild(parent *Lock, of []int, depth int, random *rand.Rand, siblings *sync.WaitGroup) {
	defer siblings.Done()
	var names []int
	var wants []Want
	for _, i := range random.Perm(len(of))[:1+random.IntN(len(of))] {
		names, wants = append(names, of[i]), append(wants, Exclusive(fmt.Sprint(of[i])))
	}
	// A call whose parent has ended can wait for a sibling of the parent, in any order, so the waits need a limit.
	limits := []time.Duration{noWait, time.Millisecond, time.Second}
	o := Options{Reentrant: true, MaxWait: limits[min(random.IntN(8), 2)]}
	l, err := f.client.LockWith(detached(parent), o, wants...)
	if err != nil {
		if !errors.Is(err, ErrHeld) {
			f.t.Error(err)
		}
		return
	}
	if l.Lease() == f.lease {
		f.users.Add(1)
		f.loans.Add(1)
	}
	f.run(l, names, depth, random)
}

// A lender that ends while a call looks at its names lends all of them or none.
func TestLenderEndsDuringTheLookup(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, _ *lockTable) {
		var wants []Want
		for i := range 16 {
			wants = append(wants, Exclusive(fmt.Sprint(i)))
		}
		for range 300 {
			lender := mustLock(t, c, t.Context(), Options{}, wants...)
			var end sync.WaitGroup
			end.Go(func() { mustUnlock(t, lender) })
			for hasBorrowed := true; hasBorrowed; runtime.Gosched() {
				l := mustLock(t, c, detached(lender), reentrant, wants...)
				hasBorrowed = l.isBorrower
				mustUnlock(t, l)
			}
			end.Wait()
		}
	})
}

func TestNestedChildrenExcludeEachOther(t *testing.T) {
	first := rand.Uint64()
	var loans int32
	for seed := first; seed < first+100 && !t.Failed(); seed++ {
		withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, table *lockTable) {
			root := mustLock(t, c, t.Context(), Options{}, Exclusive("0"), Exclusive("1"), Exclusive("2"))
			f := &family{t: t, client: c, lease: root.Lease()}
			f.users.Add(1)
			table.onRelease = func() {
				if n := f.users.Load(); n > 0 {
					t.Errorf("a lock was released while the first grant has %d users", n)
				}
			}
			f.run(root, []int{0, 1, 2}, 4, rand.New(rand.NewPCG(seed, 0)))
			if f.running.Wait(); table.held() != "" {
				t.Errorf("%q is held after the last user", table.held())
			}
			if loans += f.loans.Load(); t.Failed() {
				t.Log("seed ", seed)
			}
		})
	}
	if loans < 100 {
		t.Errorf("only %d calls have borrowed, from seed %d on", loans, first)
	}
}
