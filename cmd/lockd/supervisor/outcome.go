package supervisor

import "syscall"

// Outcome says whether a command has done its work. It is stricter than the exit status: a command can handle SIGTERM
// and exit with 0, or leave its work to a process that is killed later.
type Outcome struct {
	Status int    // 0 only for a success
	Reason string // "" only for a success
	// IsOwnFailure means that the command has given up by itself: nobody stopped it, and it was not killed.
	IsOwnFailure bool
	// HasKilledLeftovers means that the command exited with 0 by itself, and the only failure is that processes which
	// it left behind had to be stopped.
	HasKilledLeftovers bool
}

var expiredOutcome = Outcome{Status: StatusExpired, Reason: "stopped because a lock was or might be lost"}

// outcome returns the outcome of a run that is over. interrupt is the signal with which it was told to stop, or 0.
func (r *run) outcome(interrupt syscall.Signal) Outcome {
	status := r.exitStatus()
	failure := func(signal syscall.Signal, reason string) Outcome {
		if status == 0 {
			return Outcome{Status: StatusSignaled + int(signal), Reason: reason}
		}
		return Outcome{Status: status, Reason: reason}
	}
	switch {
	case r.isExpired:
		return expiredOutcome
	case r.isTimedOut:
		return Outcome{Status: status, Reason: "stopped after --max-time" + r.maxTimeOrigin()}
	case r.hasLostWatchdog:
		return failure(syscall.SIGKILL, "stopped because lockd run was killed")
	case interrupt != 0:
		return failure(interrupt, "stopped by "+signalName(interrupt))
	case r.status.Signaled():
		return Outcome{Status: status, Reason: "killed by " + signalName(r.status.Signal())}
	case status != 0:
		return Outcome{Status: status, Reason: "the command failed", IsOwnFailure: true}
	case r.hasStoppedHelpers:
		killed := failure(syscall.SIGTERM, "left processes that had to be killed")
		killed.HasKilledLeftovers = true
		return killed
	}
	return Outcome{}
}

// Outcome returns the outcome of the command that the signal has prevented.
func (e SignalError) Outcome() Outcome {
	reason := "stopped by " + signalName(e.Signal) + " before the command started"
	return Outcome{Status: StatusSignaled + int(e.Signal), Reason: reason}
}
