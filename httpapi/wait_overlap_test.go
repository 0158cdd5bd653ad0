package httpapi

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"lockd/httpapi/guard"
)

// overlappingCrowd waits for a lock that is never released, with the requests that R47 describes.
type overlappingCrowd struct {
	size, nodes int
	quotas      guard.Quotas
	wait        time.Duration // of each request
	arrival     time.Duration // within which the clients begin
}

// run returns the group, and the highest WaitUsage of a node at the end.
func (c overlappingCrowd) run(t *testing.T) (group *heldLock, usage float64) {
	group = &heldLock{open: make(map[string]int)}
	var nodes []*node
	for range c.nodes {
		server := New(Config{Config: guard.Config{Quotas: c.quotas}}, &fakeService{do: group.execute})
		nodes = append(nodes, &node{t: t, server: server})
	}
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for client := range c.size {
		clients.Go(func() { c.keepWaiting(ctx, client, nodes) })
	}
	time.Sleep(20 * c.wait)
	stop()
	for _, n := range nodes {
		usage = max(usage, n.server.WaitUsage())
		n.server.Drain()
	}
	clients.Wait()
	return group, usage
}

func (c overlappingCrowd) keepWaiting(ctx context.Context, client int, nodes []*node) {
	const retryPause = 2 * time.Second
	interval := c.wait - min(c.wait/2+500*time.Millisecond, 16*time.Second)
	body := fmt.Sprintf(`{"wait":"%v"}`, c.wait)
	var requests sync.WaitGroup
	defer requests.Wait()
	time.Sleep(time.Duration(rand.New(rand.NewPCG(1, uint64(client))).Int64N(int64(c.arrival))))
	for turn := client; ctx.Err() == nil; turn++ {
		completed := make(chan struct{})
		requests.Go(func() {
			nodes[turn%len(nodes)].call("POST", acquirePath, body, idempotencyHeader, fmt.Sprint(client))
			close(completed)
		})
		select {
		case <-completed:
			time.Sleep(retryPause)
		case <-time.After(interval):
		}
	}
}

// requestWaits belong to TTLs of 1 s, 10 s, 30 s and a minute.
var requestWaits = []time.Duration{5 * time.Second, 13 * time.Second, 33 * time.Second, 50 * time.Second}

func forEachCrowd(t *testing.T, check func(t *testing.T, c overlappingCrowd)) {
	for _, wait := range requestWaits {
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprintf("%v at %d nodes", wait, nodes), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { check(t, overlappingCrowd{nodes: nodes, wait: wait}) })
			})
		}
	}
}

func TestR47QueuedWaitsContinueAtFullNodes(t *testing.T) {
	const places = 64
	forEachCrowd(t, func(t *testing.T, c overlappingCrowd) {
		c.quotas.AllWaits, c.size, c.arrival = places, places*c.nodes, time.Second
		if group, _ := c.run(t); group.lost > 0 || group.admitted < c.size/8 || group.mostOpen > c.size {
			t.Errorf("%d of %d waits lost their places, with up to %d requests",
				group.lost, group.admitted, group.mostOpen)
		}
	})
}

// The manual's table of capacity counts on about three places for each waiter, whatever its TTL.
func TestR47WaiterTakesAboutThreePlaces(t *testing.T) {
	const places = 256
	forEachCrowd(t, func(t *testing.T, c overlappingCrowd) {
		c.quotas.AllWaits, c.size, c.arrival = places, 30*c.nodes, c.wait
		group, usage := c.run(t)
		each := usage * float64(newWaitRoom(places).placesForNewWaits()) / 30
		if group.lost > 0 || group.admitted != c.size || each > 3.6 {
			t.Errorf("%d waits are queued, %d lost their places, and each takes %.1f", group.admitted, group.lost, each)
		}
	})
}

func TestR47QueuedWaitsContinueAtTheCallersQuota(t *testing.T) {
	const quota = 6
	for _, wait := range requestWaits {
		synctest.Test(t, func(t *testing.T) {
			c := overlappingCrowd{size: 3 * quota, nodes: 1, wait: wait, arrival: wait}
			c.quotas.Waits = quota
			if group, _ := c.run(t); group.lost > 0 || group.admitted != quota {
				t.Errorf("requests of %v: %d of %d waits lost their places", wait, group.lost, group.admitted)
			}
		})
	}
}

func TestOneKeyCannotEvadeTheCallersQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		group := &heldLock{open: make(map[string]int)}
		s := New(Config{Config: guard.Config{Quotas: guard.Quotas{Waits: 1}}}, &fakeService{do: group.execute})
		defer s.Drain()
		n := &node{t: t, server: s}
		send := func(key string) *answered {
			return n.call("POST", acquirePath, `{"wait":"5s"}`, idempotencyHeader, key)
		}
		for _, key := range []string{"first", "after the first has ended"} {
			var requests sync.WaitGroup
			for range maxOverlappingRequests {
				requests.Go(func() { send(key).wantStatus(http.StatusConflict) })
			}
			synctest.Wait()
			send(key).wantStatus(http.StatusTooManyRequests)
			send("another").wantStatus(http.StatusTooManyRequests)
			requests.Wait()
		}
	})
}
