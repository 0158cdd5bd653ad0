//go:build conformance

package conformance

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// In these scenarios, the cluster stalls during an acquire for about a TTL, and is healthy afterwards. The client must
// get the lock and keep it. Its call supersedes, because it then cannot hide a mistake by starting over.

// The grant arrives with too little time for a keepalive.
func grantBeforeDeadline(s *scene) { s.requireOutlastsStall(stallRequests(shortTTL * 93 / 100)) }

// The grant arrives after its deadline, but its lease has only just begun.
func grantAfterDeadline(s *scene) { s.requireOutlastsStall(stallRequests(shortTTL * 105 / 100)) }

// The grant arrives with less time than the grace period of lockd run, and a retry would not get more.
func agedGrant(s *scene) { s.requireOutlastsStall(stallResponses(shortTTL * 3 / 4)) }

// requireOutlastsStall applies a fault to the acquires, and requires that the client keeps its grant over two renewals.
func (s *scene) requireOutlastsStall(stall fault) {
	var keepalives atomic.Int64
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.is("acquire") {
			return stall(r, forward)
		}
		if r.is("keepalive") {
			defer keepalives.Add(1)
		}
		return forward(r)
	})
	call := s.beginSuperseding()
	s.requireGrant(call, s.lock)
	s.await("the client has renewed twice, or given up", func() bool { return keepalives.Load() >= 2 || call.IsDone() })
	s.release(call, s.lock)
}

// stallRequests holds back all requests for some time from the first one.
func stallRequests(length time.Duration) fault {
	wait := newStall(length)
	return func(r request, forward handler) (response, error) {
		if err := wait(r.ctx); err != nil {
			return response{}, err
		}
		return forward(r)
	}
}

// stallResponses holds back all responses for some time from the first one.
func stallResponses(length time.Duration) fault {
	wait := newStall(length)
	return func(r request, forward handler) (response, error) {
		out, forwardErr := forward(r)
		if err := wait(r.ctx); err != nil {
			return response{}, err
		}
		return out, forwardErr
	}
}

// newStall returns a function that blocks until length has passed since its first call.
func newStall(length time.Duration) func(context.Context) error {
	end := sync.OnceValue(func() time.Time { return time.Now().Add(length) })
	return func(ctx context.Context) error {
		select {
		case <-time.After(time.Until(end())):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
