//go:build conformance

package conformance

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/test/internal/adapter"
)

// In these scenarios, a job meets an outage. It waits for the cluster for half its hold, at the start and again at the
// release.

// jobOutage outlasts the acquires and releases of all other calls.
const jobOutage = hidingOutage

// A job runs after an outage, unless another run has its lock by then.
func jobOutageAtStart(s *scene) {
	c := s.startClient(shortTTL)
	s.rivalTakes(s.other)
	s.proxy.inject(dropFor(jobOutage))
	second := c.Begin(adapter.Job(jobHold, s.other))
	s.finishJob(s.startJob(c, adapter.Job(jobHold, s.lock)))
	s.requireOutcome(s.requireNoGrant(second), adapter.Skipped)
}

// A job recovers its own grant, whose response an outage has hidden for longer than the TTL.
func jobOutageHidesGrant(s *scene) {
	s.proxy.inject(hideGrants())
	s.finishJob(s.startJob(s.startClient(shortTTL), adapter.Job(jobHold, s.lock)))
}

// After a longer outage, the cluster has forgotten the key of a hidden grant, and refuses the job because of it. That
// is an error, or the job would run on no host and say nothing. A holder with another owner is still another run.
func jobForgottenKey(s *scene) {
	// A client relies on a key for 90 s. The proxy changes the keys, which saves the rest of the cluster's two minutes.
	const outage = 95 * time.Second
	c := s.startClient(shortTTL)
	s.rivalTakes(s.other)
	s.proxy.inject(withoutBatches(dropResponse))
	own, other := c.Begin(adapter.Job(jobHold, s.lock)), c.Begin(adapter.Job(jobHold, s.other))
	s.await("the cluster has granted the lock", func() bool { return s.isHeldByClient(s.lock) })
	s.proxy.inject(dropRequest)
	time.Sleep(outage)
	s.requireWaiting(own)
	s.proxy.inject(withoutBatches(changeKeys))
	s.requireOutcome(s.requireNoGrant(own), adapter.Failed)
	s.requireOutcome(s.requireNoGrant(other), adapter.Skipped)
}

// A job that has given up withdraws its hidden grant even after a long outage, or that would pass for a run.
func jobWithdrawsLate(s *scene) {
	c := s.startClient(shortTTL)
	s.proxy.inject(withoutBatches(dropResponse))
	call := c.Begin(adapter.Job(jobHold, s.lock))
	s.await("the cluster has granted the lock", func() bool { return s.isHeldByClient(s.lock) })
	s.proxy.inject(dropFor(jobOutage))
	call.Cancel()
	s.requireOutcome(s.requireNoGrant(call), adapter.Failed)
	s.await("the grant is withdrawn", func() bool { return !s.isHeldByClient(s.lock) })
	s.finishJob(s.startJob(c, adapter.Job(jobHold, s.lock)))
}

// An outage that lasts is an error after half the hold, but not before ten seconds.
func jobGivesUp(s *scene) {
	c := s.startClient(shortTTL)
	s.proxy.inject(dropRequest)
	began := time.Now()
	brief, long := c.Begin(adapter.Job(time.Second, s.lock)), c.Begin(adapter.Job(2*jobOutage, s.other))
	s.requireGivesUp(brief, began.Add(10*time.Second))
	s.requireGivesUp(long, began.Add(jobOutage))
}

// The caller's limit replaces half the hold. It is at least ten seconds too.
func jobMaxOutage(s *scene) {
	c := s.startClient(shortTTL)
	s.proxy.inject(dropRequest)
	began := time.Now()
	hasty, patient := adapter.Job(jobHold, s.lock), adapter.Job(jobHold, s.other)
	hasty.MaxOutageMillis, patient.MaxOutageMillis = 1000, jobOutage.Milliseconds()
	first, second := c.Begin(hasty), c.Begin(patient)
	s.requireGivesUp(first, began.Add(10*time.Second))
	s.requireGivesUp(second, began.Add(jobOutage))
}

