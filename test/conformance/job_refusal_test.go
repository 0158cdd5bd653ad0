//go:build conformance

package conformance

import (
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/scheduled"
	"lockd/test/internal/adapter"
)

// In these scenarios, a job is refused. It is skipped if another run does the work, and blocked if none may.

// A closed lock blocks a job only if its last hold is known to have gone wrong.
func jobAfterOtherRuns(s *scene) {
	c := s.startClient(longTTL)
	succeeded, untold, failed, forced := s.lock+"-succeeded", s.lock+"-untold", s.lock+"-failed", s.lock+"-forced"
	s.rivalRuns(succeeded, new(0))
	s.requireSkipped(c, succeeded)
	s.rivalRuns(untold, nil)
	s.requireSkipped(c, untold)
	s.rivalRuns(failed, new(3))
	s.requireBlocked(c, failed, "rival")
	s.rivalAbandons(forced, "exclusive")
	s.closeByForce(forced)
	s.requireBlocked(c, forced, "rival", "held the lock from")

	s.injectInTurn("history", dropRequest, dropResponse)
	s.requireSkipped(c, succeeded)
	s.proxy.inject(replaceInResponses(`"holds":\[`, `"holds":[],"hidden":[`))
	s.requireSkipped(c, failed)
}

// An exclusive holder that has been silent for longer than its own TTL blocks a job. All others count as alive.
func jobBehindSilentHolder(s *scene) {
	c := s.startClient(longTTL)
	exclusive, shared := s.rivalAbandons(s.lock, "exclusive"), s.rivalAbandons(s.other, "shared")
	s.requireSkipped(c, s.lock) // until its first renewal, a job's TTL is its hold
	s.awaitSilence(s.lock, exclusive)
	s.awaitSilence(s.other, shared)

	s.proxy.inject(func(r request, forward handler) (response, error) {
		if strings.HasPrefix(r.url.Path, "/v1/leases") { // a token for only this lock cannot read the rival's lease
			return errorPage(http.StatusForbidden), nil
		}
		return forward(r)
	})
	s.requireBlocked(c, s.lock, "rival", "dead or cut off", "may still be working")
	s.requireSkipped(c, s.other)

	for _, unknown := range []string{"heard_ms", "ttl_ms"} { // as after a change of leader, and at an older node
		s.proxy.inject(hideMember(unknown))
		s.requireSkipped(c, s.lock)
	}
}

// A job is blocked if its lock has no holder, but a call that waits for several locks came first: that refuses every
// host alike. A reservation may be that of another run.
func jobBehindWaiter(s *scene) {
	c := s.startClient(longTTL)
	release := s.rivalTakes(s.other)
	waiter := c.Begin(adapter.Acquire(adapter.Forever, s.lock, s.other))
	s.awaitQueued(waiter, s.lock)
	s.requireBlocked(c, s.lock, "no run has")
	s.proxy.inject(replaceInResponses(`"queue_length":`, `"reserved":true,"queue_length":`))
	s.requireSkipped(c, s.lock)
	release()
	s.requireGrant(waiter, s.lock, s.other)
}

// A long lease is no run of the job, in any mode and beside any other holder. A run with the longest hold is one.
func jobBehindLongLease(s *scene) {
	c := s.startClient(longTTL)
	daily := s.lock + "-daily"
	s.holdAs("rival", daily, "exclusive", "1d")
	s.requireSkipped(c, daily)

	s.holdAs("ann: freeze", s.lock, "exclusive", "14d")
	s.requireBlocked(c, s.lock, "ann: freeze", "a long lease until 2", "does not run the job")
	s.rivalAbandons(s.other, "shared")
	s.holdAs("bob: freeze", s.other, "shared", "2d")
	s.holdAs("ann: freeze", s.other, "shared", "14d")
	s.requireBlocked(c, s.other, "ann: freeze")

	s.proxy.inject(hideMember("expires_in_ms"))
	s.requireBlocked(c, s.lock, "ann: freeze", "end is unknown")
}

