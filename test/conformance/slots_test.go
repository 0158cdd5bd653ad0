//go:build conformance

package conformance

import (
	"slices"
	"strings"

	"lockd/client"
	"lockd/test/internal/adapter"
)

// A client reports the slots that it holds, also if the grant comes from a retry or from the queue.
func slots(s *scene) {
	const limit = 4
	one := client.Permit(s.lock, limit)
	one.Slots = true
	release0, release1, release2 := s.rivalHolds(one), s.rivalHolds(one), s.rivalHolds(one)
	release1()

	c, command := s.startClient(longTTL), adapter.Acquire(adapter.Forever, s.lock)
	command.Limit, command.Permits = limit, 2
	s.injectInTurn("acquire", dropResponse)
	call := c.Begin(command)
	s.requireSlots(call, s.lock, []int{1, 3}, nil)
	s.release(call, s.lock)

	release0()
	command.Permits = limit
	call = c.Begin(command)
	s.awaitQueued(call, s.lock)
	release2()
	s.requireSlots(call, s.lock, []int{0, 1, 2, 3}, nil)
	s.release(call, s.lock)
}

// A client gets free resources of a pool, and none if it names another list. The slash in the name makes some clients
// use another route.
func pool(s *scene) {
	lock, phones := s.namespace+"/lab/phones", []string{"pixel-7", "pixel 8", "téléphone"}
	s.rivalHolds(client.Pool(lock, phones...))
	c, command := s.startClient(longTTL), adapter.Acquire(adapter.Forever, lock)
	command.Pool = phones
	call := c.Begin(command)
	s.requireSlots(call, lock, []int{1}, phones[1:2])
	s.release(call, lock)

	command.Permits = 2
	call = c.Begin(command)
	s.requireSlots(call, lock, []int{1, 2}, phones[1:])
	s.release(call, lock)

	command.Pool = []string{phones[1], phones[0], phones[2]}
	err := s.requireNoGrant(c.Begin(command))
	if adapter.OutcomeOf(err) != adapter.Failed || !strings.Contains(err.Error(), phones[0]) {
		s.t.Fatalf("a request with another list ends with %v, want a failure that shows the pool", err)
	}
}

// requireSlots waits for the client's grant, and checks its slots and resources, as reported and in the cluster.
func (s *scene) requireSlots(call *adapter.Call, lock string, slots []int, resources []string) {
	s.t.Helper()
	s.requireGrant(call, lock)
	gotSlots, gotResources := call.Slots()
	if !slices.Equal(gotSlots, slots) || !slices.Equal(gotResources, resources) {
		s.t.Fatalf("the client reports the slots %v and the resources %q, want %v and %q",
			gotSlots, gotResources, slots, resources)
	}
	for _, holder := range s.state(lock).Holders {
		if holder.Owner == clientOwner && !slices.Equal(holder.Slots, slots) {
			s.t.Fatalf("the client holds the slots %v, want %v", holder.Slots, slots)
		}
	}
}
