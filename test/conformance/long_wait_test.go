//go:build conformance

package conformance

import (
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"lockd/client"
	"lockd/test/internal/adapter"
)

// Only one of the client's addresses works, as with a name whose IPv6 address refuses connections. The client prefers
// another node for its next request, and must keep its place in the queue all the same.
func oneAddressLeft(s *scene) {
	var hasTimedOut, isQueued atomic.Bool
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.node != 1 {
			return response{}, errDropped
		}
		out, err := forward(r)
		if isQueued.Load() && r.is("acquire") && out.status == http.StatusConflict {
			hasTimedOut.Store(true)
		}
		return out, err
	})
	c := s.startClient(longTTL)
	release := s.rivalTakes(s.lock)
	call := s.enqueue(c, s.lock)
	isQueued.Store(true)

	s.requireStaysAhead(call, release, func() { s.await("the client's first request is over", hasTimedOut.Load) })
}

// requireStaysAhead queues a rival behind the client's call, and requires that the call is still first after meanwhile.
// release frees the lock.
func (s *scene) requireStaysAhead(call *adapter.Call, release, meanwhile func()) {
	later := s.rival(0, longTTL)
	var laterErr error
	var waiting sync.WaitGroup
	waiting.Go(func() { _, laterErr = later.Lock(s.ctx, client.Exclusive(s.lock)) })
	s.await("a rival is in the queue", func() bool { return slices.Contains(s.queue(s.lock), later.Owner) })
	meanwhile()

	release()
	s.await("the lock has a new holder", func() bool { return s.state(s.lock).Held })
	if !s.isHeldByClient(s.lock) {
		s.t.Fatalf("the client has lost its place in the queue")
	}
	s.requireGrant(call, s.lock)
	s.release(call, s.lock)
	if waiting.Wait(); laterErr != nil {
		s.t.Fatalf("the rival in the queue: %v", laterErr)
	}
}