// The brief hold of lockd jobs retire is no run of the job.
func jobBehindRetirement(s *scene) {
	s.holdAs("ann@web-1"+scheduled.RetireActivity, s.lock, "exclusive", jobHold.String())
	s.requireBlocked(s.startClient(longTTL), s.lock, "lockd jobs retire", "does not run the job")
}

// A job also runs once at a node that has no reports, no history and no keepalive that names its grants.
func jobAtOlderNode(s *scene) {
	s.proxy.hasOlderNode.Store(true)
	s.proxy.inject(withoutBatches(func(r request, forward handler) (response, error) {
		if r.is("history") || r.url.Path == "/v1/multilock/keepalive" {
			r.url.Path, r.url.RawPath = "/v1/multilock/unknown", ""
		}
		return refuseReports(r, forward)
	}))
	c := s.startClient(longTTL)
	outcomes := map[adapter.Ending]adapter.Outcome{adapter.Returns: adapter.OK, adapter.Raises: adapter.Raised}
	for ending, want := range outcomes {
		run := s.startJob(c, s.jobThat(ending))
		s.requireOutcome(run.Release(s.ctx), want)
		s.requireRestOfHold(run)
		s.requireSkipped(c, run.lock)
	}
}

// A job that cannot read how the last run ended does not assume that it succeeded. A proxy's 404 is no older node.
func jobWithoutHistory(s *scene) {
	c := s.startClient(longTTL)
	s.rivalRuns(s.lock, new(0))
	notFound := func(request, handler) (response, error) { return errorPage(http.StatusNotFound), nil }
	for _, fail := range []fault{hang, notFound} {
		s.proxy.inject(func(r request, forward handler) (response, error) {
			if r.is("history") {
				return fail(r, forward)
			}
			return forward(r)
		})
		s.requireBlocked(c, s.lock)
	}
}

// hideMember renames a member in all responses, so that the client finds it absent.
func hideMember(name string) fault { return replaceInResponses(`"`+name+`":`, `"hidden":`) }

// rivalRuns leaves a lock closed for jobHold, after a release with this status or none.
func (s *scene) rivalRuns(lock string, status *int) {
	s.t.Helper()
	l, err := s.rival(rivalWait, longTTL).LockWith(s.ctx, client.Options{Hold: jobHold}, client.Exclusive(lock))
	if err != nil {
		s.t.Fatalf("the rival: %v", err)
	}
	if err := l.UnlockWith(s.ctx, client.UnlockOptions{ExitStatus: status}); err != nil {
		s.t.Fatalf("the rival's release: %v", err)
	}
}

// rivalAbandons acquires a lock for jobHold, and returns its lease, which nobody renews.
func (s *scene) rivalAbandons(lock, mode string) (lease string) {
	s.t.Helper()
	return s.holdAs("rival", lock, mode, jobHold.String())
}

func (s *scene) holdAs(owner, lock, mode, ttl string) (lease string) {
	s.t.Helper()
	var grant api.Grant
	body := map[string]string{"owner": owner, "mode": mode, "ttl": ttl}
	s.cluster.do(s.t, post(s.path(lock)+"/acquire", body), &grant)
	return grant.Lease
}

// awaitSilence gives a lease a short TTL, as the first renewal of a job does, and waits until that has passed.
func (s *scene) awaitSilence(lock, lease string) {
	s.t.Helper()
	const ttl = 2 * time.Second
	s.cluster.do(s.t, post(s.path(lock)+"/keepalive", api.LockKeepaliveRequest{Lease: lease, TTL: ttl.String()}), nil)
	s.await("the holder of "+lock+" is silent", func() bool {
		heard := s.state(lock).Holders[0].HeardMillis
		return heard != nil && *heard > ttl.Milliseconds()
	})
}

// closeByForce takes a lock away, and keeps it closed for the rest of the test.
func (s *scene) closeByForce(lock string) {
	s.t.Helper()
	body := api.ForceReleaseRequest{Reason: "the job hangs", LockDelay: longTTL.String()}
	s.cluster.do(s.t, post(s.path(lock)+"/force-release", body), nil)
}
