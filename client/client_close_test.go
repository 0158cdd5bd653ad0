package client

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

// A program may close a client while some of its goroutines still take locks.
func TestCloseWhileOthersLock(t *testing.T) { testCloseWhileOthersLock(t, 2000) }

func testCloseWhileOthersLock(t *testing.T, rounds int) {
	f := &fakeCluster{start: time.Now(), answer: func(r *fakeRequest) any {
		if r.isFor("acquire") {
			return grantFor(time.Minute)
		}
		return struct{}{}
	}}
	c := New("a")
	c.HTTPClient = &http.Client{Transport: f}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range rounds {
			l, err := c.TryLock(t.Context(), Exclusive("jobs/nightly"))
			if err != nil {
				t.Error(err)
				return
			}
			_ = l.Unlock() // Close may have released it
		}
	}()
	for {
		select {
		case <-done:
			return
		default:
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}

// Close cancels a wait without delay, and releases a grant that crosses the cancellation.
func TestCloseCancelsAWait(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			switch {
			case r.isFor("release"):
				return struct{}{}
			case r.isWithdrawal():
				return grantFor(time.Minute) // a proxy has dropped the query
			}
			time.Sleep(maxRequestWait)
			return refusedHeld
		}
		ended := make(chan error)
		go func() {
			_, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
			ended <- err
		}()
		time.Sleep(time.Minute)
		if err := c.Close(); err != nil || len(f.sent("release")) != 1 {
			t.Errorf("Close has sent %d releases: %v", len(f.sent("release")), err)
		}
		if err := <-ended; !errors.Is(err, ErrClosed) || f.elapsed() != time.Minute {
			t.Errorf("after %v: %v", f.elapsed(), err)
		}
	})
}

func TestCloseCancelsLeadAndWatch(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(r *fakeRequest) any {
			if r.Method == http.MethodGet {
				return hang()
			}
			return grantFor(time.Minute)
		}
		ended := make(chan error)
		go func() {
			ended <- c.Lead(t.Context(), "jobs/leader", func(ctx context.Context, _ uint64) error {
				<-ctx.Done()
				return nil
			})
		}()
		go func() {
			for _, err := range c.Watch(t.Context(), "jobs/leader") {
				ended <- err
			}
		}()
		synctest.Wait()
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		for range 2 {
			if err := <-ended; !errors.Is(err, ErrClosed) {
				t.Error(err)
			}
		}
		if terms := len(f.sent("acquire")); terms != 1 {
			t.Errorf("the client has led %d times", terms)
		}
		if _, err := c.Lock(t.Context(), Exclusive("jobs/nightly")); err != nil {
			t.Errorf("the client cannot be used again: %v", err)
		}
	})
}

// The next leader must not start while this one is still stopping.
func TestCloseWaitsForTheLeader(t *testing.T) {
	const ttl = time.Minute
	for name, tt := range map[string]struct{ stopsAfter, releasedAt time.Duration }{
		"it stops in time": {time.Second, time.Second},
		"it hangs":         {time.Hour, ttl},
	} {
		inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
			c.TTL = ttl
			f.answer = func(r *fakeRequest) any {
				if r.isFor("keepalive") {
					return renewAll(r, ttl)
				}
				return grantFor(ttl)
			}
			ended := make(chan error)
			go func() {
				ended <- c.Lead(t.Context(), "jobs/leader", func(ctx context.Context, _ uint64) error {
					<-ctx.Done()
					time.Sleep(tt.stopsAfter)
					return nil
				})
			}()
			synctest.Wait()
			if err := c.Close(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			if releases := f.sent("release"); len(releases) != 1 || releases[0].sentAt != tt.releasedAt {
				t.Errorf("%s: %d releases by %v, want one at %v", name, len(releases), f.elapsed(), tt.releasedAt)
			}
			if err := <-ended; !errors.Is(err, ErrClosed) {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
