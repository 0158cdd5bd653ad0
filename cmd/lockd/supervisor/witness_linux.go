package supervisor

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// witness tells a signal to the watchdog alone from one to its whole process group.
//
// The difference matters. With a terminal, the command is in that group and already has its copy of Ctrl-C, and many
// programs skip their cleanup after a second one. Without a terminal, the command has a group of its own, all of which
// should get the signal. Go does not reveal a signal's sender, so the watchdog keeps an idle process in its group that
// blocks all signals. Linux signals the youngest process of a group first, so by the time that the watchdog has a
// signal, /proc shows whether it is pending there too.
type witness struct {
	idle    *exec.Cmd // nil if it cannot be started, as in an image without cat
	carried signalSet // were pending in an earlier idle process, and the watchdog has yet to handle them
}

// signalSet has bit n-1 for signal n, as in /proc.
type signalSet uint64

func setOf(s syscall.Signal) signalSet { return 1 << (s - 1) }

func startWitness() *witness {
	// A child inherits the signal mask of the thread that starts it.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var all, before unix.Sigset_t
	for i := range all.Val {
		all.Val[i] = math.MaxUint
	}
	if unix.PthreadSigmask(unix.SIG_BLOCK, &all, &before) != nil {
		return new(witness)
	}
	defer func() { _ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil) }() // the same call has just worked
	idle := exec.Command("/bin/cat")
	idle.Env = []string{}
	_, err := idle.StdinPipe() // cat exits when the pipe is closed, so it cannot outlive the watchdog
	if err != nil || idle.Start() != nil {
		return new(witness)
	}
	return &witness{idle: idle}
}

// isForGroup reports whether the whole group got a signal that the watchdog has just received.
func (w *witness) isForGroup(s syscall.Signal) bool {
	pending, isKnown := w.pending()
	switch {
	case !isKnown:
		return mayBeFromTerminal(s)
	case s == syscall.SIGCONT:
		return false // the supervisor forwards it only to a command that is still stopped
	case isStopSignal(s):
		// SIGCONT discards a pending stop signal. If fg has overtaken Ctrl-Z, the command must not stop again.
		return pending&(setOf(s)|setOf(syscall.SIGCONT)) != 0
	case pending&setOf(s) == 0:
		return false
	}
	// A pending signal cannot be cleared from outside, so a new process takes over.
	next := startWitness()
	pending, _ = w.pending()
	next.carried = pending &^ setOf(s)
	w.close()
	*w = *next
	return true
}

func (w *witness) pending() (signals signalSet, isKnown bool) {
	if w.idle == nil {
		return 0, false
	}
	signals, isKnown = readSignalSet(w.idle.Process.Pid, "ShdPnd")
	return signals | w.carried, isKnown
}

// process returns the id of the idle process, or 0.
func (w *witness) process() int {
	if w.idle == nil {
		return 0
	}
	return w.idle.Process.Pid
}

// pendingInterrupt returns a signal that stops a job if the idle process of a witness has got one, and else 0.
func pendingInterrupt(process int) syscall.Signal {
	pending, _ := readSignalSet(process, "ShdPnd") // none if the process is gone
	for _, s := range interrupts {
		if pending&setOf(s) != 0 && !isIgnored(s) {
			return s
		}
	}
	return 0
}

func (w *witness) close() {
	if w.idle == nil {
		return
	}
	// Errors mean that the process is gone, or that descendants.reap has collected it first.
	_ = w.idle.Process.Kill()
	_ = w.idle.Wait()
}

// readSignalSet reads a field of a process's status.
func readSignalSet(process int, field string) (signals signalSet, isKnown bool) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", process))
	if err != nil {
		return 0, false
	}
	_, rest, _ := strings.Cut(string(status), "\n"+field+":\t")
	digits, _, _ := strings.Cut(rest, "\n")
	bits, err := strconv.ParseUint(digits, 16, 64)
	return signalSet(bits), err == nil
}
