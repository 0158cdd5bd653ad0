package supervisor

import (
	"math"
	"time"
)

const (
	// unlimited is the end of a permission while there is no command, and the time of an event that is not planned.
	unlimited = math.MaxInt64
	// checkInterval is how often the supervisor and the watchdog look at the permission. Timers stand still while the
	// machine sleeps.
	checkInterval = time.Second
	// killInterval is the pause between two attempts to end processes, which may have started others meanwhile.
	killInterval = 20 * time.Millisecond
	// askInterval is how often a stopped command is checked for orphans that have not had SIGTERM.
	askInterval = 100 * time.Millisecond
)

// Limits bound the life of a command and of all that it starts.
type Limits struct {
	// Remaining returns for how long the supervisor's own locks let the command run on. The time may grow again.
	// It is nil if all locks are borrowed.
	Remaining func() time.Duration
	// Borrowed is Remaining for the locks of Outers, or nil. An Outer sends SIGTERM itself before that time is over.
	Borrowed func() time.Duration
	// Grace is the time between SIGTERM and SIGKILL. Processes that the command leaves behind also get this long to
	// finish before SIGTERM, unless a stop has reached the command alone. Neither extends the permission.
	// A process whose parent is no shell, and stays alive, gets its SIGTERM only after half of this time.
	Grace time.Duration
	// LeavesDaemons makes Run return when the command has exited by itself, and leave the other processes running.
	// A nested supervisor that uses the locks is never left running.
	LeavesDaemons bool
	// MaxTime is the time from the command's start until SIGTERM, or 0 for no limit.
	MaxTime time.Duration
	// MaxTimeSetBy is the flag that has implied MaxTime, for the messages. It is "" if the user has given --max-time.
	MaxTimeSetBy string
	// OnExpiry is called when the permission ends and the command gets SIGTERM. It has
	// the time until SIGKILL.
	OnExpiry func(left time.Duration)
	// Report gets messages about processes that are stopped early, or cannot be stopped or signalled.
	Report func(text string)
}

// maxTimeOrigin returns the clause that tells a user who gave no --max-time where the limit comes from.
func (l Limits) maxTimeOrigin() string {
	if l.MaxTimeSetBy == "" {
		return ""
	}
	return " (set by " + l.MaxTimeSetBy + ")"
}

// timeLeft is for how long a command may run on.
type timeLeft struct{ untilTerm, untilKill time.Duration }

func (l Limits) timeLeft() timeLeft {
	left := timeLeft{unlimited, unlimited}
	if l.Remaining != nil {
		own := l.Remaining()
		left = timeLeft{own - l.Grace, own}
	}
	if l.Borrowed != nil {
		borrowed := l.Borrowed()
		left = timeLeft{min(left.untilTerm, borrowed), min(left.untilKill, borrowed)}
	}
	return left
}
