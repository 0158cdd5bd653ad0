package clientcmd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"

	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/supervisor"
)

// The exit statuses of lockd run besides that of the command, as in timeout(1).
const (
	exitAfterFailure = 1   // with --quiet, for a failure that would pass for a refusal
	exitHeld         = 75  // others have the lock; EX_TEMPFAIL of sysexits.h
	exitRunFailed    = 125 // lockd itself failed
	exitNotStarted   = 126 // the command cannot be executed
	exitNotFound     = 127
	exitBySignal     = supervisor.StatusSignaled // plus the number of the signal
)

// runExitStatuses are the rows of the table of exit statuses in the help of lockd run.
var runExitStatuses = [][]string{
	{"0", "with --rank: a run with an equal or greater rank replaced this one, which did not start"},
	{strconv.Itoa(exitAfterFailure), "with --quiet: one of the cases above, or the command itself exited with 75; with --again: " +
		"the job was not repeated"},
	{strconv.Itoa(exitHeld), "the lock is held or closed, or a later --latest replaced this run; see --held-exit"},
	{strconv.Itoa(supervisor.StatusTimedOut), "the command was stopped after --max-time"},
	{strconv.Itoa(supervisor.StatusExpired),
		"the lock was or might be lost, and the command was stopped; or an operator ended the wait"},
	{strconv.Itoa(exitRunFailed), "lockd failed, or its arguments are invalid"},
	{strconv.Itoa(exitNotStarted), "the command cannot be executed"},
	{strconv.Itoa(exitNotFound), "the command was not found"},
	{strconv.Itoa(exitBySignal) + "+n", "signal n killed the command, or interrupted the wait for the lock"},
	{strconv.Itoa(exitBySignal + int(syscall.SIGTERM)),
		"also: the command exited with 0, but left processes that had to be killed; see --close"},
}

var errKilledLeftovers = errors.New("the command exited with 0, but left processes that had to be killed; " +
	"--close lets a daemon keep running")

// runEnd is how a run has ended.
type runEnd struct {
	status     int     // of the command, or of what has prevented it
	outcome    outcome // for the history
	acquireErr error   // why the run did not get its locks, unless that was a signal
	startErr   error
	isLost     bool // as the release has shown
}

func failedAcquire(err error) runEnd {
	if stopped, isStopped := errors.AsType[supervisor.SignalError](err); isStopped {
		return runEnd{status: exitBySignal + int(stopped.Signal), outcome: stopped.Outcome()}
	}
	return runEnd{status: exitRunFailed, outcome: notStarted(exitRunFailed), acquireErr: err}
}

func failedStart(err error) runEnd {
	ended := notStarted(startStatus(err))
	ended.IsOwnFailure = true
	return runEnd{status: ended.Status, outcome: ended, startErr: err}
}

func startStatus(err error) int {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
		return exitNotFound
	}
	return exitNotStarted
}

func notStarted(status int) outcome {
	return outcome{Status: status, Reason: "the command did not start"}
}

// exitRule is a row of the table that decides how lockd run exits.
type exitRule struct {
	applies bool
	status  int
	message error // nil for none
}

// exitRules returns the exceptions to a silent exit with end.status. The first one that applies decides.
func (o *runOptions) exitRules(end runEnd) []exitRule {
	err := end.acquireErr
	explained, _ := errors.AsType[explainedRefusal](err)
	isMistake := errors.Is(err, errNotBorrowable) && !errors.Is(err, supervisor.ErrBorrowed) // it recurs every time
	resemblesRefusal := o.isQuiet && end.outcome.IsOwnFailure && end.status == o.heldExit
	failure := fmt.Errorf("the command has failed with status %d", end.status)
	return []exitRule{
		{end.startErr != nil, end.status, end.startErr},
		{end.isLost, supervisor.StatusExpired, err}, // the release has reported the loss

		// The run did not get its locks.
		{errors.Is(err, errStepCancelled), exitRunFailed, err},
		{errors.Is(err, client.ErrLost), supervisor.StatusExpired, err},
		{o.isOutranked(err), cli.ExitOK, nil}, // see reportOutranked
		{o.again && isRefusal(err), exitAfterFailure, err},
		{o.isQuiet && explained.hidesFailure, exitAfterFailure, err},
		{isMistake && o.isQuiet && o.hold > 0, exitAfterFailure, err}, // no other run does the job
		{isMistake, o.heldExit, err},
		{isRefusal(err) && o.hidesRefusals(), o.heldExit, nil},
		{isRefusal(err), o.heldExit, err},
		{err != nil, exitRunFailed, err},

		// The command has run.
		{end.outcome.HasKilledLeftovers, end.outcome.Status, errKilledLeftovers}, // they may have been the work
		{resemblesRefusal && o.heldExit == exitAfterFailure, exitAfterFailure, failure},
		{resemblesRefusal, exitAfterFailure, fmt.Errorf("%w, which would pass for a refusal", failure)},
	}
}

// exitError returns the exit status of a run, with its last message.
func (o *runOptions) exitError(end runEnd) cli.StatusError {
	for _, rule := range o.exitRules(end) {
		if rule.applies {
			return cli.StatusError{Status: rule.status, Err: rule.message}
		}
	}
	return cli.StatusError{Status: end.status}
}

// hidesRefusals reports whether an ordinary refusal prints nothing.
func (o *runOptions) hidesRefusals() bool { return o.isQuiet || o.heldExit == 0 }
