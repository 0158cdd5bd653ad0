//go:build conformance

package conformance

import (
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/internal/holderkind"
	"lockd/internal/scheduled"
	"lockd/test/internal/adapter"
)

// In these scenarios, a job is refused, and the node's first verdict is final. The job is skipped if another run does
// the work, and blocked if none may.

// The verdicts done and failed: a closed lock blocks a job only if its last hold has gone wrong.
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
}

// The verdict outdated: a success stands for nothing long after the caller's hold, even if its lock is still closed.
func jobAfterEarlierPeriod(s *scene) {
	const hold, margin = time.Second, 10 * time.Second
	c := s.startClient(longTTL)
	s.rivalRuns(s.lock, new(0))
	time.Sleep(hold + margin + time.Second)
	s.requireSkipped(c, s.lock)
	s.requireOutcome(s.requireNoGrant(c.Begin(adapter.Job(hold, s.lock))), adapter.Blocked, "rival", "does not stand for")
}

// The verdicts busy and silent: a holder with a TTL above a minute counts as alive until it has been silent for that TTL.
func jobBehindSilentHolder(s *scene) {
	c := s.startClient(longTTL)
	lease := s.rivalAbandons(s.lock, "exclusive")
	s.requireSkipped(c, s.lock)
	s.awaitSilence(s.lock, lease)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if strings.HasPrefix(r.url.Path, "/v1/leases") { // a token for only this lock cannot read the rival's lease
			return errorPage(http.StatusForbidden), nil
		}
		return forward(r)
	})
	s.requireBlocked(c, s.lock, "rival", "dead or cut off", "may still be working")
}

// The verdict queued: the lock has no holder, but a call that waits for several locks came first. That refuses every
// host alike.
func jobBehindWaiter(s *scene) {
	c := s.startClient(longTTL)
	finish := s.queueForBothLocks(c)
	s.requireBlocked(c, s.lock, "no run has")
	finish()
}

// queueForBothLocks has the client wait for s.lock, which is free, together with s.other, which a rival holds.
func (s *scene) queueForBothLocks(c *adapter.Process) (finish func()) {
	release := s.rivalTakes(s.other)
	waiter := c.Begin(adapter.Acquire(adapter.Forever, s.lock, s.other))
	s.awaitQueued(waiter, s.lock)
	return func() {
		release()
		s.requireGrant(waiter, s.lock, s.other)
	}
}

// The verdict no_run: a long lease is no run of the job, in any mode and beside any other holder.
func jobBehindLongLease(s *scene) {
	c := s.startClient(longTTL)
	s.holdAs("ann: freeze", s.lock, "exclusive", "14d")
	s.requireBlocked(c, s.lock, "ann: freeze", "a long lease until 2", "does not run the job")
	s.rivalAbandons(s.other, "shared")
	s.holdAs("bob: freeze", s.other, "shared", "2d")
	s.holdAs("ann: freeze", s.other, "shared", "14d")
	s.requireBlocked(c, s.other, "ann: freeze")
}

// Neither is a reader, the holder of a permit, or an unmarked lease of one day, unless the job's own hold is a day.
func jobBehindOutsider(s *scene) {
	c, daily := s.startClient(longTTL), s.lock+"-daily"
	s.rivalAbandons(s.lock, "shared")
	s.requireBlocked(c, s.lock, "rival", "does not run the job", "until 2")
	s.rivalHolds(client.Permit(s.other, 2))
	s.requireBlocked(c, s.other, "rival", "does not run the job", "until 2")
	s.holdAs("ann: migration", daily, "exclusive", "1d")
	s.requireBlocked(c, daily, "ann: migration", "does not run the job", "until 2")
	s.requireOutcome(s.requireNoGrant(c.Begin(adapter.Job(24*time.Hour, daily))), adapter.Skipped)
}

// Neither is a pause that lockd acquire has marked: however short, and whether or not the job is monitored.
func jobBehindPause(s *scene) {
	c := s.startClient(longTTL)
	acquire := func(lock string, ttl time.Duration, key, value string) (grant api.Grant) {
		body := map[string]any{"owner": "ann: pause", "ttl": ttl.String(), "metadata": map[string]string{key: value}}
		s.cluster.do(s.t, post(s.path(lock)+"/acquire", body), &grant)
		return grant
	}
	pause := func(lock string, ttl time.Duration) {
		acquire(lock, ttl, holderkind.MarkKey, holderkind.MarkUnattended(ttl))
	}
	daily, monitored := s.lock+"-daily", s.lock+"-monitored"
	pause(daily, 24*time.Hour)
	s.requireOutcome(s.requireNoGrant(c.Begin(adapter.Job(24*time.Hour, daily))), adapter.Blocked, "ann: pause")

	pause(s.lock, jobHold)
	s.requireBlocked(c, s.lock, "ann: pause", "does not run the job")
	acquire(s.other, 12*time.Hour, holderkind.MarkKey, holderkind.MarkProcess(12*time.Hour)) // a run by hand
	s.requireSkipped(c, s.other)

	run := acquire(monitored, time.Minute, api.MetadataOverdueAfter, "26h")
	s.cluster.do(s.t, post(s.path(monitored)+"/release", map[string]any{"lease": run.Lease, "exit_status": 0}), new(any))
	pause(monitored, 12*time.Hour)
	s.requireBlocked(c, monitored, "ann: pause", "does not run the job")
}

// Neither is the brief hold of lockd jobs retire.
func jobBehindRetirement(s *scene) {
	s.holdAs("ann@web-1"+scheduled.RetireActivity, s.lock, "exclusive", jobHold.String())
	s.requireBlocked(s.startClient(longTTL), s.lock, "lockd jobs retire", "does not run the job")
}

// A client acts on the member harmless, and so needs no change for a verdict of a later release.
func jobWithNewVerdict(s *scene) {
	c := s.startClient(longTTL)
	s.rivalRuns(s.lock, new(0))
	s.proxy.inject(replaceInResponses(`"verdict":"done"`, `"verdict":"new"`))
	s.requireSkipped(c, s.lock)
	s.proxy.inject(replaceInResponses(`"harmless":true,"detail":"`, `"harmless":false,"detail":"a new reason: `))
	s.requireBlocked(c, s.lock, "a new reason")
}

// Behind a proxy that drops the header, a refusal has no verdict. The other run may have died, so the job is never
// skipped, and its error names the header.
func jobWithoutVerdict(s *scene) {
	c := s.startClient(longTTL)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		r.header.Del(api.JobHeader)
		return forward(r)
	})
	s.rivalRuns(s.lock, new(0))
	s.rivalAbandons(s.other, "exclusive")
	for _, lock := range []string{s.lock, s.other} {
		err := s.requireNoGrant(c.Begin(adapter.Job(jobHold, lock)))
		outcome := adapter.OutcomeOf(err)
		hasFailed := outcome == adapter.Blocked || outcome == adapter.Failed // Java has the code no_verdict for it
		if !hasFailed || !strings.Contains(err.Error(), api.JobHeader) {
			s.t.Fatalf("the job of %s ends with %v, want a failure that names %s", lock, err, api.JobHeader)
		}
	}
}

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
