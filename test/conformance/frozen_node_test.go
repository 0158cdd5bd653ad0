//go:build conformance

package conformance

import (
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"lockd/client"
	"lockd/test/internal/adapter"
)

// A client waits for a hundred locks, too many for a second request each, and its node freezes. The waits still get
// the locks that become free.
func manyWaitsAtFrozenNode(s *scene) {
	const waits, stayHeld, none = 100, 10, -1
	var latest, frozen atomic.Int64 // the node of the last wait, and the frozen one
	var hasGivenUp atomic.Bool
	frozen.Store(none)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if frozen.Load() == int64(r.node) {
			return hang(r, forward)
		}
		if strings.Contains(r.url.Path+string(r.body), fmt.Sprint("shard-", waits-1)) {
			latest.Store(int64(r.node))
		}
		out, err := forward(r)
		if frozen.Load() == int64(r.node) {
			defer hasGivenUp.Store(true)
			return hang(r, forward)
		}
		return out, err
	})
	rival, names, held := s.rival(rivalWait, longTTL), make([]string, waits), make([]*client.Lock, waits)
	for i := range waits {
		var err error
		names[i] = fmt.Sprintf("%s/shard-%d", s.namespace, i)
		if held[i], err = rival.Lock(s.ctx, client.Exclusive(names[i])); err != nil {
			s.t.Fatalf("the rival: %v", err)
		}
	}
	c := s.startClient(longTTL)
	enqueueAll := func(names []string) (calls []*adapter.Call) {
		for _, name := range names {
			calls = append(calls, c.Begin(adapter.Acquire(adapter.Forever, name)))
		}
		for i, call := range calls {
			s.awaitQueued(call, names[i])
		}
		return calls
	}
	enqueueAll(names[:stayHeld]) // these keep the second requests that the client allows itself
	calls := enqueueAll(names[stayHeld:])

	frozen.Store(latest.Load())
	for _, l := range held[stayHeld:] {
		if err := l.Unlock(); err != nil {
			s.t.Fatalf("the rival's release: %v", err)
		}
	}
	s.await("the client gives up a request at the frozen node", hasGivenUp.Load)
	for i, call := range calls {
		s.requireGrant(call, names[stayHeld+i])
	}
}

// One node that hangs is no outage, even for a new client with a short limit whose first node it is. Only the client's
// requests hang, so the group has a leader.
//
// A loaded machine can exceed such a limit, so several new clients may try. A wrong one fails each time.
func shortLimitAtHungNode(s *scene) {
	const attempts = 15
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if r.node == 0 {
			return hang(r, forward)
		}
		return forward(r)
	})
	c := s.startClient(longTTL)
	for attempt := 1; ; attempt++ {
		lock := fmt.Sprint(s.lock, attempt)
		command := adapter.Acquire(time.Second, lock)
		command.MaxOutageMillis, command.Client = 500, attempt
		call := c.Begin(command)
		_, err := call.AwaitGrant(s.ctx)
		if err == nil {
			s.requireGrant(call, lock)
			return
		}
		if attempt == attempts {
			s.t.Fatalf("none of %d new clients gets a free lock: %v", attempts, err)
		}
	}
}
