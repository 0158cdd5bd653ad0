//go:build conformance

package conformance

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

// However many waiters die together, they delay a living one by at most two TTLs and five seconds (R47). Their network
// falls silent behind a proxy that keeps their connections open, which for the nodes is the same as a freeze. The
// client does not achieve that by polling quickly.
//
// A loaded machine makes everything late, so the scenario counts the grants to the dead, which last a TTL each.
func deadWaiters(s *scene) {
	const ttl, waiters = 2 * time.Second, 7
	const longestDelay = 2*ttl + 5*time.Second
	c, third := s.startClient(ttl), s.namespace+"/third"
	release, releaseOther := s.rivalTakes(s.lock), s.rivalTakes(s.other)
	s.rivalTakes(third)
	s.requireSlowPolling(c, third)

	var network link
	s.proxy.inject(func(r request, forward handler) (response, error) {
		return network.carry(r, func(r request) (response, error) { return s.proxy.keepOpen(r, forward) })
	})
	for range waiters {
		c.Begin(adapter.Acquire(adapter.Forever, s.lock))
	}
	superseding, reader := adapter.Acquire(adapter.Forever, s.other), adapter.Acquire(longTTL, s.other)
	superseding.Supersede, reader.IsShared = true, true
	otherKinds := []adapter.Command{
		superseding, reader, acquireAny(s.other, third), adapter.Acquire(adapter.Forever, s.other, s.namespace+"/free"),
	}
	for _, command := range otherKinds {
		c.Begin(command)
	}
	s.await("all waiters are in the queues", func() bool {
		return s.state(s.lock).QueueLength >= waiters && s.state(s.other).QueueLength >= len(otherKinds)
	})

	network.interrupt(longTTL, hang)
	diedAt := time.Now()
	release()
	s.rivalTakes(s.lock)
	if expired := s.countExpired(s.lock); time.Duration(expired)*ttl > longestDelay {
		s.t.Fatalf("dead waiters have got the lock %d times, each for %v", expired, ttl)
	}

	// A count would hide a single kind of wait that stays too long. From here on, any grant would outlast the limit.
	time.Sleep(time.Until(diedAt.Add(longestDelay - ttl)))
	releaseOther()
	s.rivalTakes(s.other)
	if expired := s.countExpired(s.other); expired > 0 {
		s.t.Fatalf("%d dead waiters have got the lock more than %v after their death", expired, longestDelay-ttl)
	}
}

// countExpired returns how many of the client's holds of a lock have expired.
func (s *scene) countExpired(lock string) (count int) {
	s.t.Helper()
	var history api.LockHistory
	s.cluster.do(s.t, client.Request{Method: http.MethodGet, Path: s.path(lock) + "/history"}, &history)
	for _, h := range history.Holds {
		if h.Owner == clientOwner && h.End == api.HoldExpired {
			count++
		}
	}
	return count
}

// requireSlowPolling has the client wait with a TTL of a second. It must send at most one request in two seconds.
func (s *scene) requireSlowPolling(c *adapter.Process, lock string) {
	const floor, window, mostOpen = 2 * time.Second, 16 * time.Second, 3
	var requests atomic.Int64
	s.proxy.inject(func(r request, forward handler) (response, error) {
		requests.Add(1)
		return forward(r)
	})
	command := adapter.Acquire(adapter.Forever, lock)
	command.TTLMillis = 1000
	call := c.Begin(command)
	s.awaitQueued(call, lock)
	began, before := time.Now(), requests.Load()
	time.Sleep(window)
	if sent, most := requests.Load()-before, int64(time.Since(began)/floor)+mostOpen; sent > most {
		s.t.Fatalf("the waiter has sent %d requests, want at most %d", sent, most)
	}
	s.awaitQueued(call, lock)
}

// A living waiter stays in the queue through an interruption of half its TTL, whenever that begins (R47). The waiters
// begin one after the other over a TTL, so an interruption meets each in another phase of its requests.
//
// A correct client has only a second to spare, which a loaded machine can take. A wrong one fails each time.
func livingWaiters(s *scene) {
	const ttl, waiters, attempts = 4 * time.Second, 8, 3
	c := s.startClient(ttl)
	s.rivalTakes(s.lock)
	var network link
	s.proxy.inject(network.carry)
	var calls []*adapter.Call
	for i := range waiters {
		command := adapter.Acquire(adapter.Forever, s.lock)
		command.Owner = fmt.Sprint("waiter ", i)
		calls = append(calls, c.Begin(command))
		time.Sleep(ttl / waiters)
	}
	// A caller that returns soon gets its old place (R43), so only watching the queue shows that it has been away.
	keepsPlaces := func(interruption fault) bool {
		var before []string
		s.await("all waiters are in the queue", func() bool {
			before = s.queue(s.lock)
			return len(before) == waiters
		})
		network.interrupt(ttl/2, interruption)
		isKept := true
		end := time.Now().Add(ttl/2 + ttl + 5*time.Second) // by then, no request from before can still hold a place
		for ; time.Now().Before(end); time.Sleep(200 * time.Millisecond) {
			if queue := s.queue(s.lock); !slices.Equal(queue, before) {
				s.log.Printf("the queue was %q, and is %q", before, queue)
				isKept = false
			}
		}
		for _, call := range calls {
			s.requireWaiting(call)
		}
		return isKept
	}
	for _, tt := range []struct {
		name         string
		interruption fault
	}{{"swallow", hang}, {"refuse", dropRequest}} {
		for attempt := 1; !keepsPlaces(tt.interruption); attempt++ {
			if attempt == attempts {
				s.t.Fatalf("a waiter has left the queue in all %d interruptions that %s requests", attempts, tt.name)
			}
		}
	}
}

// A link is a client's network, which can be interrupted. The connections that are open survive that.
type link struct {
	mu           sync.Mutex
	downUntil    time.Time
	interruption fault // of the requests that are sent until then
}

func (l *link) interrupt(length time.Duration, interruption fault) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.downUntil, l.interruption = time.Now().Add(length), interruption
}

func (l *link) state() (downFor time.Duration, interruption fault) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Until(l.downUntil), l.interruption
}

func (l *link) carry(r request, forward handler) (response, error) {
	if downFor, interruption := l.state(); downFor > 0 {
		return interruption(r, forward)
	}
	out, err := forward(r)
	downFor, _ := l.state()
	return out, errors.Join(err, newStall(downFor)(r.ctx))
}
