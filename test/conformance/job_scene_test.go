//go:build conformance

package conformance

import (
	"errors"
	"net/http"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

const (
	// jobHold outlasts the test, and so does the half of it for which a job waits for the cluster.
	jobHold = longTTL
	// jobSecret is the text of a job's error.
	jobSecret = "password-of-the-database"
)

// A jobRun is a job whose function has started.
type jobRun struct {
	*adapter.Call
	lock  string
	token uint64
	// The hold began between these times.
	calledAt, startedAt time.Time
}

// jobThat returns a job with a lock that is named after its ending.
func (s *scene) jobThat(ending adapter.Ending) adapter.Command {
	command := adapter.Job(jobHold, s.lock+"-"+string(ending))
	command.Ending, command.ErrorText = ending, jobSecret
	return command
}

// startJob waits until the function of a job runs under its lock.
func (s *scene) startJob(c *adapter.Process, command adapter.Command) jobRun {
	s.t.Helper()
	run := jobRun{lock: command.Locks[0], calledAt: time.Now()}
	run.Call = c.Begin(command)
	s.requireGrant(run.Call, run.lock)
	run.startedAt = time.Now()
	run.token = s.state(run.lock).LastToken
	return run
}

// finishJob lets the function return, and checks that the caller and the history have a success.
func (s *scene) finishJob(run jobRun) {
	s.t.Helper()
	s.release(run.Call, run.lock)
	s.requireReport(run.lock, run.token, new(0))
	s.requireRestOfHold(run)
}

// requireRestOfHold checks that a released lock opens jobHold after the start of its job.
func (s *scene) requireRestOfHold(run jobRun) {
	s.t.Helper()
	// The time that a release takes to arrive adds to the hold. Half an outage tells that from a whole one.
	const slack = jobOutage / 2
	before := time.Now()
	left := time.Duration(s.state(run.lock).ClosedForMillis) * time.Millisecond
	if longest := time.Since(run.calledAt) + left; longest < jobHold-time.Second {
		s.t.Fatalf("the client has cut the hold short: %s opens after %v, want %v", run.lock, longest, jobHold)
	}
	if shortest := before.Sub(run.startedAt) + left; shortest > jobHold+slack {
		s.t.Fatalf("the client has lengthened the hold: %s opens after %v, want %v", run.lock, shortest, jobHold)
	}
}

// requireOutcome checks how a call has ended, and that its message has some phrases.
func (s *scene) requireOutcome(err error, want adapter.Outcome, phrases ...string) {
	s.t.Helper()
	if adapter.OutcomeOf(err) != want {
		s.t.Fatalf("the call ends with %v, want the outcome %s", err, want)
	}
	for _, phrase := range phrases {
		if !strings.Contains(err.Error(), phrase) {
			s.t.Fatalf("the message %q lacks %q", err, phrase)
		}
	}
}

// requireSkipped checks that a job does not run, and that this is neither an error nor worth a message.
func (s *scene) requireSkipped(c *adapter.Process, lock string) {
	s.t.Helper()
	err := s.requireNoGrant(c.Begin(adapter.Job(jobHold, lock)))
	if e, _ := errors.AsType[*adapter.Error](err); *e != (adapter.Error{Outcome: adapter.Skipped}) {
		s.t.Fatalf("the job of %s ends with %v, want it to be skipped silently", lock, err)
	}
}

// requireBlocked checks that a job does not run, and that its error says why.
func (s *scene) requireBlocked(c *adapter.Process, lock string, phrases ...string) {
	s.t.Helper()
	s.requireOutcome(s.requireNoGrant(c.Begin(adapter.Job(jobHold, lock))), adapter.Blocked, phrases...)
}

// requireFailureRecorded checks that a lock's last hold was released with a status other than 0, and without jobSecret.
func (s *scene) requireFailureRecorded(lock string) {
	s.t.Helper()
	var history api.LockHistory
	s.await("the history has a hold of "+lock, func() bool { // a cancelled call may release in the background
		s.cluster.do(s.t, client.Request{Method: http.MethodGet, Path: s.path(lock) + "/history"}, &history)
		return len(history.Holds) > 0
	})
	last := history.Holds[0]
	if last.ExitStatus == nil || *last.ExitStatus == 0 {
		s.t.Fatalf("%s was %s with %s, want a failure", lock, last.End, describeStatus(last.ExitStatus))
	}
	if strings.Contains(last.Reason, jobSecret) {
		s.t.Fatalf("the history of %s has the error's text: %q", lock, last.Reason)
	}
}
