//go:build conformance

package conformance

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"lockd/api"
	"lockd/test/internal/adapter"
)

// In these scenarios, a job is refused with the verdict pending. It reads the lock until the verdict is final (R48).

// followedTTL is the greatest TTL for which a job waits. It outlasts the scenarios.
const followedTTL = time.Minute

// pendingJob is a refused job, and the run that it waits for.
type pendingJob struct {
	*adapter.Call
	lock, lease string
}

// followRival has a rival start a run with a TTL, and returns when the client has asked twice whether it is alive.
// From then on, the test fails if the client acquires the lock again.
func (s *scene) followRival(c *adapter.Process, lock string, ttl, hold time.Duration) pendingJob {
	s.t.Helper()
	job := pendingJob{lock: lock, lease: s.rivalAbandons(lock, "exclusive")}
	var rechecks atomic.Int64
	// The rival renews only when the first request arrives, or a slow start of the client would use up the TTL.
	rival := job
	renew := sync.OnceFunc(func() { s.renew(rival, ttl) })
	s.proxy.inject(func(r request, forward handler) (response, error) {
		renew()
		if r.is("acquire") && !r.isWithdrawal() && rechecks.Load() > 1 { // a second copy of the first may come late
			s.t.Errorf("the refused job has acquired %s again", lock)
		}
		out, err := forward(r)
		if isRecheck(r) {
			rechecks.Add(1)
		}
		return out, err
	})
	job.Call = c.Begin(adapter.Job(hold, lock))
	s.await("the client has asked for the verdict again", func() bool {
		hasEnded := job.IsDone()
		if hasEnded && rechecks.Load() == 0 {
			s.t.Fatalf("the job has ended with %v, want it to wait for a verdict", job.Wait(s.ctx))
		}
		return hasEnded || rechecks.Load() >= 2
	})
	return job
}

func isRecheck(r request) bool {
	return r.method == http.MethodGet && r.header.Get(api.JobHeader) != ""
}

func (s *scene) renew(job pendingJob, ttl time.Duration) {
	body := api.LockKeepaliveRequest{Lease: job.lease, TTL: ttl.String()}
	if err := s.cluster.try(s.t, post(s.path(job.lock)+"/keepalive", body), nil); err != nil {
		s.t.Errorf("renew the rival's lease: %v", err)
	}
}

// renewUntilVerdict renews the rival's lease each second, until the job has ended. One renewal is not enough on a busy
// machine, because the leader that knows of it may be replaced before the job asks (R48).
func (s *scene) renewUntilVerdict(job pendingJob) {
	s.t.Helper()
	var renewedAt time.Time
	s.await("the job has its verdict", func() bool {
		if time.Since(renewedAt) >= time.Second {
			s.renew(job, followedTTL)
			renewedAt = time.Now()
		}
		return job.IsDone()
	})
}

// endRun releases the rival's lock. query has the parameters of the release.
func (s *scene) endRun(job pendingJob, query string) {
	s.t.Helper()
	s.cluster.do(s.t, post(s.path(job.lock)+"/release?"+query, map[string]string{"lease": job.lease}), nil)
}

// A job is skipped once the holder has renewed its lease, and not before.
func jobAwaitsRenewal(s *scene) {
	job := s.followRival(s.startClient(longTTL), s.lock, followedTTL, jobHold)
	s.requireWaiting(job.Call)
	s.renewUntilVerdict(job)
	s.requireOutcome(s.requireNoGrant(job.Call), adapter.Skipped)
}

// A job that is restarted right after a crash is blocked, although the dead run was heard from a moment before.
func jobAfterCrash(s *scene) {
	job := s.followRival(s.startClient(longTTL), s.lock, shortTTL, jobHold)
	s.requireOutcome(s.requireNoGrant(job.Call), adapter.Blocked, "rival", "dead or cut off")
}

// A run that ends during the wait is judged by its result, even if that frees the lock. The job does not take it.
func jobAwaitsResult(s *scene) {
	c := s.startClient(longTTL)
	job := s.followRival(c, s.lock, followedTTL, jobHold)
	s.endRun(job, "exit_status=0")
	s.requireOutcome(s.requireNoGrant(job.Call), adapter.Skipped)

	job = s.followRival(c, s.other, followedTTL, jobHold)
	s.endRun(job, "exit_status=3")
	s.requireOutcome(s.requireNoGrant(job.Call), adapter.Blocked, "rival", "status 3")
}

