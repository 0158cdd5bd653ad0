package main

import (
	"fmt"
	"os"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// timerSlackSetVariable marks the process that relaxTimers has started, so that it does not start
// itself again and again if the kernel does not keep the slack.
const timerSlackSetVariable = "_LOCKD_TIMER_SLACK_SET"

// relaxTimers sets the timer slack of all threads. A thread inherits it from the thread
// that creates it, but the Go runtime has already created several. The slack also
// survives exec, so relaxTimers sets it for one thread and executes the program again
// from there, under the same process id. It returns only if that fails, or in the new
// program.
func relaxTimers(slack time.Duration) error {
	if os.Getenv(timerSlackSetVariable) != "" {
		return os.Unsetenv(timerSlackSetVariable)
	}
	runtime.LockOSThread() // prctl sets the slack of the calling thread only
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(slack), 0, 0, 0); err != nil {
		return fmt.Errorf("set timer slack: %w", err)
	}
	path, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	return fmt.Errorf("execute %s again: %w", path, syscall.Exec(path, os.Args, append(os.Environ(), timerSlackSetVariable+"=1")))
}
