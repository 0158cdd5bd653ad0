package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

func TestLoneCallerIsSentImmediately(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		c.Owner, c.Metadata, c.Hold = "bob", map[string]string{"k": "v"}, time.Hour
		c.batcher.callsWithHold.Add(1) // as if another call were waiting for its lock
		l, err := c.Lock(t.Context(), Permit("a/x/y", 3))
		if err != nil {
			t.Fatal(err)
		}
		if err := l.Unlock(); err != nil || f.elapsed() != 0 {
			t.Fatalf("got %v after %v", err, f.elapsed())
		}
		got, name := f.batches(), api.LockName{Namespace: "a", Lock: "x/y"}
		var want []api.BatchRequest
		for i, op := range []api.BatchOperation{
			{Op: api.BatchAcquire, LockName: name, Mode: ModePermit, Permits: 1, Limit: 3},
			{Op: api.BatchRelease, LockName: name, Lease: "lease1", Token: 1, LockDelay: "1h0m0s"},
		} {
			want = append(want, api.BatchRequest{
				Lane: got[0].Lane, Sequence: uint64(i + 1), TTL: "1h0m0s", Owner: "bob", Metadata: c.Metadata,
				Operations: []api.BatchOperation{op},
			})
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestTwoCallersDoNotWaitForEachOther(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.delayBatches(10 * time.Millisecond)
		go cycle(t, c, "a/x")
		time.Sleep(time.Millisecond)
		cycle(t, c, "a/y")
		if want := 21 * time.Millisecond; f.elapsed() != want {
			t.Errorf("took %v, want %v", f.elapsed(), want)
		}
	})
}

func TestConcurrentCallsShareRequestsAndLanes(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		const callers, rounds = 600, 3
		namespaces := []string{"a1", "a2", "b1", "b2"}
		for _, namespace := range namespaces {
			cycle(t, c, namespace+"/x")
		}
		f.delayBatches(time.Millisecond)
		var running sync.WaitGroup
		for i := range callers {
			running.Go(func() {
				for range rounds {
					cycle(t, c, fmt.Sprint(namespaces[i%4], "/", i))
				}
			})
		}
		running.Wait()
		f.wantAllFree()
		lanes := map[string]bool{}
		for _, b := range f.batches() {
			lanes[b.Lane] = true
			for _, op := range b.Operations {
				isMixed := groupOf(op.Namespace) != groupOf(b.Operations[0].Namespace)
				if isMixed || len(b.Operations) > api.MaxBatchOperations {
					t.Fatalf("a batch mixes groups, or is too large: %+v", b)
				}
			}
		}
		if len(lanes) > 2*maxSenders || len(f.all()) > callers*rounds/20 {
			t.Errorf("%d requests in %d lanes", len(f.all()), len(lanes))
		}
	})
}

func TestManyNamespacesNeedFewLanes(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.delayBatches(time.Millisecond)
		for round := range 3 {
			var running sync.WaitGroup
			for i := range 3 * maxUnknownNamespaces {
				running.Go(func() { cycle(t, c, fmt.Sprint("a", round, "-", i, "/x")) })
			}
			running.Wait()
		}
		synctest.Wait()
		if b := c.batcher; len(b.idleLanes) > maxUnknownNamespaces+4 || len(b.unknown) > 0 {
			t.Errorf("%d lanes, and %d queues of unknown groups", len(b.idleLanes), len(b.unknown))
		}
	})
}

func TestBatcherForgetsBeyondItsBounds(t *testing.T) {
	b := New("a").batcher
	for i := range 2 * maxKnownNamespaces {
		b.noteGroup(&batchQueue{}, fmt.Sprint(i), 1)
	}
	if len(b.byNamespace) != maxKnownNamespaces {
		t.Errorf("%d namespaces", len(b.byNamespace))
	}
	for group := range uint64(2 * maxKnownGroups) {
		b.noteGroup(&batchQueue{}, "a", group)
	}
	if len(b.byGroup) > maxKnownGroups {
		t.Errorf("%d groups", len(b.byGroup))
	}
}

func TestIdleClientHasNoGoroutine(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		cycle(t, c, "a/x")
		synctest.Wait()
		stacks := make([]byte, 1<<20)
		text := string(stacks[:runtime.Stack(stacks, true)])
		if strings.Contains(text, "(*batcher)") || strings.Contains(text, "(*leaseRenewer)") {
			t.Errorf("goroutines remain:\n%s", text)
		}
	})
}

func TestBatchesGoToTheLeaderOfTheirGroup(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.leader = "b"
		cycle(t, c, "a1/x")
		cycle(t, c, "a2/x")
		f.wantRequests("batch@a batch@b batch@a batch@b")
	})
}

