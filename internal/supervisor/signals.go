package supervisor

import (
	"os"
	"slices"
	"syscall"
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
