//go:build unix

package supervisor

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A process with the supervisorVariable is a supervisor. The value tells the
// process group for the command, the watchdog's process if it is a job of a shell and else 0,
// and the descriptors of two inherited files: signals and permission.
const (
	supervisorVariable = "_LOCKD_SUPERVISOR"
	supervisorFormat   = "%d,%d,%d,%d"
)

// supervisorName is the supervisor's name in lists of processes. It must not contain "lockd": somebody who kills a hung
// node with "pkill -9 lockd" would kill both processes, and leave the command running without its lock. Linux keeps 15
// bytes of a name.
const supervisorName = "run-supervisor"

// ErrSupervisorDied is returned by Watch if the supervisor was killed or has crashed.
var ErrSupervisorDied = errors.New("the process that renews the lock has died, so the command was ended")

// InProcess returns nil, because the supervisor has a process of its own on this system. See Watch.
func InProcess() *Supervisor { return nil }

// Watch executes this program again, with the same arguments, as the supervisor. It
// returns how that process has exited when nothing is left of what it has started.
// locks names the locks in the report of a loss.
//
// The caller must not have asked for forwardedSignals before.
func Watch(locks string, report func(text string)) (Exit, error) {
	forwarded := forwardedSignals()
	signals := make(chan os.Signal, len(forwarded))
	signal.Notify(signals, forwarded...)
	defer signal.Stop(signals)
	witness := startWitness() // first, so that it does not inherit the supervisor's files
	defer witness.close()
	w, err := startSupervisor(locks, report)
	if err != nil {
		return Exit{}, fmt.Errorf("start the supervisor: %w", err)
	}
	defer w.forward.Close()
	w.permission.witness.Store(int64(witness.process()))
	if hasTerminal() {
		defer reclaimTerminal()
	}
	received := make(map[os.Signal]bool)
	for {
		pause, isKilled := w.killIfDue(w.permission.remaining())
		if isKilled {
			return Exit{Status: StatusExpired}, nil
		}
		select {
		case ended := <-w.ended:
			if ended.Signaled() || w.permission.end.Load() != unlimited {
				w.ownSupervisor = nil // its id may already be another process's
				w.kill()
				return Exit{}, ErrSupervisorDied
			}
			signal.Stop(signals) // waits for signals that are on their way to the channel
			for len(signals) > 0 {
				received[<-signals] = true
			}
			exit := Exit{Status: ended.ExitStatus()}
			fatal := syscall.Signal(w.permission.fatalSignal.Load())
			if received[fatal] && exit.Status == StatusSignaled+int(fatal) {
				exit.Signal = fatal
			}
			return exit, nil
		case s := <-signals:
			received[s] = true
			number := s.(syscall.Signal)
			if slices.Contains(interrupts, number) {
				w.permission.interrupt.CompareAndSwap(0, int32(number))
			}
			isForGroup := witness.isForGroup(number)
			w.permission.witness.Store(int64(witness.process()))
			_, err := w.forward.Write(forwardedSignal{number, isForGroup}.encode())
			if err != nil && !errors.Is(err, syscall.EPIPE) { // EPIPE: the supervisor has just exited
				report(fmt.Sprintf("the signal %v was not forwarded: %v", s, err))
			}
		case <-time.After(pause):
		}
	}
}

// watchdog is the supervisor and all that it has started, seen from outside.
type watchdog struct {
	*descendants
	locks      string // their names, for reports
	permission permission
	forward    *os.File // takes signals for the command; closed when this process ends
}

// killIfDue kills all processes if the permission is over. Otherwise it returns how long there is nothing to do.
func (w *watchdog) killIfDue(remaining time.Duration) (pause time.Duration, isKilled bool) {
	if remaining <= 0 {
		w.kill()
		// The supervisor may have been killed too, before it could report the loss.
		w.report(w.locks + ": the lock is lost, so the command was killed; " +
			"unless an earlier message names another cause, this process or its machine was paused")
		return 0, true
	}
	return min(remaining, checkInterval), false
}

func startSupervisor(locks string, report func(string)) (*watchdog, error) {
	permission, shared, err := newPermission()
	if err != nil {
		return nil, err
	}
	defer shared.Close()
	signals, forward, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer signals.Close()
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(path, os.Args[1:]...)
	cmd.Args[0] = supervisorName
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	// Not as ExtraFiles, which would replace files that the command inherits, such as that
	// of "exec 3>log" in a shell.
	for _, file := range []*os.File{signals, shared} {
		if _, err := unix.FcntlInt(file.Fd(), unix.F_SETFD, 0); err != nil {
			return nil, errors.Join(fmt.Errorf("let the supervisor inherit a file: %w", err), forward.Close())
		}
	}
	group := commandGroup()
	cmd.Env = append(os.Environ(),
		supervisorVariable+"="+fmt.Sprintf(supervisorFormat, group, jobProcess(), signals.Fd(), shared.Fd()))
	// A group of its own: ctrl-Z and ctrl-C are for the command, and must not keep the
	// supervisor from its work.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	hints := groupHints{job: groupIfLedBy(os.Getpid(), group), fromSupervisor: &permission.newGroup}
	d, err := startDescendants(cmd, hints, report, func(bool) {})
	if err != nil {
		return nil, errors.Join(err, forward.Close())
	}
	d.ownSupervisor = &permission
	return &watchdog{d, locks, permission, forward}, nil
}
