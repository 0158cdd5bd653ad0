//go:build conformance

package conformance

import (
	"encoding/json"
	"net/http"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/test/internal/adapter"
)

// In these scenarios, a job runs for longer than its hold. When half of its promise is left, it raises its TTL to the
// length of the hold, and lowers it again.

const (
	// promiseTTL has a fraction, so that responses have it in milliseconds, and the hold in seconds.
	promiseTTL  = 6500 * time.Millisecond
	promiseHold = 40 * time.Second
	// promiseOutage is longer than the TTL, and leaves a client time to recover within half of the hold.
	promiseOutage = 10 * time.Second
)

// A job survives an outage after its hold, and its release then frees the lock immediately.
func jobOutageAfterHold(s *scene) {
	run := s.startJob(s.startClient(promiseTTL), adapter.Job(promiseHold, s.lock))
	var extensions atomic.Int64
	var isRaising atomic.Bool // so that retries on a slow machine count once
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if ttl := requestedTTL(r); ttl > 0 && !isRaising.Swap(ttl > promiseTTL) && ttl > promiseTTL {
			extensions.Add(1)
		}
		return forward(r)
	})
	s.outlastHold(run)
	extensionsInHold := extensions.Load()
	s.sufferOutage()
	s.requireStillRuns(run)
	if extensionsInHold > 4 { // two, and a repetition of each
		s.t.Fatalf("the client has extended its promise %d times, want once for each half of the hold", extensionsInHold)
	}
	s.release(run.Call, run.lock)
	s.requireReport(run.lock, run.token, new(0))
	if closedFor := s.state(run.lock).ClosedForMillis; closedFor > 0 {
		s.t.Fatalf("the lock is closed for %d ms after a release that follows the hold", closedFor)
	}
}

// The same holds for a job that blocks its thread from its start until after the outage.
func jobBlockedInOutageAfterHold(s *scene) {
	command := adapter.Job(promiseHold, s.lock)
	command.BusyMillis = (promiseHold + promiseOutage + promiseTTL).Milliseconds()
	run := s.startJob(s.startClient(promiseTTL), command)
	s.outlastHold(run)
	s.sufferOutage()
	s.requireStillRuns(run)
	s.release(run.Call, run.lock)
}

// A job that is cut off for good stops before the end of its extended promise. Others learn of it after its TTL.
func jobCutOffAfterExtension(s *scene) {
	otherHost := s.startClientAt(s.cluster.urls, longTTL)
	run := s.startJob(s.startClient(promiseTTL), adapter.Job(promiseHold, s.lock))
	var hasRaised, isCutOff atomic.Bool
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if isCutOff.Load() {
			return dropRequest(r, forward)
		}
		out, err := forward(r)
		if ttl := requestedTTL(r); err == nil && out.status == http.StatusOK {
			hasRaised.CompareAndSwap(false, ttl > promiseTTL)
			isCutOff.CompareAndSwap(false, ttl == promiseTTL && hasRaised.Load())
		}
		return out, err
	})
	s.awaitExtension(run, isCutOff.Load)
	cutOffAt := time.Now()
	s.requireBlocked(otherHost, run.lock, "dead or cut off")
	time.Sleep(time.Until(cutOffAt.Add(promiseHold / 2)))
	s.requireStillRuns(run)
	s.requireStopsFirst(run.Call, run.lock)
}

// A job whose extensions fail keeps its lock by keepalives, and relies on nothing more.
func jobExtensionIsLost(s *scene) {
	c := s.startClient(promiseTTL)
	run := s.startJob(c, adapter.Job(promiseHold, s.lock))
	var hasAsked atomic.Bool
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if requestedTTL(r) > promiseTTL {
			hasAsked.Store(true)
			return dropRequest(r, forward)
		}
		return forward(r)
	})
	s.awaitExtension(run, hasAsked.Load)
	time.Sleep(time.Until(run.startedAt.Add(promiseHold)))
	s.requireStillRuns(run)
	if left := s.state(run.lock).Holders[0].ExpiresInMillis; left > promiseTTL.Milliseconds() {
		s.t.Fatalf("the lease expires in %d ms, although no extension has arrived", left)
	}
	s.proxy.inject(dropRequest)
	s.requireStopsFirst(run.Call, run.lock)
}

// A job lowers its TTL although the first attempts fail.
func jobRetriesShortening(s *scene) {
	run := s.startJob(s.startClient(promiseTTL), adapter.Job(promiseHold, s.lock))
	drop := dropFor(promiseTTL)
	var hasRaised atomic.Bool
	s.proxy.inject(func(r request, forward handler) (response, error) {
		hasRaised.CompareAndSwap(false, requestedTTL(r) > promiseTTL)
		if requestedTTL(r) == promiseTTL && hasRaised.Load() {
			return drop(r, forward)
		}
		return forward(r)
	})
	s.awaitExtension(run, func() bool { return s.holderTTL() > promiseTTL })
	s.awaitOwnTTL()
	s.requireStillRuns(run)
	s.release(run.Call, run.lock)
}

