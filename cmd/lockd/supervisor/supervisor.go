//go:build unix

package supervisor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync/atomic"
	"syscall"
	"time"
)

// Supervisor runs a command in a process that Watch has started.
type Supervisor struct {
	group       int         // process group for the command, or 0 for a new one
	job         *os.Process // the watchdog if a shell waits for it, else nil
	permission  permission
	sharedFile  *os.File             // of permission; stays open for nested supervisors
	ignoresTTOU bool                 // this process was started to ignore SIGTTOU
	signals     chan forwardedSignal // closed when the watchdog has died
	ownSIGTERM  chan os.Signal       // has a value once this process has received one itself
	stops       stopReach
}

// FromWatchdog returns the supervisor if Watch has started this process, and else nil.
func FromWatchdog() (*Supervisor, error) {
	value, found := os.LookupEnv(supervisorVariable)
	if !found {
		return nil, nil
	}
	var group, job, signals, shared int
	if _, err := fmt.Sscanf(value, supervisorFormat, &group, &job, &signals, &shared); err != nil {
		return nil, fmt.Errorf("%s: %w", supervisorVariable, err)
	}
	for _, descriptor := range []int{signals, shared} {
		syscall.CloseOnExec(descriptor) // the command must not keep them open
	}
	sharedFile := os.NewFile(uintptr(shared), "permission")
	permission, err := openPermission(sharedFile)
	if err != nil {
		return nil, err
	}
	s := &Supervisor{
		group: group, permission: permission, sharedFile: sharedFile,
		ignoresTTOU: isIgnored(syscall.SIGTTOU), signals: make(chan forwardedSignal),
		ownSIGTERM: make(chan os.Signal, 1),
	}
	// The signals are for the watchdog, which forwards them. SIGABRT still shows where this process hangs.
	isAbort := func(s os.Signal) bool { return s == syscall.SIGABRT }
	signal.Notify(make(chan os.Signal, 1), slices.DeleteFunc(forwardedSignals(), isAbort)...)
	signal.Notify(s.ownSIGTERM, syscall.SIGTERM)
	signal.Ignore(syscall.SIGTTOU) // messages may appear although the command has the terminal
	if job != 0 {
		if s.job, err = os.FindProcess(job); err != nil {
			return nil, err
		}
	}
	go s.readSignals(os.NewFile(uintptr(signals), "signals"))
	return s, os.Unsetenv(supervisorVariable)
}

func (s *Supervisor) readSignals(from *os.File) {
	defer close(s.signals)
	var code [1]byte
	for {
		if _, err := from.Read(code[:]); err != nil {
			return
		}
		s.signals <- decodeSignal(code[0])
	}
}

// UserProcess returns the process that the user has started, which is the watchdog.
func (*Supervisor) UserProcess() int { return os.Getppid() }

// Prepare calls prepare before the command is run. The context of prepare ends if the
// user wants to stop; the error then is a SignalError, even if prepare succeeds.
//
// GitLab and Jenkins cancel a job by signalling its processes one by one, children first, and wait some seconds for
// each to exit. The watchdog's turn comes last, so a signal to this process or to the witness counts as a stop too.
func (s *Supervisor) Prepare(prepare func(context.Context) error) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	prepared := make(chan error, 1)
	go func() { prepared <- prepare(ctx) }()
	for {
		select {
		case err := <-prepared:
			if stop := s.pendingStop(); stop != 0 {
				return s.stoppedBy(stop)
			}
			return err
		case <-s.ownSIGTERM:
			cancel()
			<-prepared
			return s.stoppedBy(syscall.SIGTERM)
		case received, open := <-s.signals:
			switch {
			case !open:
				received.Signal = syscall.SIGKILL
			case isStopSignal(received.Signal):
				s.stopJob(true)
				continue
			case received.Signal == syscall.SIGCONT, received.Signal == syscall.SIGWINCH:
				continue // they do not kill a process
			}
			cancel()
			<-prepared
			return s.stoppedBy(received.Signal)
		}
	}
}

