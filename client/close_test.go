package client

import (
	"context"
	"net/http"
	"testing"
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

// Close does not wait for locks that other goroutines wait for.
func TestCloseWhileAnotherWaits(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		f.answer = func(*fakeRequest) any {
			time.Sleep(maxRequestWait)
			return refusedHeld
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go c.Lock(ctx, Exclusive("jobs/nightly"))
		time.Sleep(time.Minute)
		began := time.Now()
		time.AfterFunc(time.Hour, cancel)
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("Close took %v", took)
		}
	})
}
