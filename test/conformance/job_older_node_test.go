//go:build conformance

package conformance

import (
	"net/http"

	"lockd/test/internal/adapter"
)

// In these scenarios, a job is refused by a node that sends no verdict, so the client needs rules of its own. A client
// that supports only nodes since v0.8.0 leaves them out.

// withoutVerdicts plays a scenario at nodes that ignore the header for a verdict.
func withoutVerdicts(scenario func(*scene)) func(*scene) {
	return func(s *scene) {
		s.proxy.dropsJobHeader.Store(true)
		scenario(s)
	}
}

// The client retries the read of the history, and takes a closed lock without one for a success.
func olderNodeAfterOtherRuns(s *scene) {
	jobAfterOtherRuns(s)
	c := s.startClient(longTTL)
	s.injectInTurn("history", dropRequest, dropResponse)
	s.requireSkipped(c, s.lock+"-succeeded")
	s.proxy.inject(replaceInResponses(`"holds":\[`, `"holds":[],"hidden":[`))
	s.requireSkipped(c, s.lock+"-failed")
}

// To the client, only an exclusive holder can be silent, and only if both its times are known.
func olderNodeWithSilentHolder(s *scene) {
	jobBehindSilentHolder(s)
	c := s.startClient(longTTL)
	s.awaitSilence(s.other, s.rivalAbandons(s.other, "shared"))
	s.requireSkipped(c, s.other)
	for _, unknown := range []string{"heard_ms", "ttl_ms"} {
		s.proxy.inject(hideMember(unknown))
		s.requireSkipped(c, s.lock)
	}
}

// A reservation may be that of another run.
func olderNodeWithWaiter(s *scene) {
	c := s.startClient(longTTL)
	finish := s.queueForBothLocks(c)
	s.requireBlocked(c, s.lock, "no run has")
	s.proxy.inject(replaceInResponses(`"queue_length":`, `"reserved":true,"queue_length":`))
	s.requireSkipped(c, s.lock)
	finish()
}

// A holder with a TTL of a day may be a run. The end of a long lease may be unknown.
func olderNodeWithLongLease(s *scene) {
	jobBehindLongLease(s)
	c, daily := s.startClient(longTTL), s.lock+"-daily"
	s.holdAs("rival", daily, "exclusive", "1d")
	s.requireSkipped(c, daily)
	s.proxy.inject(hideMember("expires_in_ms"))
	s.requireBlocked(c, s.lock, "ann: freeze", "end is unknown")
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
