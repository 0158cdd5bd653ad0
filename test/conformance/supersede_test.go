//go:build conformance

package conformance

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"lockd/client"
	"lockd/test/internal/adapter"
)

// A client takes the place of an older request, and gives it up to a newer one, which it names.
func superseded(s *scene) {
	release := s.rivalTakes(s.lock)
	older := s.rivalSupersedes("older rival")
	call := s.beginSuperseding()
	s.awaitQueued(call, s.lock)
	s.await("the older rival has stopped waiting", older.isDone)
	if !errors.Is(older.err, client.ErrSuperseded) {
		s.t.Fatalf("the older rival's wait ends with %v, want that it is superseded", older.err)
	}
	newer := s.rivalSupersedes("newer rival")
	s.requireSuperseded(call, newer)
	s.requireNext(newer, release)
}

// A client that never receives its refusal learns of it from a retry, and its successor keeps the place.
func supersededLostResponse(s *scene) {
	release := s.rivalTakes(s.lock)
	s.proxy.inject(dropResponse)
	call := s.beginSuperseding()
	s.awaitQueued(call, s.lock)
	newer := s.rivalSupersedes("newer rival")
	s.proxy.inject(noFault)
	s.requireSuperseded(call, newer)
	s.requireNext(newer, release)
}

// Unlike in lateGrant, the client does not wait for another grant: that would cancel a newer request.
func supersedingLateGrant(s *scene) {
	g := newGate()
	s.proxy.inject(g.withhold)
	call := s.beginSuperseding()
	s.await("the cluster has granted the lock", func() bool { return s.state(s.lock).Held })
	release := s.rivalTakes(s.lock)
	newer := s.rivalSupersedes("newer rival")
	g.open()
	s.awaitGivingWay(call, newer)
	s.requireNoGrant(call)
	s.requireNext(newer, release)
}

// Of one client's calls, the last one made wins, even if the request of an earlier one is delayed.
func supersedingInOrder(s *scene) {
	release := s.rivalTakes(s.lock)
	var olderRequests atomic.Int64
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if bytes.Contains(r.body, []byte("older call")) {
			olderRequests.Add(1)
			time.Sleep(2 * time.Second)
		}
		return forward(r)
	})
	c, command := s.startClient(longTTL), adapter.Acquire(adapter.Forever, s.lock)
	command.Supersede, command.Owner = true, "older call"
	older := c.Begin(command)
	s.await("the proxy has the older request", func() bool { return olderRequests.Load() > 0 })
	command.Owner = ""
	newer := c.Begin(command)
	s.await("one of the calls has stopped waiting", func() bool { return older.IsDone() || newer.IsDone() })
	s.requireWaiting(newer)
	if err := s.requireNoGrant(older); adapter.OutcomeOf(err) != adapter.Superseded {
		s.t.Fatalf("the older call ends with %v, want the outcome %s", err, adapter.Superseded)
	}
	release()
	s.requireGrant(newer, s.lock)
}

// The older call's long requests never arrive, so the cluster cannot supersede them. It must not run afterwards.
func supersededAtHungNode(s *scene) {
	release := s.rivalTakes(s.lock)
	var olderRequests atomic.Int64
	s.proxy.inject(func(r request, forward handler) (response, error) {
		isOlder := bytes.Contains(r.body, []byte("older call")) && !r.isWithdrawal()
		if isOlder && !bytes.Contains(r.body, []byte(`"100ms"`)) {
			olderRequests.Add(1)
			return hang(r, forward)
		}
		return forward(r)
	})
	c, command := s.startClient(longTTL), adapter.Acquire(adapter.Forever, s.lock)
	command.Supersede, command.Owner = true, "older call"
	older := c.Begin(command)
	s.await("the proxy has the older request", func() bool { return olderRequests.Load() > 0 })
	command.Owner = ""
	newer := c.Begin(command)
	s.awaitQueued(newer, s.lock)
	release()
	s.requireGrant(newer, s.lock)
	s.release(newer, s.lock)
	s.proxy.inject(noFault)
	if err := s.requireNoGrant(older); adapter.OutcomeOf(err) != adapter.Superseded {
		s.t.Fatalf("the older call ends with %v, want the outcome %s", err, adapter.Superseded)
	}
}

func (s *scene) beginSuperseding() *adapter.Call {
	command := adapter.Acquire(adapter.Forever, s.lock)
	command.Supersede = true
	return s.startClient(shortTTL).Begin(command)
}

// A rivalRequest is a wait of a rival.
type rivalRequest struct {
	owner string
	done  chan struct{}
	err   error // set before done is closed
}

func (r *rivalRequest) isDone() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// rivalSupersedes returns when a rival's superseding request has reached the queue of s.lock.
func (s *scene) rivalSupersedes(owner string) *rivalRequest {
	s.t.Helper()
	want := client.Exclusive(s.lock)
	want.Supersede = true
	return s.rivalWants(owner, want)
}

// rivalQueues returns when a rival's exclusive request has reached the queue of a lock.
func (s *scene) rivalQueues(owner, lock string) *rivalRequest {
	s.t.Helper()
	return s.rivalWants(owner, client.Exclusive(lock))
}

func (s *scene) rivalWants(owner string, want client.Want) *rivalRequest {
	s.t.Helper()
	r := &rivalRequest{owner: owner, done: make(chan struct{})}
	s.t.Cleanup(func() { <-r.done }) // runs after the rival is closed
	rival := s.rival(0, longTTL)
	rival.Owner = owner
	go func() {
		defer close(r.done)
		_, r.err = rival.Lock(s.ctx, want)
	}()
	s.await("the "+owner+" has reached the queue", func() bool {
		return r.isDone() || slices.Contains(s.queue(want.Name), owner)
	})
	return r
}

// awaitGivingWay waits for the end of the client's call, which the successor must outlast.
func (s *scene) awaitGivingWay(call *adapter.Call, successor *rivalRequest) {
	s.t.Helper()
	s.await("the client has stopped waiting", func() bool {
		if successor.isDone() {
			s.requireServed(successor)
		}
		return call.IsDone() || call.WasGranted()
	})
}

func (s *scene) requireSuperseded(call *adapter.Call, successor *rivalRequest) {
	s.t.Helper()
	s.awaitGivingWay(call, successor)
	err := s.requireNoGrant(call)
	if adapter.OutcomeOf(err) != adapter.Superseded || !strings.Contains(err.Error(), successor.owner) {
		s.t.Fatalf("the wait ends with %v, want the outcome %s and the name %q", err, adapter.Superseded, successor.owner)
	}
}

// requireNext has the holder release the lock, and checks that the successor gets it.
func (s *scene) requireNext(successor *rivalRequest, release func()) {
	s.t.Helper()
	release()
	s.await("the "+successor.owner+" has stopped waiting", successor.isDone)
	s.requireServed(successor)
}

// requireServed checks the result of a request that is done.
func (s *scene) requireServed(successor *rivalRequest) {
	s.t.Helper()
	if errors.Is(successor.err, client.ErrSuperseded) {
		s.t.Fatalf("the client has cancelled its successor: %v", successor.err)
	} else if successor.err != nil {
		s.t.Fatalf("the %s: %v", successor.owner, successor.err)
	}
}