// No limit lets a job wait for more than half its hold, because the run of another host may be over by then.
func jobOutageOutlastsHold(s *scene) {
	c, command := s.startClient(shortTTL), adapter.Job(time.Second, s.lock)
	s.proxy.inject(dropRequest)
	command.MaxOutageMillis = time.Hour.Milliseconds()
	s.requireGivesUp(c.Begin(command), time.Now().Add(10*time.Second))
}

func (s *scene) requireGivesUp(call *adapter.Call, earliest time.Time) {
	s.t.Helper()
	const lastPause = 2 * time.Second // a client need not begin a pause that would end too late
	s.requireOutcome(s.requireNoGrant(call), adapter.Failed)
	if left := time.Until(earliest); left > lastPause {
		s.t.Fatalf("the job has given up %v too early", left)
	}
}

// The wait for the cluster can be cancelled.
func jobCancelledInOutage(s *scene) {
	s.proxy.inject(dropRequest)
	call := s.startClient(longTTL).Begin(adapter.Job(jobHold, s.lock))
	s.await("the client has sent a request", func() bool { return s.proxy.requests.Load() > 0 })
	call.Cancel()
	s.requireOutcome(s.requireNoGrant(call), adapter.Failed)
}

// Jobs end in an outage that is longer than their TTL. Their results are recorded after it, and it adds nothing to
// their holds.
func jobOutageAtRelease(s *scene) { s.releaseJobsUnder(dropFor(jobOutage)) }

// The same holds if the outage begins with the release itself, after any check that the cluster is there.
func jobOutageDuringRelease(s *scene) {
	var hasBegun atomic.Bool
	drop := dropFor(jobOutage)
	s.releaseJobsUnder(func(r request, forward handler) (response, error) {
		if !r.is("release") && !hasBegun.Load() {
			return forward(r)
		}
		hasBegun.Store(true)
		return drop(r, forward)
	})
}

// The same holds for frozen nodes, which carry out old requests when they resume. A release among those would have a
// stale lock-delay.
func jobFreezeAtRelease(s *scene) {
	end := sync.OnceValue(func() time.Time { return time.Now().Add(jobOutage) })
	var inOrder sync.Mutex
	s.releaseJobsUnder(func(r request, forward handler) (response, error) {
		inOrder.Lock()
		defer inOrder.Unlock()
		time.Sleep(time.Until(end()))
		return s.proxy.keepOpen(r, forward)
	})
}

// releaseJobsUnder lets one job succeed and one fail in an outage.
func (s *scene) releaseJobsUnder(outage fault) {
	c := s.startClient(shortTTL)
	good, bad := s.startJob(c, s.jobThat(adapter.Returns)), s.startJob(c, s.jobThat(adapter.Raises))
	s.proxy.inject(outage)
	bad.BeginRelease()
	s.finishJob(good)
	s.requireOutcome(bad.Wait(s.ctx), adapter.Raised)
	s.requireFailureRecorded(bad.lock)
	s.requireRestOfHold(bad)
}

// If no node confirms the release, a success stays one, with a warning, and an error still reaches the caller.
func jobUnconfirmedRelease(s *scene) {
	c := s.startClient(longTTL)
	start := func(ending adapter.Ending) jobRun {
		command := s.jobThat(ending)
		command.HoldMillis = jobOutage.Milliseconds()
		return s.startJob(c, command)
	}
	good, bad := start(adapter.Returns), start(adapter.Raises)
	s.proxy.inject(dropRequest)
	bad.BeginRelease()
	s.requireOutcome(good.Release(s.ctx), adapter.OK)
	s.requireOutcome(bad.Wait(s.ctx), adapter.Raised)
	s.await("the client has warned", func() bool { return strings.Contains(s.stderr.String(), good.lock) })
}

// dropFor drops all requests for some time from the first one.
func dropFor(outage time.Duration) fault {
	end := sync.OnceValue(func() time.Time { return time.Now().Add(outage) })
	return func(r request, forward handler) (response, error) {
		if time.Now().Before(end()) {
			return dropRequest(r, forward)
		}
		return forward(r)
	}
}
