//go:build conformance

package conformance

import (
	"bytes"
	"fmt"
	"net/http"
	"strings"
	"sync"

	"lockd/api"
	"lockd/client"
	"lockd/test/internal/adapter"
)

// reportingAcquires returns an acquire for each way in which a client may release: one lock or several, and with the
// rest of a minimum hold or without. They have different locks and statuses.
func (s *scene) reportingAcquires() (commands []adapter.Command) {
	for i, status := range []int{0, 1, 3, 255} {
		locks := []string{fmt.Sprint(s.lock, i)}
		if i%2 == 1 {
			locks = append(locks, fmt.Sprint(s.namespace, "-b/a/b", i))
		}
		command := adapter.Acquire(adapter.Forever, locks...)
		command.ExitStatus = &status
		if i >= 2 {
			command.HoldMillis = longTTL.Milliseconds()
		}
		commands = append(commands, command)
	}
	return commands
}

// A report reaches the history of each lock once, also if only a retry arrives.
func report(s *scene) {
	c := s.startClient(longTTL)
	for _, command := range s.reportingAcquires() {
		s.injectInTurn("release", dropRequest, dropResponse)
		tokens := s.acquireAndRelease(c, command)
		for i, lock := range command.Locks {
			s.requireReport(lock, tokens[i], command.ExitStatus)
		}
	}
}

// A library reports only when told, also outside a block. It repairs a report that a node would refuse.
func reportOfLibrary(s *scene) {
	c, command := s.startClient(longTTL), adapter.Acquire(adapter.Forever, s.lock)
	command.ExitStatus, command.Reason, command.IsBare = new(2), `le "dépôt" & co: 100%`, true
	if h := s.requireReport(s.lock, s.acquireAndRelease(c, command)[0], new(2)); h.Reason != command.Reason {
		s.t.Fatalf("the history has the reason %q, want %q", h.Reason, command.Reason)
	}

	command = adapter.Acquire(adapter.Forever, s.other)
	command.ExitStatus, command.Reason = new(-9), strings.Repeat("<é>", 100_000)
	h := s.requireReport(s.other, s.acquireAndRelease(c, command)[0], new(255))
	if !strings.HasPrefix(h.Reason, "<é>") {
		s.t.Fatalf("the history has the reason %q, want the beginning of the long one", h.Reason)
	}

	command = adapter.Acquire(adapter.Forever, s.namespace+"/untold")
	command.HoldMillis = longTTL.Milliseconds() // a brief hold without a lock-delay is not recorded
	s.requireReport(command.Locks[0], s.acquireAndRelease(c, command)[0], nil)
}

// If a proxy refuses a report, the client sends the release without it, with the same key and lock-delay.
func reportRefused(s *scene) {
	c := s.startClient(longTTL)
	for _, command := range s.reportingAcquires() {
		var refusedKeys sync.Map // true until the key has come without a report
		s.proxy.inject(func(r request, forward handler) (response, error) {
			key := r.header.Get("Idempotency-Key")
			if !hasReport(r) {
				refusedKeys.Store(key, false)
			} else {
				refusedKeys.LoadOrStore(key, true)
			}
			return refuseReports(r, forward)
		})
		s.acquireAndRelease(c, command)
		for key, isAbandoned := range refusedKeys.Range {
			if isAbandoned == true {
				s.t.Fatalf("the client has not sent the release with the key %q again", key)
			}
		}
	}
}

// A node can carry out a release whose retry a proxy refuses. That is no lost lock.
func reportRefusedInRetry(s *scene) {
	c := s.startClient(longTTL)
	for _, command := range s.reportingAcquires() {
		var sentKeys sync.Map
		s.proxy.inject(func(r request, forward handler) (response, error) {
			if _, isRetry := sentKeys.LoadOrStore(r.header.Get("Idempotency-Key"), true); r.is("release") && !isRetry {
				return dropResponse(r, forward)
			}
			return refuseReports(r, forward)
		})
		tokens := s.acquireAndRelease(c, command)
		for i, lock := range command.Locks {
			s.requireReport(lock, tokens[i], command.ExitStatus)
		}
	}
}

// Work that has seen one of its two locks lost has not succeeded, whatever it reports. The other lock records that.
func reportAfterLoss(s *scene) {
	s.reportSuccessAfterLoss(adapter.Acquire(adapter.Forever, s.lock, s.other))
}

// The same holds outside a block.
func bareReportAfterLoss(s *scene) {
	command := adapter.Acquire(adapter.Forever, s.lock, s.other)
	command.IsBare = true
	s.reportSuccessAfterLoss(command)
}

func (s *scene) reportSuccessAfterLoss(command adapter.Command) {
	command.ExitStatus = new(0)
	call := s.startClient(shortTTL).Begin(command)
	s.requireGrant(call, s.lock, s.other)
	s.forceRelease(s.other)
	s.requireOutcome(call.Wait(s.ctx), adapter.Lost)
	s.requireFailureRecorded(s.lock)
}

// hasReport reports whether a request is a release with a report.
func hasReport(r request) bool {
	return r.is("release") && (r.url.Query().Has("exit_status") || bytes.Contains(r.body, []byte(`"exit_status":`)))
}

// refuseReports responds like a proxy whose filter objects to a report.
func refuseReports(r request, forward handler) (response, error) {
	if hasReport(r) {
		return errorPage(http.StatusForbidden), nil
	}
	return forward(r)
}

// acquireAndRelease returns the tokens of a grant that the client has released, with the rest of any minimum hold.
func (s *scene) acquireAndRelease(c *adapter.Process, command adapter.Command) []uint64 {
	s.t.Helper()
	call := c.Begin(command)
	s.requireGrant(call, command.Locks...)
	var tokens []uint64
	for _, lock := range command.Locks {
		tokens = append(tokens, s.state(lock).LastToken)
	}
	s.release(call, command.Locks...)
	for _, lock := range command.Locks {
		if left := s.state(lock).ClosedForMillis; left < command.HoldMillis/2 {
			s.t.Fatalf("%s is closed for %d ms, want the rest of %d", lock, left, command.HoldMillis)
		}
	}
	return tokens
}

// requireReport returns the only hold in a lock's history, which must be the client's, with this status or none.
func (s *scene) requireReport(lock string, token uint64, status *int) api.Hold {
	s.t.Helper()
	var history api.LockHistory
	s.cluster.do(s.t, client.Request{Method: http.MethodGet, Path: s.path(lock) + "/history"}, &history)
	if len(history.Holds) != 1 {
		s.t.Fatalf("the history of %s lacks the report, or has it twice: %+v", lock, history.Holds)
	}
	h := history.Holds[0]
	if h.Token != token || h.Owner != clientOwner || h.End != api.HoldReleased {
		s.t.Fatalf("the history of %s has %+v, want the client's release of token %d", lock, h, token)
	}
	if got, want := describeStatus(h.ExitStatus), describeStatus(status); got != want {
		s.t.Fatalf("the history of %s has %s, want %s", lock, got, want)
	}
	return h
}

func describeStatus(status *int) string {
	if status == nil {
		return "no status"
	}
	return fmt.Sprint("the status ", *status)
}
