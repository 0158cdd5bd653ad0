//go:build conformance

package conformance

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"lockd/test/internal/adapter"
)

// In these scenarios, the client can open no further connection by the time of its first renewal. Its acquires must
// have left one for that.
var firstRenewalScenarios = []scenario{
	{name: "first-renewal-copy-meets-grant", run: copyMeetsGrant},
	{name: "first-renewal-wait-after-grant", run: waitAfterGrant, isForLibraries: true},
	{name: "first-renewal-wait-before-grant", run: waitBeforeGrant, isForLibraries: true},
	{name: "first-renewal-busy-at-full-proxy", run: busyClientAtFullProxy, isForLibraries: true},
	{name: "first-renewal-busy-without-descriptors", run: busyClientWithoutDescriptors, isForLibraries: true},
}

// The client stands still while its grant arrives and a copy of the acquire becomes due. If the copy takes the
// connection of the grant, cancelling it closes that.
func copyMeetsGrant(s *scene) {
	c, grant := s.startAtOneProxy(), newGate()
	var hasArrived atomic.Bool
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if !r.is("acquire") {
			return forward(r)
		}
		if hasArrived.Swap(true) {
			time.Sleep(500 * time.Millisecond) // or the response could come before the cancellation
			return forward(r)
		}
		s.proxy.isFull.Store(true)
		return grant.withhold(r, forward)
	})
	call := c.Begin(adapter.Acquire(adapter.Forever, s.lock))
	s.await("the acquire has arrived", hasArrived.Load)
	s.signal(c, syscall.SIGSTOP)
	grant.open()
	time.Sleep(1200 * time.Millisecond)
	s.signal(c, syscall.SIGCONT)
	s.requireGrant(call, s.lock)
	s.requireKept(call, s.lock)
}

// A holder waits for another lock, with requests that last longer than the TTL. Its release needs the connection
// too.
func waitAfterGrant(s *scene) {
	s.rivalTakes(s.other)
	c := s.startAtOneProxy()
	call := s.acquire(c, adapter.Forever, s.lock)
	s.proxy.isFull.Store(true)
	c.Begin(adapter.Acquire(adapter.Forever, s.other))
	s.requireKept(call, s.lock)
	s.release(call, s.lock)
}

// The wait for another lock is still connecting when the grant arrives.
func waitBeforeGrant(s *scene) {
	s.rivalTakes(s.other)
	release := s.rivalTakes(s.lock)
	c := s.startAtOneProxy()
	call := s.enqueue(c, s.lock)
	s.proxy.isFull.Store(true)
	c.Begin(adapter.Acquire(adapter.Forever, s.other))
	time.Sleep(1500 * time.Millisecond)
	release()
	s.requireGrant(call, s.lock)
	s.requireKept(call, s.lock)
}

// The holder has many idle connections when its proxy becomes full.
func busyClientAtFullProxy(s *scene) {
	_, call := s.acquireWithManyConnections()
	s.proxy.isFull.Store(true)
	s.requireKept(call, s.lock)
}

// The holder has many idle connections when it runs out of files.
func busyClientWithoutDescriptors(s *scene) {
	c, call := s.acquireWithManyConnections()
	end := s.useUpDescriptors(c)
	s.requireKept(call, s.lock)
	end()
}

// acquireWithManyConnections starts a client that waits for several locks at once, and then holds s.lock too.
func (s *scene) acquireWithManyConnections() (*adapter.Process, *adapter.Call) {
	c := s.startAtOneProxy()
	var releases []func()
	calls := make(map[string]*adapter.Call)
	for i := range 4 {
		lock := fmt.Sprint(s.other, i)
		releases = append(releases, s.rivalTakes(lock))
		calls[lock] = s.enqueue(c, lock)
	}
	for _, release := range releases {
		release()
	}
	for lock, call := range calls {
		s.requireGrant(call, lock)
	}
	return c, s.acquire(c, adapter.Forever, s.lock)
}

func (s *scene) startAtOneProxy() *adapter.Process {
	c := s.startClientAt(s.proxy.addrs[:1], shortTTL, s.cluster.credentialFiles(s.t)...)
	s.t.Cleanup(func() { s.proxy.isFull.Store(false) })
	return c
}

// signal sends a signal to the adapter's process group.
func (s *scene) signal(c *adapter.Process, signal syscall.Signal) {
	s.t.Helper()
	if err := syscall.Kill(-c.ID(), signal); err != nil {
		s.t.Fatalf("signal the client: %v", err)
	}
}
