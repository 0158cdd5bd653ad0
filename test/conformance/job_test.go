//go:build conformance

package conformance

import (
	"maps"
	"time"

	"lockd/api"
	"lockd/internal/holderkind"
	"lockd/test/internal/adapter"
)

// These scenarios are about what a scheduled job tells its caller and the history, for each way in which it can end.

// A job runs with the terms of its call, and records a success. Other runs are skipped, during it and after it.
func jobRunsOnce(s *scene) {
	c, command := s.startClient(shortTTL), adapter.Job(jobHold, s.namespace+"/a//b")
	command.Metadata = leaderMetadata
	run := s.startJob(c, command)
	holder := s.state(run.lock).Holders[0]
	delete(holder.Metadata, holderkind.MarkKey) // lockd run adds it
	if !maps.Equal(holder.Metadata, command.Metadata) {
		s.t.Fatalf("the holder is %+v, want the metadata of the call", holder)
	}
	s.requireSkipped(c, run.lock)
	s.requireKept(run.Call, run.lock)
	s.requireSkipped(c, run.lock) // a holder that is older than its TTL is not silent
	s.finishJob(run)
	s.requireSkipped(c, run.lock)
}

// Without a hold, a job would run again on each host that starts late. That is an error.
func jobNeedsHold(s *scene) {
	s.requireOutcome(s.requireNoGrant(s.startClient(longTTL).Begin(adapter.Job(0, s.lock))), adapter.Failed)
	s.rivalTakes(s.lock)
}

// The option for a monitored job replaces its key in the metadata, and keeps the other keys. It is rounded up to
// seconds, and capped at a time that a node can parse. A negative one is an error, which does not use up the hold.
func jobOverdueAfter(s *scene) {
	const key, year = api.MetadataOverdueAfter, 365 * 24 * time.Hour
	c := s.startClient(longTTL)
	for _, test := range []struct {
		limit          time.Duration
		metadata, want map[string]string
	}{
		{26 * time.Hour, nil, map[string]string{key: "26h"}},
		{90001 * time.Millisecond, map[string]string{key: "1h", "a": "b"}, map[string]string{key: "91s", "a": "b"}},
		{200 * year, nil, map[string]string{key: "876000h"}},
		{0, map[string]string{key: "8d"}, map[string]string{key: "8d"}},
	} {
		command := adapter.Job(jobHold, s.lock+"-"+test.want[key])
		command.OverdueAfterMillis, command.Metadata = test.limit.Milliseconds(), test.metadata
		run := s.startJob(c, command)
		if got := s.state(run.lock).Holders[0].Metadata; !maps.Equal(got, test.want) {
			s.t.Fatalf("with the limit %v, the holder has the metadata %v, want %v", test.limit, got, test.want)
		}
		s.release(run.Call, run.lock)
	}

	command := adapter.Job(jobHold, s.lock)
	command.OverdueAfterMillis = -1
	s.requireOutcome(s.requireNoGrant(c.Begin(command)), adapter.Failed)
	s.rivalTakes(s.lock)
}

// An error or a panic reaches the caller, and is recorded without its text. The next run neither repeats the job nor
// passes for a success.
func jobFails(s *scene) {
	c := s.startClient(longTTL)
	for _, ending := range []adapter.Ending{adapter.Raises, adapter.Panics} {
		run := s.startJob(c, s.jobThat(ending))
		s.requireOutcome(run.Release(s.ctx), adapter.Raised)
		s.requireFailureRecorded(run.lock)
		s.requireRestOfHold(run)
		s.requireBlocked(c, run.lock, clientOwner)
	}
}

// A function that fails because another lock is held has failed. The client does not take that for its own refusal.
func jobPassesOnRefusal(s *scene) {
	c, command := s.startClient(longTTL), s.jobThat(adapter.PassesOnRefusal)
	s.rivalTakes(s.other)
	command.Locks = append(command.Locks, s.other)
	run := s.startJob(c, command)
	s.requireOutcome(run.Release(s.ctx), adapter.Refused)
	s.requireFailureRecorded(run.lock)
}

