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

const leaderSearchTime = 1500 * time.Millisecond

// loseLeader has each batch with an operation of group 1 wait for its leader in vain, until one is elected.
func (f *batchCluster) loseLeader() (loseAgain func()) {
	var electedAt atomic.Int64
	loseAgain = func() { electedAt.Store(int64(f.elapsed() + 2*leaderSearchTime)) }
	loseAgain()
	f.onBatch = func(r *fakeRequest, b *api.BatchRequest) any {
		isInGroup := func(op api.BatchOperation) bool { return groupOf(op.Namespace) == 1 }
		if int64(f.elapsed()) < electedAt.Load() && slices.ContainsFunc(b.Operations, isInGroup) {
			time.Sleep(leaderSearchTime)
			return failAll(b, api.Unavailable)
		}
		return f.apply(r, b)
	}
	return loseAgain
}

// occupyUnknownQueues has the namespaces that are new during the next leaderSearchTime be located.
func (f *batchCluster) occupyUnknownQueues(c *Client) (wait func()) {
	f.loseLeader()
	var running sync.WaitGroup
	for i := range maxUnknownNamespaces {
		running.Go(func() { cycle(f.t, c, fmt.Sprint("a-first", i, "/x")) })
	}
	synctest.Wait()
	return running.Wait
}

func (f *batchCluster) locateBatches() []api.BatchRequest {
	return slices.DeleteFunc(f.batches(), func(b api.BatchRequest) bool { return b.Operations[0].Op != api.BatchLocate })
}

func TestLeaderlessGroupDelaysNoNewNamespace(t *testing.T) {
	const namespaces, roundTrip = 900, time.Millisecond
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.onLocate = func(_ *fakeRequest, b *api.BatchRequest) any {
			time.Sleep(roundTrip)
			return locateAll(b)
		}
		loseAgain := f.loseLeader()
		for round := range 2 { // the failures of the first round must not affect the second
			loseAgain()
			var leaderless, others sync.WaitGroup
			began, ordinary, located := f.elapsed(), len(f.sent("acquire")), len(f.locateBatches())
			for i := range namespaces {
				running := []*sync.WaitGroup{&leaderless, &others, &others}[i%3]
				running.Go(func() { cycle(t, c, fmt.Sprintf("%c%d-%d/x", 'a'+i%3, round, i)) })
			}
			others.Wait()
			const mostRequests = 1 + namespaces/api.MaxBatchOperations + 1 // the first may have a single namespace
			if waited := f.elapsed() - began; waited > mostRequests*roundTrip {
				t.Errorf("the groups with leaders have waited for %v", waited)
			}
			if n := len(f.locateBatches()) - located; n == 0 || n > mostRequests {
				t.Errorf("%d batches of locates", n)
			}
			if n := len(f.sent("acquire")) - ordinary; n > 0 {
				t.Errorf("%d acquires were not batched", n)
			}
			leaderless.Wait()
			time.Sleep(2 * leaderSearchTime)
		}
		for _, b := range f.locateBatches() {
			if b.Lane != "" || len(b.Operations) > api.MaxBatchOperations {
				t.Errorf("%d locates on the lane %q", len(b.Operations), b.Lane)
			}
		}
		f.wantAllFree()
	})
}

func TestFewNewNamespacesAreNotLocated(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		f.occupyUnknownQueues(c)()
		for i := range 2 * maxUnknownNamespaces {
			cycle(t, c, fmt.Sprint("b", i, "/x"))
		}
		if n := len(f.locateBatches()); n > 0 {
			t.Errorf("%d batches of locates", n)
		}
	})
}

func TestFailedLocateFallsBack(t *testing.T) {
	for name, tt := range map[string]struct {
		respond func() any
		delay   time.Duration
	}{
		"connection": {respond: func() any { return errConnection }},
		"hang":       {respond: func() any { return hang() }, delay: callTimeout},
		"refusal":    {respond: func() any { return problem(http.StatusForbidden, "forbidden") }},
		"no results": {respond: func() any { return struct{}{} }},
		"no group":   {respond: func() any { return &api.BatchResults{Results: []api.BatchResult{{Code: "forbidden"}}} }},
	} {
		t.Run(name, func(t *testing.T) {
			withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
				defer f.occupyUnknownQueues(c)()
				f.onLocate = func(*fakeRequest, *api.BatchRequest) any { return tt.respond() }
				var running sync.WaitGroup
				for i := range 3 {
					running.Go(func() { cycle(t, c, fmt.Sprint("b/", i)) })
				}
				if running.Wait(); f.elapsed() != tt.delay {
					t.Errorf("done after %v, want %v", f.elapsed(), tt.delay)
				}
			})
		})
	}
}

func TestCallGivesUpWhileItIsLocated(t *testing.T) {
	withBatches(t, func(t *testing.T, c *Client, f *batchCluster) {
		defer f.occupyUnknownQueues(c)()
		f.onLocate = func(*fakeRequest, *api.BatchRequest) any { return hang() }
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		if _, err := c.Lock(ctx, Exclusive("b/x")); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
		synctest.Wait()
		f.onLocate = nil
		cycle(t, c, "b/y")
		if f.elapsed() != time.Millisecond || len(f.sent("acquire")) > 0 {
			t.Errorf("the next call has waited until %v, or was not batched", f.elapsed())
		}
		if f.tokenOf("b/x") != 0 {
			t.Errorf("the cancelled call was sent")
		}
	})
}