// pendingStop returns a signal that has told any process of lockd run to stop, or 0.
func (s *Supervisor) pendingStop() syscall.Signal {
	if len(s.ownSIGTERM) > 0 {
		return syscall.SIGTERM
	}
	return s.permission.interruptedBy()
}

// stoppedBy returns the error of an interrupted Prepare. It records the signal, so that the watchdog can die of it.
func (s *Supervisor) stoppedBy(stop syscall.Signal) error {
	s.permission.fatalSignal.Store(int64(stop))
	return SignalError{stop}
}

// Finish calls finish after the command. Its context is cancelled if the user tells the job to stop, or has done so.
func (s *Supervisor) Finish(finish func(context.Context) error) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	finished := make(chan error, 1)
	go func() { finished <- finish(ctx) }()
	for {
		if s.permission.interruptedBy() != 0 {
			cancel()
		}
		select {
		case err := <-finished:
			return err
		case _, open := <-s.signals:
			if !open {
				s.signals = nil
			}
		}
	}
}

// stopJob stops the watchdog, or continues it, so that its shell sees the state of the command.
func (s *Supervisor) stopJob(stop bool) {
	if s.job == nil {
		return
	}
	signal := syscall.SIGCONT
	if stop {
		signal = syscall.SIGSTOP
	}
	_ = s.job.Signal(signal) // it may have died, which s.signals tells
}

// Run runs the command until nothing is left of it, and returns its exit status: 128+n
// after signal n, StatusExpired if it was ended because the permission was over, or StatusTimedOut. It also
// returns the outcome of the work. The error tells that the command could not be started.
func (s *Supervisor) Run(cmd *exec.Cmd, limits Limits) (status int, outcome Outcome, err error) {
	status, outcome, err = s.runUntilGone(cmd, limits)
	s.stopJob(false) // a command can end while it is stopped
	// Not deferred: if this process crashes, the watchdog must see that it has to end the
	// command.
	s.permission.end.Store(unlimited)
	return status, outcome, err
}

func (s *Supervisor) runUntilGone(cmd *exec.Cmd, limits Limits) (status int, outcome Outcome, err error) {
	// If this process is stopped from here on, the watchdog kills the command when the time is over.
	if _, left := s.updatePermission(limits); left.untilKill <= 0 {
		limits.OnExpiry(0)
		return StatusExpired, expiredOutcome, nil
	}
	var isStopped atomic.Bool
	onStop := func(stopped bool) {
		isStopped.Store(stopped)
		s.stopJob(stopped)
	}
	var d *descendants
	if !s.permission.startUnlessRevoked(func() { d, err = s.start(cmd, limits.Report, onStop) }) {
		if s.permission.state.Load() == stateRevokedByWatchdog {
			limits.OnExpiry(0)
			return StatusExpired, expiredOutcome, nil
		}
		killed := SignalError{syscall.SIGKILL}.Outcome()
		return killed.Status, killed, nil
	}
	if err != nil {
		return 0, Outcome{}, err
	}
	d.isStopClaimed = &s.permission.isStopClaimed
	r := newRun(limits, d, readClock())
	for {
		if s.mayLeaveDaemons(r) && s.permission.endUnlessLent() {
			return r.exitStatus(), r.outcome(0), nil
		}
		if r.passStopAt != unlimited && s.mayStopHaveReachedAll() {
			r.passStopAt = unlimited
		}
		now, left := s.updatePermission(limits)
		s.obeyRevocation(r)
		pause := min(r.endIfDue(now, left), r.checkOwnersIfDue(now))
		select {
		case <-r.allGone:
			s.obeyRevocation(r)
			status := r.exitStatus()
			if r.status.Signaled() {
				s.permission.fatalSignal.Store(int64(r.status.Signal()))
			}
			return status, r.outcome(s.permission.interruptedBy()), nil
		case status := <-r.ended:
			r.commandExited(status, readClock())
			s.stops.commandExited(r, status, readClock())
		case received, open := <-s.signals:
			if !open {
				s.signals, r.killAt, r.hasLostWatchdog = nil, now, true
			} else if received.Signal != syscall.SIGCONT || isStopped.Load() {
				s.deliver(received, cmd.Process, r)
			}
		case <-time.After(pause):
		}
	}
}

