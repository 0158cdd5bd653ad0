// Package supervisor runs a command that must not run longer than its permission, and
// neither must anything that it starts.
//
// Two processes see to that. The watchdog is the process that the user has started. It
// executes the program again as the supervisor, which starts the command, and tells the
// watchdog until when the command may run. Each of the two ends all processes that are
// left if the other one has died; the watchdog also ends them if the supervisor has
// stood still until the permission was over.
//
// On Linux, both processes are subreapers: a process that loses its parent, such as a
// daemon, becomes their child. So they find it, and know when none is left. On other
// systems, a process that has left its parent is not found.
package supervisor

import (
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A process with the supervisorVariable is a supervisor. The value tells the
// process group for the command, the watchdog's process if it is a job of a shell and else 0,
// and the descriptors of two inherited files: signals and permission.
const (
	supervisorVariable = "_LOCKD_SUPERVISOR"
	supervisorFormat   = "%d,%d,%d,%d"
)

// checkInterval is how often both processes look at the permission. Timers stand still
// while the machine sleeps.
const checkInterval = time.Second

// StatusExpired is the exit status after a command was ended because its permission was
// over, as in timeout(1).
const StatusExpired = 124

// ErrSupervisorDied is returned by Watch if the supervisor was killed or has crashed.
var ErrSupervisorDied = errors.New("the process that renews the lock has died, so the command was ended")

// Watch executes this program again, with the same arguments, as the supervisor. It
// returns the exit status of that process when nothing is left of what it has started.
//
// The caller must not have asked for forwardedSignals before.
func Watch(report func(text string)) (status int, err error) {
	signals := make(chan os.Signal, len(forwardedSignals))
	signal.Notify(signals, signalsNotIgnored()...)
	defer signal.Stop(signals)
	w, err := startSupervisor(report)
	if err != nil {
		return 0, fmt.Errorf("start the supervisor: %w", err)
	}
	defer w.forward.Close()
	if hasTerminal() {
		defer reclaimTerminal()
	}
	for {
		pause, isKilled := w.killIfDue(w.permission.remaining())
		if isKilled {
			return StatusExpired, nil
		}
		select {
		case ended := <-w.ended:
			if ended.Signaled() || w.permission.end.Load() != unlimited {
				w.kill()
				return 0, ErrSupervisorDied
			}
			return ended.ExitStatus(), nil
		case s := <-signals:
			if _, err := w.forward.Write(encodeSignal(s.(syscall.Signal), hasTerminal())); err != nil {
				report(fmt.Sprintf("the signal %v was not forwarded: %v", s, err))
			}
		case <-time.After(pause):
		}
	}
}

// watchdog is the supervisor and all that it has started, seen from outside.
type watchdog struct {
	*descendants
	permission permission
	forward    *os.File // takes signals for the command; closed when this process ends
}

// killIfDue kills all processes if the permission is over. Otherwise it returns how long there is nothing to do.
func (w *watchdog) killIfDue(remaining time.Duration) (pause time.Duration, isKilled bool) {
	if remaining <= 0 {
		w.kill()
		return 0, true
	}
	return min(remaining, checkInterval), false
}

func startSupervisor(report func(string)) (*watchdog, error) {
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
	cmd.Args[0] = os.Args[0]
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	// Not as ExtraFiles, which would replace files that the command inherits, such as that
	// of "exec 3>log" in a shell.
	for _, file := range []*os.File{signals, shared} {
		if _, err := unix.FcntlInt(file.Fd(), unix.F_SETFD, 0); err != nil {
			return nil, errors.Join(fmt.Errorf("let the supervisor inherit a file: %w", err), forward.Close())
		}
	}
	cmd.Env = append(os.Environ(), supervisorVariable+"="+fmt.Sprintf(supervisorFormat, commandGroup(), jobProcess(), signals.Fd(), shared.Fd()))
	// A group of its own: ctrl-Z and ctrl-C are for the command, and must not keep the
	// supervisor from its work.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	d, err := startDescendants(cmd, report, func(bool) {})
	if err != nil {
		return nil, errors.Join(err, forward.Close())
	}
	return &watchdog{d, permission, forward}, nil
}

// forwardedSignals are those that the command gets if the watchdog gets them. After ctrl-Z,
// the supervisor stops the watchdog when the command has stopped: a shell waits only for the
// watchdog, and the command could still read what is typed next.
var forwardedSignals = []os.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGTSTP}

