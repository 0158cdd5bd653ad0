//go:build conformance

package conformance

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/client"
	"lockd/test/internal/adapter"
)

// Of many calls for one semaphore, only a few dozen wait at the cluster. They delay no other lock, and all get it. Each
// call keeps its time limit.
func crowd(s *scene) {
	const calls, limit, fewDozen = 120, 3, 48
	all := client.Permit(s.lock, limit)
	all.Permits = limit
	release := s.rivalHolds(all)
	c, command := s.startClient(longTTL), adapter.Acquire(adapter.Forever, s.lock)
	command.Limit = limit
	errs := make([]error, calls)
	var working sync.WaitGroup
	for i := range calls {
		call := c.Begin(command)
		working.Go(func() {
			if _, errs[i] = call.AwaitGrant(s.ctx); errs[i] == nil {
				errs[i] = call.Release(s.ctx)
			}
		})
	}
	s.await("two dozen calls are in the queue", func() bool { return s.state(s.lock).QueueLength >= 24 })
	s.release(s.acquire(c, adapter.Forever, s.other), s.other)
	command.WaitMillis = new(int64(500))
	if err := s.requireNoGrant(c.Begin(command)); adapter.OutcomeOf(err) != adapter.Refused {
		s.t.Fatalf("a brief wait behind the crowd ends with %v, want the outcome %s", err, adapter.Refused)
	}
	if queued := s.state(s.lock).QueueLength; queued > fewDozen {
		s.t.Fatalf("%d calls wait at the cluster", queued)
	}
	release()
	working.Wait()
	if err := errors.Join(errs...); err != nil {
		s.t.Fatalf("the crowd is not served: %v", err)
	}
}

// All connections break late in a wait. Its retry would last much longer, and yet the call ends with a refusal.
func waitEndsAfterRetry(s *scene) {
	const wait, breakAfter = 20 * time.Second, 16 * time.Second
	s.rivalTakes(s.lock)
	breakAt := sync.OnceValue(func() time.Time { return time.Now().Add(breakAfter) })
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if time.Now().Before(breakAt()) {
			var cancel context.CancelFunc
			r.ctx, cancel = context.WithDeadline(r.ctx, breakAt())
			defer cancel()
		}
		return forward(r)
	})
	err := s.requireNoGrant(s.startClient(longTTL).Begin(adapter.Acquire(wait, s.lock)))
	if adapter.OutcomeOf(err) != adapter.Refused {
		s.t.Fatalf("the wait ends with %v, want the outcome %s", err, adapter.Refused)
	}
}

// While a node sits on a request, another one gets it too, and the first request stays open.
func slowNode(s *scene) {
	var mu sync.Mutex
	slow := make(map[string]request) // by action: the request that has hung last
	overtaken := make(map[string]bool)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		action := "acquire"
		for _, other := range []string{"keepalive", "release"} {
			if r.is(other) {
				action = other
			}
		}
		mu.Lock()
		if first, ok := slow[action]; ok && first.ctx.Err() == nil && first.node != r.node {
			overtaken[action] = true
		}
		hangs := !overtaken[action]
		if hangs {
			slow[action] = r
		}
		mu.Unlock()
		if hangs {
			return hang(r, forward)
		}
		return forward(r)
	})
	call := s.acquire(s.startClient(2*shortTTL), 0, s.lock)
	s.await("a keepalive has reached a second node", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return overtaken["keepalive"]
	})
	s.release(call, s.lock)
}

// A client warns while it reaches no node, names each of them, and continues afterwards.
func outage(s *scene) {
	var isOver atomic.Bool
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if isOver.Load() {
			return forward(r)
		}
		time.Sleep(100 * time.Millisecond)
		return errorPage(502), nil
	})
	call := s.startClient(longTTL).Begin(adapter.Acquire(adapter.Forever, s.lock))
	warning := s.awaitWarning("still trying")
	s.requireWords(warning, s.lock, "502", strings.TrimPrefix(s.proxy.addrs[0], "http://"))
	isOver.Store(true)
	s.requireGrant(call, s.lock)
}

// awaitWarning returns the first line with a text that the client writes to standard error.
func (s *scene) awaitWarning(text string) (warning string) {
	s.t.Helper()
	s.await("the client warns", func() bool {
		for warning = range strings.Lines(s.transcript.String()) {
			if strings.Contains(warning, text) {
				return true
			}
		}
		return false
	})
	return warning
}
