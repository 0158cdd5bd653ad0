package main

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"time"
)

// applyTimerSlack sets the timer slack of the process, unless it is turned off or this build cannot have it. The node
// also works without it, but needs more CPU time.
func (c Config) applyTimerSlack(stderr io.Writer) {
	if !c.TimerSlack {
		return
	}
	err := relaxTimers(timerSlack(runtime.GOMAXPROCS(0), c.HeartbeatInterval))
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		fmt.Fprintf(stderr, "lockd: cannot set --timer-slack, so this node needs more CPU time: %v\n", err)
	}
}

// timerSlack returns the time by which the kernel may delay the wake-up of a sleeping thread. The Go
// runtime's monitor thread sleeps for only 20 µs at a time while another thread is in a system call.
// Even one wake-up in each millisecond costs a node with two cores a twentieth of its CPU time. With
// more cores that matters less, and threads that look for work must not sleep long.
func timerSlack(cores int, heartbeat time.Duration) time.Duration {
	if cores > 2 {
		return time.Millisecond
	}
	return min(max(heartbeat/10, time.Millisecond), 5*time.Millisecond)
}
