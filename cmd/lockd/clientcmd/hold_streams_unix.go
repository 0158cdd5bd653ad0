//go:build unix

package clientcmd

import (
	"errors"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// isBackgroundJob reports whether the input is the terminal of another job. The call fails for a terminal that does
// not control this process, which has no such jobs.
func isBackgroundJob() bool {
	foreground, err := unix.IoctlGetInt(unix.Stdin, unix.TIOCGPGRP)
	return err == nil && foreground != syscall.Getpgrp()
}

// ignoreGroupSignals ignores the signals that terminals and service managers send to a whole group of processes.
func ignoreGroupSignals() {
	signal.Ignore(syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGTERM,
		syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)
}

func isSamePipe(a, b any) bool { return os.SameFile(pipeInfo(a), pipeInfo(b)) }

// isInputReady reports whether a read of the input would return immediately.
func isInputReady() (bool, error) { return selectInput(new(unix.Timeval)) }

// awaitInput blocks until a read of the input would return immediately.
func awaitInput() error {
	_, err := selectInput(nil)
	return err
}

// selectInput waits for the input until the timeout, or without a limit if that is nil. It uses select(2) because
// poll(2) does not support terminals on macOS.
func selectInput(timeout *unix.Timeval) (isReady bool, err error) {
	for {
		var inputs unix.FdSet
		inputs.Set(unix.Stdin)
		ready, err := unix.Select(unix.Stdin+1, &inputs, nil, nil, timeout)
		if !errors.Is(err, unix.EINTR) {
			return ready > 0, os.NewSyscallError("select", err)
		}
	}
}

// closeOutputPipe closes standard output, which is a pipe or socket, and standard error if that is the same one.
func closeOutputPipe() error {
	if isSamePipe(os.Stdout, os.Stdin) { // one socket for both directions
		return unix.Shutdown(unix.Stdout, unix.SHUT_WR)
	}
	null, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	if err != nil {
		return errors.Join(err, os.Stdout.Close())
	}
	defer null.Close()
	// The descriptors are replaced because the next connection would get the number of a closed one.
	if isSamePipe(os.Stdout, os.Stderr) {
		err = unix.Dup2(int(null.Fd()), unix.Stderr)
	}
	return errors.Join(err, unix.Dup2(int(null.Fd()), unix.Stdout))
}
