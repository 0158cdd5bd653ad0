package clientcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/supervisor"
)

// A scheduled job is refused on most hosts, which is normal and silent with --quiet. But a job that is started again
// after its failure is refused in the same way, and must not pass for a success. The lock's history tells them apart.

// historyTimeout bounds the time by which the explanation delays a refusal. It outlasts an election.
const historyTimeout = 10 * time.Second

// closedError is the refusal of a lock that nobody holds, but that the last holder keeps closed.
type closedError struct {
	refusal *client.Error
	name    api.LockName
	opensAt time.Time
	last    *api.Hold // nil if readErr is set
	readErr error
}

func (e closedError) Unwrap() error { return e.refusal }

func (e closedError) Error() string {
	closedFor := time.Duration(e.refusal.ClosedForMillis) * time.Millisecond
	opening := fmt.Sprintf("%s opens at %s, in %s",
		fullName(e.name), formatLocalTime(api.Time{Time: e.opensAt}), formatHeld(closedFor))
	if e.last == nil {
		return fmt.Sprintf("%s; cannot read how its last run ended: %v", opening, e.readErr)
	}
	return fmt.Sprintf("%q ran at %s for %s (%s); %s",
		e.last.Owner, formatLocalTime(e.last.AcquiredAt), formatHeld(e.last.Duration()), e.last.DescribeEnd(), opening)
}

// followsFailure reports whether the last hold is known to have gone wrong. A release without a status has not.
func (e closedError) followsFailure() bool {
	if e.last == nil {
		return false
	}
	return e.last.End != api.HoldReleased || e.last.ExitStatus != nil && !e.last.Succeeded()
}

// explainClosedLock turns the refusal of a closed lock into a closedError. It returns other errors as they are, and
// also the refusal if the cluster has no record of the last hold.
func (o *runOptions) explainClosedLock(ctx context.Context, c *client.Client, names []string, err error) error {
	refusal, isRefused := errors.AsType[*client.Error](err)
	isClosed := isRefused && errors.Is(refusal, client.ErrHeld) && len(refusal.Holders) == 0 && refusal.ClosedForMillis > 0
	isSilent := o.heldExit == 0 && !o.isQuiet
	if !isClosed || isSilent || o.anyOne { // with --any, the last holds are those of unrelated jobs
		return err
	}
	closed := closedError{refusal: refusal, opensAt: time.Now().Add(time.Duration(refusal.ClosedForMillis) * time.Millisecond)}
	closed.name, _ = client.ParseName(names[0]) // it was checked
	if len(refusal.BlockedBy) > 0 {
		closed.name = refusal.BlockedBy[0].LockName
	}
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	var history api.LockHistory
	closed.readErr = c.Do(ctx, client.Request{Lock: closed.name, Path: "/history"}, &history)
	if lacksHistory(closed.readErr) || closed.readErr == nil && len(history.Holds) == 0 {
		return err
	}
	if closed.readErr == nil {
		closed.last = &history.Holds[0]
	}
	return closed
}

// refusalError returns the error of a run that did not get its locks. Even a silent run reports what would otherwise
// keep its command from running unnoticed.
func (o *runOptions) refusalError(err error, report func(string)) error {
	closed, isClosed := errors.AsType[closedError](err)
	if o.isQuiet && isClosed && closed.followsFailure() {
		return cli.StatusError{Status: exitAfterFailure, Err: err}
	}
	isMistake := errors.Is(err, errNotBorrowable) && !errors.Is(err, supervisor.ErrBorrowed) // it recurs every time
	if isSilent := o.isQuiet || o.heldExit == 0; isSilent && (isMistake || closed.readErr != nil) {
		report(err.Error())
	}
	return o.lockError(err, exitRunFailed)
}
