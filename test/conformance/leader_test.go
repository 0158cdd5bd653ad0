//go:build conformance

package conformance

import (
	"errors"
	"sync/atomic"
	"time"

	"lockd/client"
	"lockd/test/internal/adapter"
)

func (s *scene) startLeader(ttl time.Duration) *adapter.Call {
	leader := s.startClient(ttl).Begin(adapter.Command{Op: adapter.OpLead, Locks: []string{s.lock}})
	s.await("the client leads", func() bool { return s.isHeldByClient(s.lock) })
	return leader
}

// A leader that is cut off is told to stop five seconds before its successor can start. Other holders get 0.7 s.
func leaderStopsEarly(s *scene) {
	const ttl, leastLeft = 30 * time.Second, 2500 * time.Millisecond // leaves a loaded machine three seconds
	leader := s.startLeader(ttl)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if !r.is("keepalive") {
			return forward(r)
		}
		return hang(r, forward)
	})
	if err := leader.AwaitLoss(s.ctx); err != nil {
		s.t.Fatalf("the client does not report the loss: %v", err)
	}
	holders := s.state(s.lock).Holders
	if len(holders) != 1 || holders[0].ExpiresInMillis < leastLeft.Milliseconds() {
		s.t.Fatalf("the leader has no time to stop: after its loss, the lock has the holders %+v", holders)
	}
}

// Keepalives that arrive late renew the lease of a leader that has been told to stop. So it releases the lock, but only
// after its time to stop, which work that outlives its function needs.
func leaderReleasesAfterMargin(s *scene) {
	const ttl, earliestRelease = 30 * time.Second, 29 * time.Second // the signal comes after 24.3 s
	var keepalive atomic.Pointer[request]
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if !r.is("keepalive") {
			return forward(r)
		}
		keepalive.Store(&r)
		return hang(r, forward)
	})
	c := s.startClient(ttl)
	began := time.Now()
	leader := c.Begin(adapter.Command{Op: adapter.OpLead, Locks: []string{s.lock}})
	s.await("the client tries to renew its lock", func() bool { return keepalive.Load() != nil })
	token, late := s.state(s.lock).LastToken, *keepalive.Load()
	late.ctx = s.ctx
	hasNewTerm := func() bool {
		if _, err := s.proxy.forward(late); err != nil { // so only a release can end the term
			s.t.Fatalf("the late keepalive: %v", err)
		}
		return s.state(s.lock).LastToken > token
	}
	s.await("the next term begins", hasNewTerm)
	if elapsed := time.Since(began); elapsed < earliestRelease {
		s.t.Fatalf("the leader has no time to stop: the next term begins after %v", elapsed)
	}
	if err := leader.AwaitLoss(s.ctx); err != nil {
		s.t.Fatalf("the client does not report the loss: %v", err)
	}
}

// The time to stop shrinks with the TTL, so a healthy leader keeps even a short lease.
func leaderWithShortTTL(s *scene) {
	const ttl = 6 * time.Second
	s.startLeader(ttl)
	token := s.state(s.lock).LastToken
	_, err := s.rival(2*ttl, ttl).Lock(s.ctx, client.Exclusive(s.lock))
	if !errors.Is(err, client.ErrHeld) || s.state(s.lock).LastToken != token {
		s.t.Fatalf("the leader does not keep its lock: the rival's wait ends with %v", err)
	}
}