// A copy of the request that raises the TTL arrives late, as from a node that was frozen. The job lowers the TTL again.
func jobExtensionArrivesLate(s *scene) {
	run := s.startJob(s.startClient(promiseTTL), adapter.Job(promiseHold, s.lock))
	var raise atomic.Pointer[request]
	var keepalivesSinceChange atomic.Int64
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if requestedTTL(r) > 0 {
			keepalivesSinceChange.Store(0)
		} else if isKeepalive(r) {
			keepalivesSinceChange.Add(1)
		}
		out, err := forward(r)
		if requestedTTL(r) > promiseTTL {
			raise.Store(&r)
		}
		return out, err
	})
	s.awaitExtension(run, func() bool { return raise.Load() != nil })
	s.awaitOwnTTL()
	// A retry of the lowering would undo the late copy, even for a client that never notices it.
	s.await("the client has finished lowering its TTL", func() bool { return keepalivesSinceChange.Load() >= 2 })
	s.await("the late copy has raised the TTL", func() bool {
		out, err := s.proxy.keepOpen(*raise.Load(), s.proxy.forward)
		return err == nil && out.status == http.StatusOK
	})
	s.awaitOwnTTL() // keepalives would renew the long TTL, so no further extension would come due and lower it
	s.release(run.Call, run.lock)
}

// However long the hold is, a job asks for ten minutes at most.
func jobPromiseIsBounded(s *scene) {
	const longestPromise = 10 * time.Minute
	var raisedTo atomic.Int64
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if ttl := requestedTTL(r); ttl > promiseTTL {
			raisedTo.Store(int64(ttl))
		}
		// To the client, it looks as if the hold were nearly over.
		return replaceInResponses(`"expires_in_ms":\d{7}`, `"expires_in_ms":60000`)(r, forward)
	})
	run := s.startJob(s.startClient(promiseTTL), adapter.Job(time.Hour, s.lock))
	s.await("the client extends its promise", func() bool { return raisedTo.Load() > 0 })
	if got := time.Duration(raisedTo.Load()); got != longestPromise {
		s.t.Fatalf("the client asks for a promise of %v, want %v", got, longestPromise)
	}
	s.release(run.Call, run.lock)
}

// requestedTTL returns the TTL that a keepalive names, or 0.
func requestedTTL(r request) time.Duration {
	var body api.MultilockKeepaliveRequest
	if !isKeepalive(r) || json.Unmarshal(r.body, &body) != nil {
		return 0
	}
	ttl, err := time.ParseDuration(body.TTL)
	if err != nil {
		return 0
	}
	return ttl
}

// skipExtensions is the flaw of a client that never raises its TTL.
func skipExtensions(r request, forward handler) (response, error) {
	if requestedTTL(r) > promiseTTL {
		return errorPage(http.StatusForbidden), nil
	}
	return forward(r)
}

// holderTTL returns the TTL of the lease that holds s.lock, or 0.
func (s *scene) holderTTL() time.Duration {
	holders := s.state(s.lock).Holders
	if len(holders) == 0 {
		return 0
	}
	return time.Duration(holders[0].TTLMillis) * time.Millisecond
}

func (s *scene) awaitOwnTTL() {
	s.t.Helper()
	s.await("the lease has the client's TTL", func() bool { return s.holderTTL() == promiseTTL })
}

// awaitExtension waits for a sign of the first extension, which is due after half of the hold.
func (s *scene) awaitExtension(run jobRun, hasBegun func() bool) {
	s.t.Helper()
	time.Sleep(time.Until(run.calledAt.Add(promiseHold / 3)))
	s.await("the client extends its promise", hasBegun)
}

// outlastHold returns when the hold is over. Until then, it checks that no promise is longer than the hold.
func (s *scene) outlastHold(run jobRun) {
	s.t.Helper()
	for ; time.Since(run.startedAt) < promiseHold; time.Sleep(time.Second) {
		for _, holder := range s.state(run.lock).Holders {
			if holder.ExpiresInMillis > promiseHold.Milliseconds() {
				s.t.Fatalf("the lease expires in %d ms, want %v at most", holder.ExpiresInMillis, promiseHold)
			}
		}
	}
}

func (s *scene) sufferOutage() {
	s.proxy.inject(dropRequest)
	time.Sleep(promiseOutage)
	s.proxy.inject(noFault)
}

func (s *scene) requireStillRuns(run jobRun) {
	s.t.Helper()
	if run.IsDone() || !s.isHeld(run.Call) {
		s.t.Fatalf("the job does not keep the lock: %v", run.Release(s.ctx))
	}
}