// A failure that the function reports is recorded however it ends, and is an error for the caller. A success that it
// reports hides no later error.
func jobReportsItself(s *scene) {
	c, command := s.startClient(longTTL), s.jobThat(adapter.Returns)
	command.ExitStatus = new(7)
	run := s.startJob(c, command)
	s.requireOutcome(run.Release(s.ctx), adapter.Failed, "status 7")
	s.requireReport(run.lock, run.token, command.ExitStatus)

	command.Locks, command.Ending = []string{s.other}, adapter.Raises
	run = s.startJob(c, command)
	s.requireOutcome(run.Release(s.ctx), adapter.Raised)
	s.requireReport(run.lock, run.token, command.ExitStatus)

	command = s.jobThat(adapter.Raises)
	command.ExitStatus = new(0)
	run = s.startJob(c, command)
	s.requireOutcome(run.Release(s.ctx), adapter.Raised)
	s.requireFailureRecorded(run.lock)
}

// A function that returns its work undone has failed.
func jobReturnsGenerator(s *scene) {
	c := s.startClient(longTTL)
	for _, ending := range []adapter.Ending{adapter.ReturnsGenerator, adapter.ReturnsAsyncGenerator} {
		run := s.startJob(c, s.jobThat(ending))
		s.requireOutcome(run.Release(s.ctx), adapter.Failed, "TypeError")
		s.requireFailureRecorded(run.lock)
	}
}

// A retryable job can be repeated after its own error or panic, but not after its success.
func jobRetryable(s *scene) {
	c := s.startClient(longTTL)
	for _, ending := range []adapter.Ending{adapter.Raises, adapter.Panics} {
		command := s.jobThat(ending)
		command.IsRetryable = true
		run := s.startJob(c, command)
		s.requireOutcome(run.Release(s.ctx), adapter.Raised)
		s.requireFailureRecorded(run.lock)

		command.Ending = adapter.Returns
		run = s.startJob(c, command)
		s.release(run.Call, run.lock)
		s.requireRestOfHold(run)
		s.requireSkipped(c, run.lock) // only the newest run counts
	}
}

// A cancelled job has failed, however its function ends. It keeps its hold even if it is retryable.
func jobCancelled(s *scene) {
	c := s.startClient(longTTL)
	for _, ending := range []adapter.Ending{adapter.PassesOnStop, adapter.Raises, adapter.Returns} {
		command := s.jobThat(ending)
		command.IsRetryable = true
		run := s.startJob(c, command)
		run.Cancel()
		err := run.Wait(s.ctx)
		s.requireFailureRecorded(run.lock)
		s.requireRestOfHold(run)
		outcome := adapter.OutcomeOf(err)
		if ending != adapter.Returns && outcome != adapter.Failed && outcome != adapter.Raised {
			s.t.Fatalf("the cancelled job of %s ends with %v, want an error", run.lock, err)
		}
	}
}

// A library's caller gets the cancellation even if the function returns normally. lockd run instead exits with the
// status of a command that has handled the signal.
func jobReturnsWhenCancelled(s *scene) {
	run := s.startJob(s.startClient(longTTL), s.jobThat(adapter.Returns))
	run.Cancel()
	s.requireOutcome(run.Wait(s.ctx), adapter.Failed)
}

// A job is told to stop when its lock is taken away. The caller gets the loss, although the function returns normally.
func jobLosesLock(s *scene) {
	run := s.startJob(s.startClient(shortTTL), s.jobThat(adapter.Returns))
	s.forceRelease(run.lock)
	s.requireOutcome(run.Wait(s.ctx), adapter.Lost)
}

// The caller also gets a loss that only the release reveals. A retryable job does not open a lock that it has lost.
func jobLosesLockUnnoticed(s *scene) {
	c := s.startClient(longTTL)
	run := s.startJob(c, s.jobThat(adapter.Returns))
	s.closeByForce(run.lock)
	s.requireOutcome(run.Release(s.ctx), adapter.Lost)
	s.requireBlocked(c, run.lock, clientOwner)

	command := s.jobThat(adapter.Raises)
	command.IsRetryable = true
	run = s.startJob(c, command)
	s.closeByForce(run.lock)
	if err := run.Release(s.ctx); adapter.OutcomeOf(err) != adapter.Lost {
		s.requireOutcome(err, adapter.Raised)
	}
	s.requireBlocked(c, run.lock, clientOwner)
}
