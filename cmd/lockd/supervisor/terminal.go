//go:build unix

package supervisor

import (
	"errors"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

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

// groupIfLedBy returns a process group if the given process leads it, and else 0.
func groupIfLedBy(leader, group int) int {
	if group != leader {
		return 0
	}
	return group
}

// leadsGroup reports whether a process exists, and leads a process group.
func leadsGroup(process int) bool {
	group, err := unix.Getpgid(process)
	return err == nil && group == process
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
