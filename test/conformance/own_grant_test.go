//go:build conformance

package conformance

import (
	"regexp"
	"sync"
	"time"

	"lockd/test/internal/adapter"
)

// In these scenarios, the cluster grants a request whose response never arrives. A client that continues under another
// key takes that grant for a rival's.

// A client is not blocked by its own first attempt, whose grant an outage has hidden.
func outageHidesGrant(s *scene) {
	s.proxy.inject(hideGrants())
	s.release(s.acquire(s.startClient(longTTL), rivalWait+hidingOutage, s.lock), s.lock)
}

// The same holds for several locks.
func outageHidesMultilock(s *scene) {
	s.proxy.inject(hideGrants())
	s.release(s.acquire(s.startClient(longTTL), rivalWait+hidingOutage, s.lock, s.other), s.lock, s.other)
}

// The same holds for any one of several locks.
func outageHidesAny(s *scene) {
	s.rivalTakes(s.other)
	s.proxy.inject(hideGrants())
	command := acquireAny(s.lock, s.other)
	command.WaitMillis = new((rivalWait + hidingOutage).Milliseconds())
	call := s.startClient(longTTL).Begin(command)
	s.requireGrantOfOne(call, s.lock)
	s.release(call, s.lock)
}

// hidingOutage outlasts a try, which gives up after ten seconds, and its withdrawal, which takes five more.
const hidingOutage = 18 * time.Second

// hideGrants delivers the first acquire without its response, and then drops all requests for hidingOutage.
func hideGrants() fault {
	var mu sync.Mutex
	var end time.Time
	return func(r request, forward handler) (response, error) {
		mu.Lock()
		isFirst := end.IsZero() && r.is("acquire")
		if isFirst {
			end = time.Now().Add(hidingOutage)
		}
		isDown := time.Now().Before(end)
		mu.Unlock()
		switch {
		case isFirst:
			return dropResponse(r, forward)
		case isDown:
			return dropRequest(r, forward)
		}
		return forward(r)
	}
}

// The last request of a wait is granted but hangs, and cannot be withdrawn. The client must not report that others
// hold the locks: its job would be skipped silently.
func withdrawalFails(s *scene) {
	// The early failures make the last request outlast the wait, so that the client withdraws it.
	const wait, failFor = 8 * time.Second, 4 * time.Second
	failUntil := sync.OnceValue(func() time.Time { return time.Now().Add(failFor) })
	s.proxy.inject(func(r request, forward handler) (response, error) {
		switch {
		case !r.is("acquire"):
			return forward(r)
		case time.Now().Before(failUntil()) || r.isWithdrawal():
			return dropRequest(r, forward)
		case isTry.Match(r.body):
			return forward(r)
		}
		return newGate().withhold(r, forward)
	})
	call := s.startClient(longTTL).Begin(adapter.Acquire(wait, s.lock, s.other))
	_, err := call.AwaitGrant(s.ctx)
	if err == nil { // a client that begins with a try gets the response
		s.release(call, s.lock, s.other)
	} else if outcome := adapter.OutcomeOf(err); outcome == "" || outcome == adapter.Refused {
		s.t.Fatalf("the wait ends with %v although no rival holds a lock", err)
	}
}

var isTry = regexp.MustCompile(`"wait": ?"0m?s"`)
