//go:build unix

package supervisor

import (
	"slices"
	"syscall"
	"time"
)

// passStopDelay is the time from a stopped command's exit until what it has left gets SIGTERM. It lets a logger such as
// tee write the command's last lines, and a sender that signals the processes one by one reach the last of them.
const passStopDelay = 500 * time.Millisecond

// stopReach tracks which processes have been told to stop.
//
// A service manager may signal only the main process. A shell dies of that signal without passing it on, so its worker
// needs a SIGTERM from the supervisor. But if the worker has had the signal too, it is left alone for the grace period,
// because many programs abort their cleanup after a second one.
type stopReach struct {
	// The times, on permissionClock, until which an exit of the command counts as the result of a signal to it alone,
	// and of one to all processes.
	commandUntil, allUntil time.Duration
}

// record notes a signal that is being delivered.
func (s *stopReach) record(r *run, received forwardedSignal, now time.Duration) {
	if !slices.Contains(interrupts, received.Signal) {
		return
	}
	until := time.Duration(unlimited)
	if received.Signal == syscall.SIGHUP || received.Signal == syscall.SIGQUIT {
		until = now + r.Grace // a command that lives longer has only reloaded its configuration, or dumped its threads
	}
	if received.isForGroup || r.hasExited {
		s.allUntil = max(s.allUntil, until)
		r.passStopAt = unlimited
		return
	}
	s.commandUntil = max(s.commandUntil, until)
}

// commandExited schedules SIGTERM for the other processes if a stop has reached the command alone. A command that
// has handled the signal, and chosen its own status, may have passed it on.
func (s *stopReach) commandExited(r *run, status syscall.WaitStatus, now time.Duration) {
	haveOthersBeenTold := now < s.allUntil || r.killAt != unlimited
	fatal := syscall.Signal(status.ExitStatus() - StatusSignaled) // as a shell reports it
	if status.Signaled() {
		fatal = status.Signal()
	}
	hasDiedOfStop := slices.Contains(interrupts, fatal)
	if hasDiedOfStop && now < s.commandUntil && !haveOthersBeenTold {
		r.passStopAt = now + passStopDelay
	}
}

// mayStopHaveReachedAll reports whether the other processes may have received a stop that the watchdog took for its
// own. An outer run, and systemd by default, signal one process after the other, so the witness can be late.
func (s *Supervisor) mayStopHaveReachedAll() bool {
	if witness := int(s.permission.witness.Load()); witness != 0 {
		return pendingInterrupt(witness) != 0
	}
	sharesWatchdogsGroup := s.group != 0
	return sharesWatchdogsGroup || len(s.ownSIGTERM) > 0
}

// isTimeoutWrapper reports whether the command is timeout(1), which is common in crontabs. It passes a signal to its
// whole process group, and then exits with the same status as a shell that has passed on nothing.
func isTimeoutWrapper(all []process, command int) bool {
	return slices.ContainsFunc(all, func(p process) bool {
		return p.id == command && (p.name == "timeout" || p.name == "gtimeout")
	})
}
