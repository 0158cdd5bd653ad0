package supervisor

import "syscall"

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

// SignalError is a signal that arrived before there was a command that could get it.
type SignalError struct{ syscall.Signal }

func (e SignalError) Error() string { return "stopped: " + e.Signal.String() }
