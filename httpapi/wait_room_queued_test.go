package httpapi

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
	"lockd/httpapi/guard"
	"lockd/internal/overload"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// heldLock is the group of a lock that is never released. Other nodes may share it.
type heldLock struct {
	mu       sync.Mutex
	open     map[string]int // requests by key
	mostOpen int
	allOpen  int
	admitted int // waits that have entered the queue
	lost     int // waits that have left it
}

func (g *heldLock) execute(ctx context.Context, cmd *leasepb.Command) (*leasepb.Result, error) {
	key := string(cmd.Key.GetCanonicalHash())
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open[key] == 0 {
		if refusal := overload.NewWorkRefusal(ctx); refusal != nil {
			return nil, refusal
		}
		g.admitted++
	}
	g.open[key]++
	g.allOpen++
	g.mostOpen = max(g.mostOpen, g.allOpen)
	g.mu.Unlock()
	select {
	case <-time.After(time.Duration(cmd.GetAcquire().WaitMs) * time.Millisecond):
	case <-ctx.Done():
	}
	g.mu.Lock()
	g.allOpen--
	if g.open[key]--; g.open[key] == 0 && ctx.Err() == nil {
		g.lost++
	}
	return nil, &lease.LockHeldError{}
}

// A crowd waits as lockd's clients do, with overlapping requests at changing nodes.
func TestQueuedWaitsKeepTheirPlacesAtFullNodes(t *testing.T) {
	const places, crowd = 16, 40
	synctest.Test(t, func(t *testing.T) {
		group := &heldLock{open: make(map[string]int)}
		var nodes [2]*Server
		for i := range nodes {
			nodes[i] = New(Config{Config: guard.Config{Quotas: guard.Quotas{AllWaits: places}}}, &fakeService{do: group.execute})
		}
		var clients sync.WaitGroup
		end := time.Now().Add(4 * time.Minute)
		for client := range crowd {
			clients.Go(func() {
				interval := 3 * time.Second
				for turn := client; time.Now().Before(end); turn++ {
					n, completed := &node{t: t, server: nodes[turn%len(nodes)]}, make(chan struct{})
					clients.Go(func() {
						n.call("POST", acquirePath, `{"wait":"50s"}`, idempotencyHeader, fmt.Sprint(client))
						close(completed)
					})
					select {
					case <-completed:
						time.Sleep(2 * time.Second)
					case <-time.After(interval):
						interval = 24 * time.Second
					}
				}
			})
		}
		time.Sleep(time.Until(end))
		for _, n := range nodes {
			n.Drain()
		}
		clients.Wait()
		if group.lost > 0 || group.admitted < places/2 || group.mostOpen > places*len(nodes) {
			t.Errorf("%d of %d waits lost their places, with up to %d requests", group.lost, group.admitted, group.mostOpen)
		}
	})
}

func TestExpectedPlacesReturnToNewWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, keys := newWaitRoom(800), 0
		enter := func() (leave func(), isOnlyIfQueued bool) {
			keys++
			request := waitRequest{id: waitID{key: fmt.Sprint(keys)}, hasKey: true, mayOverlap: true}
			leave, isOnlyIfQueued, _ = w.enter(request, 0)
			return leave, isOnlyIfQueued
		}
		fill := func(when string, want int) {
			t.Helper()
			for got := 0; ; got++ {
				leave, isOnlyIfQueued := enter()
				defer leave()
				if isOnlyIfQueued {
					if got != want {
						t.Errorf("%s: %d new waits, want %d", when, got, want)
					}
					return
				}
			}
		}
		for range 1000 { // the lock is free
			leave, _ := enter()
			leave()
		}
		fill("a burst", 200)
		for i := range 30 {
			w.expectSuccessor(waitID{caller: fmt.Sprint(i)}, 0, time.Minute)
		}
		fill("30 have timed out", 190)
		time.Sleep(3 * time.Minute)
		fill("no successors have come", 200)
		if w.expected != 0 || len(w.overlapping) != 0 || len(w.crowds) != 0 {
			t.Errorf("after all have left: %+v", w)
		}
	})
}

func TestWithdrawalsOfKnownKeysAreNeverLimited(t *testing.T) {
	svc := &fakeService{do: func(context.Context, *leasepb.Command) (*leasepb.Result, error) {
		return nil, lease.ErrWithdrawn
	}}
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Config: guard.Config{Quotas: guard.Quotas{RequestsPerSecond: 1, AllWaits: 1}}}, svc)
		defer s.Drain()
		s.waitRoom.enter(waitRequest{}, 0)
		n := &node{t: t, server: s}
		for range 3 {
			n.call("POST", acquirePath+"?cancel=true", `{"wait":"1m"}`, idempotencyHeader, "k").wantStatus(http.StatusNoContent)
		}
	})
}

func TestFullNodeCountsItsRefusalsAsFull(t *testing.T) {
	svc := &fakeService{do: func(ctx context.Context, _ *leasepb.Command) (*leasepb.Result, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	synctest.Test(t, func(t *testing.T) {
		results, refusals := make(chan string, 2), 0
		s := New(Config{
			Config:       guard.Config{Quotas: guard.Quotas{AllWaits: 1}, CountRefusal: func(api.Quota) { refusals++ }},
			CountResults: func(_ bool, result string, _ int) { results <- result },
		}, svc)
		defer s.Drain()
		go s.Handler().ServeHTTP(httptest.NewRecorder(), localRequest("POST", acquirePath, `{"wait":"1m"}`))
		synctest.Wait()
		n := &node{t: t, server: s}
		n.call("POST", acquirePath, `{"wait":"1m"}`).wantProblem(http.StatusServiceUnavailable, "unavailable")
		if result := <-results; result != "full" || refusals != 1 {
			t.Errorf("counted as %s and as %d refusals, want full and 1", result, refusals)
		}
	})
}
