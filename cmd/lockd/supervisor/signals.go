//go:build unix

package supervisor

import (
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// forwardedSignal is a signal that the watchdog got.
type forwardedSignal struct {
	syscall.Signal
	isForGroup bool // it was sent to the watchdog's whole process group, as a terminal does
}

// groupFlag marks isForGroup in the byte that carries a signal to the supervisor.
const groupFlag = 0x80

func (s forwardedSignal) encode() []byte {
	if s.isForGroup {
		return []byte{byte(s.Signal) | groupFlag}
	}
	return []byte{byte(s.Signal)}
}

func decodeSignal(code byte) forwardedSignal {
	return forwardedSignal{syscall.Signal(code &^ groupFlag), code&groupFlag != 0}
}

// forwardedSignals returns the signals that the command gets if the watchdog gets them. It leaves out those that
// this process was started to ignore, as by nohup(1): the command then ignores them too. Others are missing because
// they are about this process itself: faults, SIGCHLD, SIGPIPE, and SIGURG and SIGPROF, which Go's runtime uses.
//
// The watchdog does not stop on SIGTSTP. The supervisor stops it when the command has stopped: a shell waits only for
// the watchdog, and the command could still read what is typed next.
func forwardedSignals() []os.Signal {
	signals := append(systemSignals(),
		syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGUSR1, syscall.SIGUSR2,
		syscall.SIGALRM, syscall.SIGTERM, syscall.SIGCONT, syscall.SIGTSTP, syscall.SIGXCPU, syscall.SIGXFSZ,
		syscall.SIGVTALRM, syscall.SIGWINCH, syscall.SIGIO)
	if commandGroup() == 0 { // with a terminal, these two must stop a job in the background
		signals = append(signals, syscall.SIGTTIN, syscall.SIGTTOU)
	}
	return slices.DeleteFunc(signals, isIgnored)
}

// isStopSignal reports whether a signal stops a process that does not handle it.
func isStopSignal(s syscall.Signal) bool {
	return s == syscall.SIGTSTP || s == syscall.SIGTTIN || s == syscall.SIGTTOU
}

// interrupts are the signals with which users and supervisors stop a job.
var interrupts = []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGTERM}

// mayBeFromTerminal stands in for the witness where there is none. It assumes that the terminal is the only source of
// its signals while this process is in the foreground.
func mayBeFromTerminal(s syscall.Signal) bool {
	return (s == syscall.SIGINT || s == syscall.SIGQUIT || s == syscall.SIGTSTP) && hasTerminal()
}

func signalName(s syscall.Signal) string {
	if name := unix.SignalName(s); name != "" {
		return name
	}
	return fmt.Sprintf("signal %d", s)
}

// raiseTimeout bounds the wait for a signal that this process has sent to itself.
const raiseTimeout = time.Second

// Raise kills this process with e.Signal, if there is one. A shell continues its script after Ctrl-C unless the child
// died of SIGINT, and systemd counts death by SIGTERM as a clean stop, but not status 143. If Raise returns, the
// caller exits with e.Status.
func (e Exit) Raise() {
	isInit := syscall.Getpid() == 1 // the first process of a container cannot kill itself
	if e.Signal == 0 || isInit || restoreDefaultAction(e.Signal) != nil {
		return
	}
	if syscall.Kill(syscall.Getpid(), e.Signal) == nil {
		time.Sleep(raiseTimeout) // another thread may get the signal
	}
}
