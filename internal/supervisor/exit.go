package supervisor

import (
	"syscall"
	"time"
)

// The exit statuses that replace the command's.
const (
	StatusTimedOut = 123 // it ran for longer than Limits.MaxTime
	StatusExpired  = 124 // its permission was over, as in timeout(1)
	StatusSignaled = 128 // plus the number of the signal that killed it
)

// Exit is how the watchdog should exit.
type Exit struct {
	Status int
	// Signal is not 0 if the command died of a signal that the watchdog got too.
	Signal syscall.Signal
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
