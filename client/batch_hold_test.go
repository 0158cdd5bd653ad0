package client

import (
	"errors"
	"testing"
	"time"

	"lockd/api"
)

// A cron job learns that its lock is held, even if others have filled the group's table of lanes.
func TestLoneCallWithHoldNeedsNoLane(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		c.Hold = time.Hour
		f.onBatch = func(_ *fakeRequest, b *api.BatchRequest) any { return failAll(b, api.Unavailable) }
		for _, lock := range []string{"a/x", "a/y"} {
			f.give(lock, "rival")
			if _, err := c.TryLock(t.Context(), Exclusive(lock)); !errors.Is(err, ErrHeld) {
				t.Errorf("got %v, want ErrHeld", err)
			}
			f.wantRequests("acquire@a")
		}
	})
}

func TestConcurrentCallsWithHoldUseBatches(t *testing.T) {
	withWaits(t, func(t *testing.T, c *Client, f *batchCluster) {
		c.Hold, c.MaxWait = time.Hour, time.Second
		f.give("a/x", "rival")
		refused := make(chan error)
		go func() {
			_, err := c.Lock(t.Context(), Exclusive("a/x"))
			refused <- err
		}()
		time.Sleep(time.Millisecond)
		cycle(t, c, "a/y")
		f.wantRequests("acquire@a batch@a batch@a")
		if err := <-refused; !errors.Is(err, ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
	})
}
