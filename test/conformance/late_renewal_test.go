//go:build conformance

package conformance

import (
	"errors"
	"sync/atomic"
	"time"

	"lockd/client"
	"lockd/test/internal/adapter"
)

// lateBy is longer than the three seconds after which some clients retry a renewal.
const lateBy = 4 * time.Second

// Every renewal succeeds at the node, and its response is late. Holders keep their locks, with one address or several.
func lateRenewals(s *scene) {
	const ttl = 30 * time.Second // leaves a loaded machine 15 s for each renewal
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.is("keepalive") {
			return respondLate(r, forward)
		}
		return forward(r)
	})
	calls := make(map[string]*adapter.Call)
	calls[s.other] = s.acquire(s.startClientAt(s.proxy.addrs[:1], ttl), adapter.Forever, s.other)
	calls[s.lock] = s.acquire(s.startClient(ttl), adapter.Forever, s.lock)

	_, err := s.rival(ttl+time.Second, ttl).Lock(s.ctx, client.Exclusive(s.lock))
	if !errors.Is(err, client.ErrHeld) {
		s.t.Fatalf("the rival's wait ends with %v, want %v", err, client.ErrHeld)
	}
	for lock, call := range calls {
		if !s.isHeld(call) {
			s.t.Fatalf("the client does not keep %s: %v", lock, call.Release(s.ctx))
		}
		s.release(call, lock)
	}
}

// One renewal succeeds late, and no other reaches a node. A client that counted the TTL from the response would still
// work when the lease expires.
func lateRenewalCountsFromRequest(s *scene) {
	c := s.startClient(shortTTL)
	s.proxy.inject(onlyFirstRenewal(respondLate))
	s.requireStopsFirst(s.acquire(c, adapter.Forever, s.lock), s.lock)
}

// A success arrives after the client has reported the loss, while the lease is still alive. The lock stays lost.
func lateRenewalAfterLoss(s *scene) {
	c, renewal := s.startClient(shortTTL), newGate()
	s.proxy.inject(onlyFirstRenewal(renewal.withhold))
	call := s.acquire(c, adapter.Forever, s.lock)
	if err := call.AwaitLoss(s.ctx); err != nil {
		s.t.Fatalf("the client does not report the loss: %v", err)
	}
	renewal.open()
	s.await("the lease has ended", func() bool {
		if s.isHeld(call) {
			s.t.Fatalf("the client holds a lock again that it has reported as lost")
		}
		return !s.isHeldByClient(s.lock)
	})
	s.requireHasStopped(call)
}

func respondLate(r request, forward handler) (response, error) {
	out, err := forward(r)
	time.Sleep(lateBy)
	return out, err
}

// onlyFirstRenewal applies a fault to the first keepalive. All later ones hang.
func onlyFirstRenewal(first fault) fault {
	var isMet atomic.Bool
	return func(r request, forward handler) (response, error) {
		if !r.is("keepalive") {
			return forward(r)
		}
		if isMet.Swap(true) {
			return hang(r, forward)
		}
		return first(r, forward)
	}
}