// commandGroup returns the process group for the command, or 0 for a new one. In the watchdog's
// group, the command can read from the terminal, and ctrl-C and ctrl-Z reach it. Without a
// terminal, the command must leave that group, because its parent, the supervisor, is in another
// one: when such a command ends, Linux can send SIGHUP to all stopped processes of its group.
func commandGroup() int {
	terminal, err := os.Open(terminalPath)
	if err != nil {
		return 0
	}
	terminal.Close()
	return syscall.Getpgrp()
}

// jobProcess returns this process if a shell with job control has started it, and can continue
// it, and else 0.
func jobProcess() int {
	parent := os.Getppid()
	session, err := unix.Getsid(0)
	parentSession, parentErr := unix.Getsid(parent)
	group, groupErr := unix.Getpgid(parent)
	if errors.Join(err, parentErr, groupErr) != nil || session != parentSession || group == syscall.Getpgrp() {
		return 0
	}
	return syscall.Getpid()
}

// signalsNotIgnored leaves out signals that this process was started to ignore, as
// nohup(1) does: the command then ignores them too.
func signalsNotIgnored() []os.Signal {
	return slices.DeleteFunc(slices.Clone(forwardedSignals), signal.Ignored)
}

// hasTerminal reports whether this process group is that of the terminal. The terminal
// then sends its signals to the command as well.
func hasTerminal() bool {
	terminal, err := os.Open(terminalPath)
	if err != nil {
		return false
	}
	defer terminal.Close()
	group, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	return err == nil && group == syscall.Getpgrp()
}

// reclaimTerminal makes this process group that of the terminal if the present one has no
// processes any more: an interactive shell that was killed has not given the terminal back.
func reclaimTerminal() {
	terminal, err := os.Open(terminalPath)
	if err != nil {
		return // it was closed meanwhile
	}
	defer terminal.Close()
	group, err := unix.IoctlGetInt(int(terminal.Fd()), unix.TIOCGPGRP)
	if err != nil || !errors.Is(syscall.Kill(-group, 0), syscall.ESRCH) {
		return // others use the terminal, such as the user's shell after bg
	}
	signal.Ignore(syscall.SIGTTOU) // it would stop this process, which is in the background now
	_ = unix.IoctlSetPointerInt(int(terminal.Fd()), unix.TIOCSPGRP, syscall.Getpgrp())
}

const terminalPath = "/dev/tty"

// fromTerminal marks signals that the command has already got from the terminal.
const fromTerminal = 0x80

// encodeSignal assumes that ctrl-C and ctrl-\ are the only causes of their signals while the
// command has the terminal, and ctrl-Z always.
func encodeSignal(s syscall.Signal, terminal bool) []byte {
	code := byte(s)
	if terminal && (s == syscall.SIGINT || s == syscall.SIGQUIT) || s == syscall.SIGTSTP {
		code |= fromTerminal
	}
	return []byte{code}
}

// permission is the time until which the command may run. It is in memory that the
// supervisor and the watchdog share: so the watchdog reads the newest value, also after
// one of the two has stood still.
type permission struct{ end *atomic.Int64 } // on permissionClock, in nanoseconds

// unlimited is the end of a permission while there is no command.
const unlimited = math.MaxInt64

// newPermission returns an unlimited permission, and the file with which another process
// opens it.
func newPermission() (permission, *os.File, error) {
	file, err := newSharedFile()
	if err != nil {
		return permission{}, nil, fmt.Errorf("share memory: %w", err)
	}
	p := permission{}
	if _, err = file.Write(make([]byte, permissionSize)); err == nil {
		p, err = openPermission(file)
	}
	if err != nil {
		return permission{}, nil, errors.Join(err, file.Close())
	}
	p.end.Store(unlimited)
	return p, file, nil
}

const permissionSize = int(unsafe.Sizeof(atomic.Int64{}))

func openPermission(file *os.File) (permission, error) {
	memory, err := unix.Mmap(int(file.Fd()), 0, permissionSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return permission{}, fmt.Errorf("share memory: %w", err)
	}
	return permission{(*atomic.Int64)(unsafe.Pointer(&memory[0]))}, nil
}

// remaining returns how long the command may run on.
func (p permission) remaining() time.Duration {
	end := p.end.Load()
	if end == unlimited {
		return unlimited
	}
	return time.Duration(end) - readClock()
}

func readClock() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(permissionClock, &now); err != nil {
		panic(fmt.Sprintf("read the clock: %v", err)) // the system has had this clock since 2011
	}
	return time.Duration(now.Nano())
}
