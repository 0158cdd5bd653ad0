package supervisor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"
)

// Supervisor runs a command in a job object, from the process that the user has started.
type Supervisor struct {
	signals   chan os.Signal
	interrupt syscall.Signal // the first one that was read from signals, or 0
}

// InProcess returns the supervisor. From then on, Ctrl-C and a closed console stop the job instead of this process.
func InProcess() *Supervisor {
	s := &Supervisor{signals: make(chan os.Signal, 1)}
	signal.Notify(s.signals, syscall.SIGINT, syscall.SIGTERM)
	return s
}

// FromWatchdog returns nil, because this system has no watchdog. See InProcess.
func FromWatchdog() (*Supervisor, error) { return nil, nil }

// Watch fails, because this system has no watchdog. See InProcess.
func Watch(string, func(string)) (Exit, error) { return Exit{}, errors.ErrUnsupported }

// Raise does nothing, because no process dies of a signal on this system.
func (Exit) Raise() {}

// UserProcess returns the process that the user has started.
func (*Supervisor) UserProcess() int { return os.Getpid() }

// Prepare calls prepare before the command is run. The context of prepare ends if the user wants to stop; the error then
// is a SignalError, even if prepare succeeds.
func (s *Supervisor) Prepare(prepare func(context.Context) error) error {
	err := s.callUntilInterrupted(prepare)
	if s.interrupt != 0 {
		return SignalError{s.interrupt}
	}
	return err
}

// Finish calls finish after the command. Its context is cancelled if the user tells the job to stop, or has done so.
func (s *Supervisor) Finish(finish func(context.Context) error) error {
	return s.callUntilInterrupted(finish)
}

func (s *Supervisor) callUntilInterrupted(f func(context.Context) error) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- f(ctx) }()
	if s.interrupt == 0 {
		select {
		case err := <-result:
			return err
		case received := <-s.signals:
			s.interrupt = received.(syscall.Signal)
		}
	}
	cancel()
	return <-result
}

// Run runs the command until nothing is left of it, and returns its exit status, StatusExpired or StatusTimedOut. It
// also returns the outcome of the work. The error tells that the command could not be started.
func (s *Supervisor) Run(cmd *exec.Cmd, limits Limits) (status int, outcome Outcome, err error) {
	if limits.timeLeft().untilKill <= 0 {
		limits.OnExpiry(0)
		return StatusExpired, expiredOutcome, nil
	}
	d, err := startDescendants(cmd, limits.Report)
	if err != nil {
		return 0, Outcome{}, err
	}
	began := time.Now() // this system's monotonic clock also runs while the machine sleeps
	r := newRun(limits, d, 0)
	for !r.mayLeaveDaemons() {
		pause := r.endIfDue(time.Since(began), r.timeLeft())
		select {
		case <-r.allGone:
			return r.exitStatus(), r.outcome(s.interrupt), nil
		case status := <-r.ended:
			r.commandExited(status, time.Since(began))
		case received := <-s.signals:
			// Ctrl-C does not reach the command's process group, and cannot be forwarded to it.
			s.interrupt = received.(syscall.Signal)
			r.terminate(time.Since(began))
		case <-time.After(pause):
		}
	}
	if err := d.setJobLimits(0); err != nil {
		limits.Report(fmt.Sprintf("the command's other processes will be killed despite --close: %v", err))
	}
	return r.exitStatus(), r.outcome(0), nil
}

func signalName(s syscall.Signal) string {
	if s == syscall.SIGINT {
		return "Ctrl-C"
	}
	return "a closed console, a logoff or a shutdown"
}
