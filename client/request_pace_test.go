package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

func TestPaceFollowsTheResponses(t *testing.T) {
	const s = time.Second
	type request struct {
		sentAt, took time.Duration
		err          error
	}
	held, noLeader := &Error{*refusedHeld}, &Error{*problem(http.StatusServiceUnavailable, api.Unavailable)}
	for name, tt := range map[string]struct {
		requests       []request
		now            time.Duration
		hedge, timeout time.Duration
	}{
		"prompt":                  {[]request{{s, promptResponse, nil}}, 2 * s, s, 3 * s},
		"somewhat slow":           {[]request{{s, 300 * time.Millisecond, held}}, 2 * s, 1200 * time.Millisecond, 3600 * time.Millisecond},
		"very slow":               {[]request{{s, 2 * s, nil}}, 3 * s, 3 * s, 6 * s},
		"slow long ago":           {[]request{{s, 2 * s, nil}}, 3*s + paceMemory, s, 3 * s},
		"one prompt response":     {[]request{{s, 2 * s, nil}, {4 * s, 0, nil}}, 4 * s, 3 * s, 6 * s},
		"prompt again":            {[]request{{s, 2 * s, nil}, {6 * s, 0, nil}}, 6 * s, s, 3 * s},
		"all nodes are silent":    {[]request{{s, 3 * s, errSilentNode}}, 4 * s, 3 * s, 6 * s},
		"one node is silent":      {[]request{{2 * s, 0, nil}, {s, 3 * s, errSilentNode}}, 4 * s, s, 3 * s},
		"an election":             {[]request{{s, 2 * s, noLeader}}, 3 * s, s, 3 * s},
		"a connection has broken": {[]request{{s, 2 * s, errConnection}}, 3 * s, s, 3 * s},
	} {
		c := &Client{clock: func() time.Duration { return tt.now }}
		for _, r := range tt.requests {
			c.pace.note(r.sentAt, r.sentAt+r.took, r.err)
		}
		if hedge, timeout := c.paced(hedgeDelay), c.paced(callTimeout); hedge != tt.hedge || timeout != tt.timeout {
			t.Errorf("%s: the hedge is %v and the timeout %v, want %v and %v", name, hedge, timeout, tt.hedge, tt.timeout)
		}
	}
}

func TestSlowClusterGetsNoSecondRequests(t *testing.T) {
	for _, owner := range []string{"", "not batched"} {
		withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
			f.answer = func(r *fakeRequest) any {
				defer time.Sleep(2 * hedgeDelay)
				return f.respond(r)
			}
			pair := func() {
				l, err := c.TryLockWith(t.Context(), Options{Owner: owner}, Exclusive("a/x"))
				if err != nil {
					t.Fatal(err)
				}
				mustUnlock(t, l)
			}
			pair()
			f.forgetRequests()
			for range 10 {
				pair()
			}
			if n := len(f.all()); n != 20 {
				t.Errorf("with the owner %q, 10 pairs have taken %d requests", owner, n)
			}
		})
	}
}

func TestLongWaitsDoNotSlowThePace(t *testing.T) {
	withLockTable(t, func(t *testing.T, c *Client, _ *fakeCluster, table *lockTable) {
		table.queueWriter("a")
		_, err := c.LockWith(t.Context(), Options{MaxWait: 5 * time.Second}, Exclusive("a"))
		if !errors.Is(err, ErrHeld) || c.isClusterSlow() {
			t.Errorf("after %v, the hedge is %v", err, c.paced(hedgeDelay))
		}
	})
}

func TestCallsStayQueuedBehindAStalledBatch(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		// After a pause, the ordinary route is the first to respond.
		var open atomic.Int32
		f.answer = func(r *fakeRequest) any {
			if r.isFor("batch") {
				time.Sleep(6*time.Second - f.elapsed())
				return f.respond(r)
			}
			defer open.Add(-1)
			if n := open.Add(1); n > 2*maxSenders { // each batch lets one call try it, which may hedge
				t.Errorf("%d requests are open on the ordinary route", n)
			}
			time.Sleep(max(5*time.Second-f.elapsed(), time.Millisecond))
			return f.respond(r)
		}
		var running sync.WaitGroup
		for i := range 100 {
			running.Go(func() { cycle(t, c, fmt.Sprint("a/", i)) })
			time.Sleep(50 * time.Millisecond)
		}
		running.Wait()
		f.wantAllFree()
	})
}

// overloadUntil refuses the batches with acquires as overload until a time.
func (f *batchCluster) overloadUntil(end time.Duration) {
	f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
		isAcquire := func(op api.BatchOperation) bool { return op.Op == api.BatchAcquire }
		if f.elapsed() >= end || !slices.ContainsFunc(b.Operations, isAcquire) {
			return f.apply(r, b)
		}
		response := failAll(b, api.Unavailable)
		response.Results[0].Detail = "unavailable: overloaded; try again in 1s"
		return response
	}
}

