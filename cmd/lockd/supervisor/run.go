package supervisor

import (
	"fmt"
	"strings"
	"syscall"
	"time"
)

// run is a command that runs, or has left processes behind. Its times are on permissionClock, and unlimited if the
// event is not planned.
type run struct {
	Limits
	*descendants
	status                           syscall.WaitStatus
	hasExited, isExpired, isTimedOut bool
	hasLostWatchdog                  bool
	hasStoppedHelpers                bool // processes that the command left behind did not exit by themselves

	timeoutAt     time.Duration // when MaxTime is over
	helpersDueAt  time.Duration // when the processes that the command left behind get SIGTERM
	lastCallAt    time.Duration // when the processes that wait for their parents get SIGTERM anyway
	killAt        time.Duration // when all processes are killed
	checkOwnersAt time.Duration
	// passStopAt is when those processes get SIGTERM if the command has exited after a stop that they did not get.
	passStopAt time.Duration
}

// firstOwnerCheck leaves sudo the time to start its child.
const firstOwnerCheck = 200 * time.Millisecond

func newRun(limits Limits, d *descendants, now time.Duration) *run {
	r := &run{
		Limits: limits, descendants: d,
		timeoutAt: unlimited, helpersDueAt: unlimited, killAt: unlimited, checkOwnersAt: now + firstOwnerCheck,
		passStopAt: unlimited, lastCallAt: unlimited,
	}
	if limits.MaxTime > 0 {
		r.timeoutAt = now + min(limits.MaxTime, unlimited-now)
	}
	return r
}

// commandExited starts the time in which helpers, such as the xz of "tee >(xz)", can finish.
func (r *run) commandExited(status syscall.WaitStatus, now time.Duration) {
	r.status, r.hasExited = status, true
	if r.killAt == unlimited { // else they have had SIGTERM already
		r.helpersDueAt = now + r.Grace
	}
}

// mayLeaveDaemons reports whether the command has exited by itself under Limits.LeavesDaemons. A command that was
// stopped may have left its work running, which must not continue beside the next holder.
func (r *run) mayLeaveDaemons() bool {
	wasStopped := r.isExpired || r.killAt != unlimited
	return r.LeavesDaemons && r.hasExited && r.status.Exited() && !wasStopped
}

// endIfDue ends the processes if it is time, and returns how long there is nothing to do.
func (r *run) endIfDue(now time.Duration, left timeLeft) (pause time.Duration) {
	untilExpiry, remaining := left.untilTerm, left.untilKill
	mustKill := remaining <= 0 || now >= r.killAt
	if mustKill {
		r.killOnce()
	}
	switch {
	case untilExpiry <= 0 && !r.isExpired:
		r.isExpired = true
		r.OnExpiry(max(remaining, 0))
		if !mustKill {
			r.terminate(now)
		}
	case mustKill:
	case now >= r.timeoutAt:
		r.isTimedOut = true
		r.Report(fmt.Sprintf("the time limit of %v%s is over; the command has %v to exit",
			r.MaxTime, r.maxTimeOrigin(), r.Grace))
		r.terminate(now)
	case now >= min(r.helpersDueAt, r.passStopAt):
		helpers := r.list()
		r.hasStoppedHelpers = len(helpers) > 0
		r.reportHelpers(helpers)
		r.terminate(now)
	}
	if mustKill {
		return killInterval
	}
	untilNextTerm := r.continueTerminating(now, remaining)
	pause = min(checkInterval, untilNextTerm)
	if r.isExpired {
		return min(pause, remaining, r.killAt-now)
	}
	// The watchdog has to learn of a renewal well before the permission that it knows is over.
	return min(pause, remaining/2, untilExpiry, min(r.killAt, r.timeoutAt, r.helpersDueAt, r.passStopAt)-now)
}

// continueTerminating sends SIGTERM to the processes that no longer wait for their parents, and returns the time until
// the next check. If the permission cuts the grace period short, they still get half of what is left.
func (r *run) continueTerminating(now, remaining time.Duration) (pause time.Duration) {
	if r.lastCallAt == unlimited {
		return unlimited
	}
	r.lastCallAt = min(r.lastCallAt, now+remaining/2)
	if r.askToExit(now >= r.lastCallAt) {
		r.lastCallAt = unlimited
		return unlimited
	}
	return min(askInterval, r.lastCallAt-now)
}

// terminate starts to ask the processes to exit, and has them all killed after the grace period. It does so only once,
// because many programs skip their cleanup after a second SIGTERM.
func (r *run) terminate(now time.Duration) {
	r.timeoutAt, r.helpersDueAt, r.passStopAt = unlimited, unlimited, unlimited
	if r.killAt == unlimited {
		r.killAt = now + r.Grace
		if !r.askToExit(r.Grace == 0) {
			r.lastCallAt = now + r.Grace/2
		}
	}
}

// maxNamedHelpers bounds the length of a message.
const maxNamedHelpers = 10

func (r *run) reportHelpers(helpers []process) {
	if len(helpers) == 0 {
		return
	}
	var names []string
	for _, p := range helpers[:min(len(helpers), maxNamedHelpers)] {
		names = append(names, p.String())
	}
	if more := len(helpers) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	if r.passStopAt != unlimited {
		r.Report(fmt.Sprintf("terminating processes that the stopped command has left; they have %v to exit: %s",
			r.Grace, strings.Join(names, ", ")))
		return
	}
	r.Report(fmt.Sprintf("terminating processes that still run %v after the command (see --grace and --close): %s",
		r.Grace, strings.Join(names, ", ")))
}

func (r *run) exitStatus() int {
	select {
	case r.status = <-r.ended: // it may have come together with allGone
	default:
	}
	switch {
	case r.isExpired:
		return StatusExpired
	case r.isTimedOut:
		return StatusTimedOut
	case r.status.Signaled():
		return StatusSignaled + int(r.status.Signal())
	}
	return r.status.ExitStatus()
}