func TestTimeInABatchCountsAgainstMaxWait(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		c.MaxWait = 5 * time.Second
		f.onBatch = func(_ *fakeRequest, b *api.BatchRequest) any {
			time.Sleep(2 * time.Second)
			return failAll(b, api.LockHeld)
		}
		cycle(t, c, "a/x")
		want := fmt.Sprintf(`"wait":"%v"`, newWaitPlan(0, 3*time.Second, maxRequestWait).requestWait)
		if body := f.sent("acquire")[0].body; !strings.Contains(body, want) {
			t.Errorf("got %s, want the first request of a wait of 3s", body)
		}
	})
}

func TestSomeAcquiresAreNeverBatched(t *testing.T) {
	for name, wants := range map[string][]Want{
		"multi-lock": {Exclusive("a/x"), Exclusive("a/y")},
		"resize":     {{Name: "a/x", Mode: ModePermit, Limit: 2, Resize: true}},
		"not UTF-8":  {Exclusive("a/\xff")},
		"too long":   {Exclusive("a/" + strings.Repeat("x", 1000))},
	} {
		t.Run(name, func(t *testing.T) {
			withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
				f.answer = func(*fakeRequest) any { return refusedHeld }
				if _, err := c.TryLock(t.Context(), wants...); !errors.Is(err, ErrHeld) {
					t.Error(err)
				}
				f.wantRequests("acquire@a")
			})
		})
	}
}

func TestRefusedBatchFallsBack(t *testing.T) {
	for _, tc := range []struct {
		refusal    *api.Problem
		pause      time.Duration
		isReported bool
	}{
		{problem(http.StatusNotFound, "not_found"), refusedBatchPause, false},
		{problem(http.StatusMethodNotAllowed, ""), refusedBatchPause, false},
		{problem(http.StatusForbidden, ""), refusedBatchPause, true},
		{problem(http.StatusRequestEntityTooLarge, ""), refusedBatchPause, true},
		{problem(http.StatusNotImplemented, ""), refusedBatchPause, true},
		{problem(http.StatusTooManyRequests, ""), failedBatchPause, true},
		{problem(http.StatusServiceUnavailable, api.Unavailable), failedBatchPause, true},
	} {
		t.Run(fmt.Sprint(tc.refusal.Status), func(t *testing.T) {
			withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
				isReported := false
				c.ObserveCall = func(call Call) { isReported = isReported || call.Err != nil }
				cycle(t, c, "a/x")
				f.forgetRequests()
				f.onBatch = func(*fakeRequest, *api.BatchRequest) any { return tc.refusal }
				cycle(t, c, "a/x")
				time.Sleep(tc.pause - time.Nanosecond)
				cycle(t, c, "a/x")
				if n := len(f.batches()); n != 1 || isReported != tc.isReported || f.elapsed() != tc.pause-time.Nanosecond {
					t.Errorf("%d batches until %v, reported: %v", n, f.elapsed(), isReported)
				}
				time.Sleep(time.Nanosecond)
				f.onBatch = nil
				cycle(t, c, "a/x")
				if n := len(f.batches()); n != 3 {
					t.Errorf("%d batches after the pause, want 3", n)
				}
				f.wantAllFree()
			})
		})
	}
}

func TestRefusedReleaseTakesTheOrdinaryRoute(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		l := take(t, c, "a/x")
		f.give("a/x", "rival")
		if err := l.Unlock(); !errors.Is(err, ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		f.wantRequests("batch@a batch@a release@a")

		l = take(t, c, "a/y")
		f.give("a/y", l.Lease()) // acquired again, with another token, by a request that publishes a value
		if err := l.Unlock(); !errors.Is(err, ErrLost) || f.tokenOf("a/y") != 0 {
			t.Errorf("got %v, and the holder %d", err, f.tokenOf("a/y"))
		}
	})
}

func TestCancelledCallerReturnsAndCloseAwaitsItsRelease(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.delayBatches(time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		for _, lock := range []string{"a/x", "a/y", "a/queued"} {
			running.Go(func() {
				if _, err := c.Lock(ctx, Exclusive(lock)); !errors.Is(err, context.Canceled) {
					t.Errorf("%s: %v", lock, err)
				}
			})
			synctest.Wait()
		}
		cancel()
		running.Wait()
		if f.elapsed() != 0 || f.tokenOf("a/x") == 0 {
			t.Errorf("returned after %v, with the holder %d", f.elapsed(), f.tokenOf("a/x"))
		}
		if err := c.Close(); err != nil || f.lastToken != 2 {
			t.Errorf("got %v after %d grants, want 2", err, f.lastToken)
		}
		f.wantAllFree()
	})
}

func TestCloseEndsACallInABatch(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.delayBatches(time.Second)
		go func() {
			if _, err := c.Lock(t.Context(), Exclusive("a/x")); !errors.Is(err, ErrClosed) || f.elapsed() != 0 {
				t.Errorf("got %v after %v", err, f.elapsed())
			}
		}()
		synctest.Wait()
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		f.wantAllFree()
		cycle(t, c, "a/x")
	})
}
