package offer

import (
	"context"
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

// service completes 1,000 pairs a second, and refuses a pair while 2,000 are open.
func service() Client {
	open, turn := make(chan struct{}, 2000), make(chan struct{}, 1)
	return func(ctx context.Context, _ string) error {
		select {
		case open <- struct{}{}:
			defer func() { <-open }()
		default:
			return errors.New("overloaded")
		}
		turn <- struct{}{}
		time.Sleep(time.Millisecond)
		<-turn
		return ctx.Err()
	}
}

func TestRates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New(t.Context(), []Client{service()}, 3000, []string{"a"})
		defer g.Close()
		expect := func(what string, got, want float64) {
			if math.Abs(got-want) > want/50 {
				t.Errorf("%s: %.0f pairs a second, want %.0f", what, got, want)
			}
		}
		expect("below the capacity", g.Offer(300, time.Second).Rate(), 300)
		expect("the capacity", g.Capacity(), 1000)
		if r := g.Offer(5000, time.Second); r.Failed == 0 {
			t.Errorf("the service was not overloaded: %+v", r)
		}
	})
}

func TestOpenCallsAreBoundedAndAFailedLockIsNotReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := make(chan string, 1000)
		failSlowly := func(_ context.Context, lock string) error {
			locks <- lock
			time.Sleep(600 * time.Millisecond)
			return errors.New("no response")
		}
		g := New(t.Context(), []Client{failSlowly, failSlowly}, 3, []string{"a", "b"})
		r := g.Offer(1000, time.Second)
		g.Close()
		close(locks)
		distinct := map[string]bool{}
		for lock := range locks {
			distinct[lock] = true
		}
		if r.Completed != 0 || r.Failed != 6 || len(distinct) != 12 {
			t.Errorf("got %+v with %d locks, want 6 failures and 12 locks", r, len(distinct))
		}
	})
}