func TestReleasesPassAnyNumberOfRefusedBatches(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		l := take(t, c, "a/held")
		f.overloadUntil(90 * time.Second)
		refuse := f.onBatch
		f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
			time.Sleep(time.Millisecond) // so that all senders have begun before the first refusal
			return refuse(r, b)
		}
		const callers = 8 * api.MaxBatchOperations
		var running sync.WaitGroup
		for i := range callers {
			running.Go(func() { cycle(t, c, fmt.Sprint("a/", i)) })
		}
		time.Sleep(time.Second)
		if mustUnlock(t, l); f.elapsed() > time.Second+time.Millisecond {
			t.Errorf("the release has ended at %v", f.elapsed())
		}
		running.Wait()
		if n := len(f.sent("acquire")); n > maxSenders*api.MaxBatchOperations {
			t.Errorf("%d acquires have taken the ordinary route, more than those whose lanes were given up", n)
		}
	})
}

func TestGrantOfADroppedCallIsReleased(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.delayBatches(time.Millisecond)
		var running sync.WaitGroup
		for i := range 2 { // they occupy the senders, so that the next two calls share a batch
			running.Go(func() { cycle(t, c, fmt.Sprint("a/first", i)) })
			synctest.Wait()
		}
		f.overloadUntil(3 * cleanupTimeout)
		running.Go(func() { cycle(t, c, "a/patient") })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.Lock(ctx, Exclusive("a/gives-up")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		running.Wait()
		synctest.Wait()
		if f.wantAllFree(); f.lastToken != 4 {
			t.Errorf("%d grants, want one for each call", f.lastToken)
		}
	})
}

func TestProxyThatFailsOnlyBatchesBlocksNoLaterCall(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		l := take(t, c, "a/held")
		f.onBatch = func(*fakeRequest, *api.BatchRequest) any { return problem(http.StatusBadGateway, "") }
		var running sync.WaitGroup
		running.Go(func() { cycle(t, c, "a/waits") })
		time.Sleep(5 * time.Second)
		if mustUnlock(t, l, take(t, c, "a/later")); f.elapsed() != 5*time.Second {
			t.Errorf("the calls have ended at %v", f.elapsed())
		}
		running.Wait()
	})
}

func TestProxyThatHoldsUpOnlyBatchesBlocksNoLaterCall(t *testing.T) {
	for name, respond := range map[string]func() any{
		"hangs":  func() any { return hang() },
		"breaks": func() any { return errConnection },
		"fails slowly": func() any {
			time.Sleep(2 * promptResponse)
			return problem(http.StatusServiceUnavailable, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
				l := take(t, c, "a/held")
				var isCured atomic.Bool
				f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
					if isCured.Load() {
						return f.apply(r, b)
					}
					return respond()
				}
				var running sync.WaitGroup
				for i := range 20 {
					running.Go(func() {
						if _, err := c.TryLock(t.Context(), Exclusive(fmt.Sprint("a/", i))); err != nil && i >= 14 {
							t.Errorf("call %d: %v", i, err)
						}
					})
					time.Sleep(500 * time.Millisecond)
				}
				began := f.elapsed()
				if err := l.Unlock(); err != nil || f.elapsed() != began {
					t.Errorf("Unlock returned %v after %v", err, f.elapsed()-began)
				}
				running.Wait()

				isCured.Store(true)
				time.Sleep(laneTimeout + refusedBatchPause)
				f.forgetRequests()
				if cycle(t, c, "a/afterwards"); len(f.batches()) != 2 {
					t.Errorf("the client has not returned to batches")
				}
			})
		})
	}
}

func TestReleasesPassRefusedAcquires(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		first, second := take(t, c, "a/first"), take(t, c, "a/second")
		f.overloadUntil(12 * time.Second)
		var running sync.WaitGroup
		for i := range 100 {
			running.Go(func() { cycle(t, c, fmt.Sprint("a/", i)) })
			synctest.Wait()
		}
		time.Sleep(time.Second)
		began := f.elapsed()
		if mustUnlock(t, first, second); f.elapsed() != began {
			t.Errorf("the releases have waited for %v", f.elapsed()-began)
		}
		_, err := c.TryLock(t.Context(), Exclusive("a/late"))
		if !errors.Is(err, errNoAnswer) || codeOf(err) != api.Unavailable || f.elapsed() != began+noAnswerTimeout {
			t.Errorf("a queued try got %v after %v", err, f.elapsed()-began)
		}
		batches := len(f.sent("batch"))
		running.Wait()
		if ordinary := len(f.sent("acquire")); ordinary > 0 || batches > 50 {
			t.Errorf("the calls have taken %d ordinary requests and %d batches", ordinary, batches)
		}
		f.wantAllFree()
	})
}
