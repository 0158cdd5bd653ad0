//go:build conformance

package conformance

import (
	"fmt"
	"time"

	"lockd/test/internal/adapter"
)

// A handshake costs a node far more than a request. So once a client has seen that all nodes are slow, it gives no
// request up, and opens no more connections than it has calls.
func slowCluster(s *scene) {
	const delay, crowd = 1500 * time.Millisecond, 20 // the delay is longer than the hedge of a prompt cluster
	c := s.startClient(longTTL)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		// The delay includes the node's own time. On a busy machine, their sum could exceed even the longest hedge.
		due := time.Now().Add(delay)
		out, err := forward(r)
		time.Sleep(time.Until(due))
		return out, err
	})
	connectionsFor := func(rounds, calls int) int {
		before := s.proxy.connections.Load()
		for range rounds {
			s.tryAndRelease(c, calls)
		}
		opened := int(s.proxy.connections.Load() - before)
		s.t.Logf("%d rounds of %d calls have opened %d connections", rounds, calls, opened)
		return opened
	}
	connectionsFor(1, 1)
	if n := connectionsFor(3, 1); n > 1 {
		s.t.Errorf("calls in a row have opened %d connections, want at most 1", n)
	}
	if n := connectionsFor(2, crowd); n > crowd {
		s.t.Errorf("%d callers have opened %d connections", crowd, n)
	}
}

// tryAndRelease takes some free locks at the same time, and then releases them at the same time.
func (s *scene) tryAndRelease(c *adapter.Process, count int) {
	var calls []*adapter.Call
	for i := range count {
		calls = append(calls, c.Begin(adapter.Acquire(0, fmt.Sprint(s.lock, i))))
	}
	for _, call := range calls {
		s.enter("a try", call)
	}
	for _, call := range calls {
		call.BeginRelease()
	}
	for _, call := range calls {
		if err := call.Wait(s.ctx); err != nil {
			s.t.Fatalf("the client's release fails: %v", err)
		}
	}
}
