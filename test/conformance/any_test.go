//go:build conformance

package conformance

import (
	"fmt"
	"slices"
	"strings"

	"lockd/test/internal/adapter"
)

// A client that asks for any one of several locks reports and releases the one that it gets: from a retry, from the
// queue, and from a list of one. The slash in a name makes some clients use another route.
func anyOne(s *scene) {
	first, second := s.namespace+"/pixel-7", s.namespace+"/shelf/téléphone"
	releaseFirst := s.rivalTakes(first)
	c := s.startClient(longTTL)
	s.injectInTurn("acquire", dropResponse)
	call := c.Begin(acquireAny(first, second, first))
	s.requireGrantOfOne(call, second)
	s.release(call, second)

	s.rivalTakes(second)
	try := acquireAny(first, second)
	try.WaitMillis = new(int64(0))
	if err := s.requireNoGrant(c.Begin(try)); adapter.OutcomeOf(err) != adapter.Refused {
		s.t.Fatalf("a try ends with %v while all locks are held, want a refusal", err)
	}
	call = c.Begin(acquireAny(second, first))
	s.awaitQueued(call, first)
	s.awaitQueued(call, second)
	releaseFirst()
	s.requireGrantOfOne(call, first)
	s.release(call, first)

	call = c.Begin(acquireAny(first))
	s.requireGrantOfOne(call, first)
	s.release(call, first)
}

// A client shuffles the list for each call, and keeps that order for a retry.
func anyIsShuffled(s *scene) {
	const calls = 6 // the chance that all get the same of 64 locks is one in a billion
	var locks []string
	for i := range 64 {
		locks = append(locks, fmt.Sprint(s.namespace, "/device-", i))
	}
	c, granted := s.startClient(longTTL), make(map[string]bool)
	s.injectInTurn("acquire", dropResponse)
	for range calls {
		call := c.Begin(acquireAny(locks...))
		if _, err := call.AwaitGrant(s.ctx); err != nil {
			s.t.Fatalf("the client does not get a lock: %v", err)
		}
		_, resources := call.Slots()
		lock := s.namespace + "/" + strings.Join(resources, ",")
		s.requireGrant(call, lock)
		s.release(call, lock)
		granted[lock] = true
	}
	if len(granted) == 1 {
		s.t.Fatalf("all calls get the same lock: %v", granted)
	}
}

// A client that gives up does not keep the one lock that it was granted meanwhile.
func anyCancelled(s *scene) {
	other := s.namespace + "/other"
	s.rivalTakes(other)
	s.cancelAsGranted(noFault, acquireAny(other, s.lock))
}

func acquireAny(locks ...string) adapter.Command {
	command := adapter.Acquire(adapter.Forever, locks...)
	command.Any = true
	return command
}

// requireGrantOfOne waits for the client's grant, and checks that it reports the token and the name of this lock.
func (s *scene) requireGrantOfOne(call *adapter.Call, lock string) {
	s.t.Helper()
	s.requireGrant(call, lock)
	want := []string{strings.TrimPrefix(lock, s.namespace+"/")}
	if _, resources := call.Slots(); !slices.Equal(resources, want) {
		s.t.Fatalf("the client reports the resources %q, want %q", resources, want)
	}
}
