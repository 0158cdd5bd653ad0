package main

import (
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// relaxTimers sets the timer slack of all threads, and later ones inherit it. In a build with cgo, which no release
// is, Go cannot reach all threads, and the error is errors.ErrUnsupported.
func relaxTimers(slack time.Duration) error {
	_, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(slack), 0)
	if errno != 0 {
		return errno
	}
	return nil
}