// mayLeaveDaemons adds to run.mayLeaveDaemons the stops that came from outside, which the run may not have seen yet.
func (s *Supervisor) mayLeaveDaemons(r *run) bool {
	return r.mayLeaveDaemons() && s.permission.interruptedBy() == 0 && !s.permission.isRevoked()
}

// start starts the command with the signal dispositions that this process was started with.
func (s *Supervisor) start(cmd *exec.Cmd, report func(string), onStop func(stopped bool)) (*descendants, error) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: s.group}
	if !s.ignoresTTOU {
		// A child inherits an ignored signal, but not a handler. signal.Reset would leave it ignored.
		signal.Notify(make(chan os.Signal, 1), syscall.SIGTTOU)
		defer signal.Ignore(syscall.SIGTTOU)
	}
	hints := groupHints{job: groupIfLedBy(os.Getppid(), s.group)}
	if s.group == 0 {
		hints.toWatchdog = &s.permission.newGroup
	}
	return startDescendants(cmd, hints, report, onStop)
}

// deliver sends a signal to the processes that would have got it if the command had run in the watchdog's place.
// It reports each failure, unless the process has already exited.
func (s *Supervisor) deliver(received forwardedSignal, command *os.Process, r *run) {
	check := func(target string, err error) {
		if err != nil && !errors.Is(err, syscall.ESRCH) && !errors.Is(err, os.ErrProcessDone) {
			r.Report(fmt.Sprintf("the signal %v was not forwarded to %s: %v", received.Signal, target, err))
		}
	}
	r.remember()
	reach := received
	isFromOuterRun := received.Signal == syscall.SIGTERM && s.permission.isStoppedByOuterRun.Load()
	var behindWrapper []process // those that get the signal instead of the command
	if isFromOuterRun {
		reach.isForGroup = true
	} else if slices.Contains(interrupts, received.Signal) && !received.isForGroup {
		all := r.list()
		behindWrapper = signalledInsteadOf(command.Pid, all, findBypassed(all, maySignal))
		reach.isForGroup = behindWrapper == nil && isTimeoutWrapper(all, command.Pid)
	}
	s.stops.record(r, reach, readClock())
	if isFromOuterRun { // it signals each process itself
		return
	}
	hasOwnGroup := s.group == 0 || !r.hasExited && leadsGroup(command.Pid) // timeout leaves the terminal's group
	signalEach := func(processes []process) {
		for _, p := range processes {
			check("process "+p.String(), syscall.Kill(p.id, received.Signal))
		}
	}
	switch {
	case received.isForGroup && !hasOwnGroup: // they are in that group, and have it already
	case r.hasExited: // the user is waiting for the processes that it left behind
		signalEach(r.list())
	case behindWrapper != nil:
		signalEach(behindWrapper)
	case hasOwnGroup && (received.isForGroup || received.Signal == syscall.SIGCONT):
		check("the command's process group", syscall.Kill(-command.Pid, received.Signal))
	default:
		check("the command", command.Signal(received.Signal))
	}
}

// updatePermission tells the watchdog for how long the command may run on.
func (s *Supervisor) updatePermission(limits Limits) (now time.Duration, left timeLeft) {
	now = readClock() // first: a pause before the next line makes the permission shorter, not longer
	left = limits.timeLeft()
	s.permission.end.Store(int64(now + left.untilKill))
	return now, left
}