// The verdict unknown: a holder that ends without a record does not stand for the job.
func jobAfterUnrecordedRun(s *scene) {
	job := s.followRival(s.startClient(longTTL), s.lock, followedTTL, jobHold)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		// No hold has this token, as if the history had forgotten the run.
		r.header.Set(api.JobHeader, r.header.Get(api.JobHeader)+",token=9007199254740991")
		return forward(r)
	})
	s.awaitNextRequest()
	s.endRun(job, "")
	s.requireOutcome(s.requireNoGrant(job.Call), adapter.Blocked, "no record")
}

// awaitNextRequest returns when all of the client's requests meet the newest fault.
func (s *scene) awaitNextRequest() {
	before := s.proxy.requests.Load()
	s.await("the client sends a request", func() bool { return s.proxy.requests.Load() > before })
}

// The wait survives an outage, and a node that sends no verdict.
func jobRecheckInOutage(s *scene) {
	job := s.followRival(s.startClient(longTTL), s.lock, followedTTL, jobHold)
	var seen atomic.Int64
	drop := dropFor(jobOutage)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if seen.Add(1) == 1 {
			r.header.Del(api.JobHeader)
			return forward(r)
		}
		return drop(r, forward)
	})
	s.await("the outage has begun", func() bool {
		s.requireWaiting(job.Call)
		return seen.Load() > 1
	})
	s.renewUntilVerdict(job)
	s.requireOutcome(s.requireNoGrant(job.Call), adapter.Skipped)
}

// A job that gets no verdict within its outage limit does not assume that the holder is alive.
func jobRecheckGivesUp(s *scene) {
	job := s.followRival(s.startClient(longTTL), s.lock, followedTTL, time.Second)
	s.proxy.inject(dropRequest)
	s.requireOutcome(s.requireNoGrant(job.Call), adapter.Blocked, "cannot tell")
}

// The wait can be cancelled. The job is then neither skipped nor blocked.
func jobRecheckCancelled(s *scene) {
	job := s.followRival(s.startClient(longTTL), s.lock, followedTTL, jobHold)
	job.Cancel()
	s.requireOutcome(s.requireNoGrant(job.Call), adapter.Failed)
}

func isKeepalive(r request) bool { return strings.HasSuffix(r.url.Path, "/keepalive") }

// A job's lease gets its own TTL before the work starts. Until then, others could not notice its death.
func jobShortensLease(s *scene) {
	c := s.startClient(longTTL)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if isKeepalive(r) {
			time.Sleep(time.Second / 2) // so that a client which does not wait for the response is first
		}
		return forward(r)
	})
	call := c.Begin(adapter.Job(2*longTTL, s.lock))
	s.requireGrant(call, s.lock)
	if ttl := s.state(s.lock).Holders[0].TTLMillis; ttl != longTTL.Milliseconds() {
		s.t.Fatalf("the job has started while its lease has a TTL of %d ms, want %v", ttl, longTTL)
	}
	s.release(call, s.lock)
}

// An outage right after the grant does not cancel the run. The lease gets its TTL afterwards.
func jobOutageAfterGrant(s *scene) {
	c := s.startClient(shortTTL)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if isKeepalive(r) {
			return dropRequest(r, forward)
		}
		return forward(r)
	})
	run := s.startJob(c, adapter.Job(jobHold, s.lock))
	s.proxy.inject(noFault)
	s.await("the lease has the client's TTL", func() bool {
		return s.state(run.lock).Holders[0].TTLMillis == shortTTL.Milliseconds()
	})
	s.finishJob(run)
}

// A job that is cancelled between its grant and its start does not run, and lets another host have the lock.
func jobCancelledBeforeStart(s *scene) {
	c := s.startClient(longTTL)
	calls := make(chan *adapter.Call, 1)
	s.proxy.inject(func(r request, forward handler) (response, error) {
		if !isKeepalive(r) {
			return forward(r)
		}
		call := <-calls
		calls <- call
		call.Cancel()
		return hang(r, forward)
	})
	call := c.Begin(adapter.Job(2*longTTL, s.lock))
	calls <- call
	s.requireOutcome(s.requireNoGrant(call), adapter.Failed)
	s.rivalTakes(s.lock)
}
