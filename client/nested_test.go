package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/holding"
)

func TestNestedCallOutcomes(t *testing.T) {
	type wants = []Want
	x, s, permit := Exclusive, Shared, Permit("a", 2)
	ranked := Want{Name: "a", Rank: new(uint64(1))}
	withHold := Options{Hold: time.Minute}
	for name, tt := range map[string]struct {
		outer, inner wants
		options      Options
		hasWriter    bool
		// want is what becomes of each name, "waits" for a warning and a refusal, or "refused" without one.
		want string
	}{
		"shared":                     {wants{s("a")}, wants{s("a")}, Options{}, false, "own"},
		"shared behind a writer":     {wants{s("a")}, wants{s("a")}, Options{}, true, "borrowed"},
		"shared try behind a writer": {wants{s("a")}, wants{s("a")}, Options{MaxWait: noWait}, true, "borrowed"},
		"shared and more":            {wants{s("a")}, wants{x("b"), s("a")}, Options{}, false, "own own"},
		"more behind a writer":       {wants{s("a")}, wants{x("b"), s("a")}, Options{}, true, "own borrowed"},
		"exclusive":                  {wants{x("a")}, wants{x("a")}, Options{}, false, "waits"},
		"exclusive try":              {wants{x("a")}, wants{x("a")}, Options{MaxWait: noWait}, false, "refused"},
		"downgrade":                  {wants{x("a")}, wants{s("a")}, Options{}, false, "waits"},
		"upgrade":                    {wants{s("a")}, wants{x("a")}, Options{}, false, "waits"},
		"another name":               {wants{x("a")}, wants{x("b")}, Options{}, false, "own"},
		"permit":                     {wants{permit}, wants{permit}, Options{}, true, "refused"},
		"inside a permit":            {wants{permit}, wants{s("a")}, Options{}, false, "waits"},
		"permit inside":              {wants{x("a")}, wants{permit}, Options{}, false, "waits"},
		"any":                        {wants{x("a")}, wants{AnyOf("a")}, Options{}, false, "refused"},
		"hold":                       {wants{s("a")}, wants{s("a")}, withHold, true, "waits"},
		"superseding":                {wants{x("a")}, wants{{Name: "a", Supersede: true}}, Options{}, false, "waits"},
		"rank":                       {wants{x("a")}, wants{ranked}, Options{}, false, "waits"},
	} {
		t.Run(name, func(t *testing.T) {
			withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
				c.MaxWait = time.Second
				outer := mustLock(t, c, t.Context(), Options{}, tt.outer...)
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
		outer := mustLock(t, c, t.Context(), Options{}, Shared("a"), Exclusive("b"))
		table.queueWriter("a")
		ctx, cancel := context.WithTimeout(outer.Context(), time.Minute)
		defer cancel()
		_, err := other.LockWith(ctx, Options{MaxWait: time.Second}, Shared("a"))
		if !errors.Is(err, ErrHeld) || table.warningCount() != 1 {
			t.Errorf("another client got %v, and %d warnings", err, table.warningCount())
		}
		err = c.LeadWith(ctx, Options{}, "b", func(context.Context, uint64) error { return errors.New("leads") })
		if !errors.Is(err, ErrHeld) || table.warningCount() != 2 {
			t.Errorf("Lead got %v, and %d warnings", err, table.warningCount())
		}
	})
}

func TestNestedBorrowerOutlivesHolder(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Shared("a"))
		table.queueWriter("a")
		child := mustLock(t, c, outer.Context(), Options{}, Shared("a"))
		inner := mustLock(t, c, detached(child), Options{}, Shared("a"))
		hasSameLease := inner.Lease() == outer.Lease() && inner.LeaseID() == outer.LeaseID()
		if !hasSameLease || inner.Remaining() != outer.Remaining() {
			t.Error("the borrower has another lease or deadline")
		}
		status := 3
		if err := outer.UnlockWith(t.Context(), UnlockOptions{ExitStatus: &status, Reason: "outer"}); err != nil {
			t.Error(err)
		}
		status = 0
		if outer.Remaining() > 0 || child.Context().Err() == nil {
			t.Error("the holder has not ended")
		}
		mustUnlock(t, mustLock(t, c, inner.Context(), Options{}, Shared("a")))
		mustUnlock(t, child)
		time.Sleep(3 * DefaultTTL)
		isHeld := inner.Context().Err() == nil && inner.Remaining() > 0
		if !isHeld || len(f.sent("release")) > 0 {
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
	})
}

func TestNestedLossReachesAllUsers(t *testing.T) {
	for _, hasHolderEnded := range []bool{false, true} {
		withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
			outer := mustLock(t, c, t.Context(), Options{}, Shared("a"))
			table.queueWriter("a")
			early := mustLock(t, c, detached(outer), Options{}, Shared("a"))
			mixed := mustLock(t, c, detached(early), Options{}, Exclusive("b"), Shared("a"))
			inner := mustLock(t, c, detached(mixed), Options{}, Shared("a"))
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
			table.change(func() { clear(table.hasWriter) })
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
		table.queueWriter("a")
		child := mustLock(t, c, outer.Context(), Options{}, Shared("a"))
		call := startCall(c, detached(child), Options{}, Shared("a"), Exclusive("b"))
		acquires := f.sent("acquire")
		if named := acquires[len(acquires)-1].Header.Get(holding.Header); named != outer.LeaseID() {
			t.Errorf("the wait names the leases %q", named)
		}
		if mustUnlock(t, child, outer); table.held() != "b" {
			t.Errorf("%q is held, so the waiting call keeps the enclosing lock", table.held())
		}
		table.change(func() { clear(table.hasWriter) })
		mustUnlock(t, blocker)
		if <-call.done; call.err != nil || call.lock.Token() == outer.Token() || table.held() != "a b" {
			t.Errorf("got %v, and %q is held", call.err, table.held())
		}
	})
}

func TestNestedBorrowersEndWithClose(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, f *fakeCluster, table *lockTable) {
		outer := mustLock(t, c, t.Context(), Options{}, Shared("a"))
		table.queueWriter("a")
		mixed := mustLock(t, c, detached(outer), Options{}, Shared("a"), Exclusive("b"))
		inner := mustLock(t, c, detached(mixed), Options{}, Shared("a"))
		waiting := startCall(c, detached(mixed), Options{}, Exclusive("b"))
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
		if mustUnlock(t, mixed, inner); len(f.sent("release")) != 2 {
			t.Errorf("%d releases", len(f.sent("release")))
		}
	})
}
