// Package holderkind decides whether a holder is a run of a job, or only keeps the job out. The history, the verdict
// on a refused job (R48) and the web pages all use Of, so that they agree about one holder.
//
// A lease does not show why it was taken: a person's pause of twelve hours looks like a script with a generous TTL.
// Where that matters, the client says what it knows in the holder's metadata.
//
// The history is replicated, so Of is a part of the data format. A change needs an old rule in package lease, unless it
// applies only with Job.IsRefused. The Go client imports this package, so it may use only the standard library.
package holderkind

import (
	"strings"
	"time"
)

// Kind is what a holder is to a job that needs its lock.
type Kind int

// The kinds of holders.
const (
	Run        Kind = iota // may be doing the job's work
	Freeze                 // keeps the lock for a person, without a process that renews it
	Bystander              // uses the lock for other work, as a reader does
	Retirement             // the brief hold of lockd jobs retire
)

// RetireActivity ends the owner of the hold that retires a job, which tells it from a real run with
// overdue_after=never.
const RetireActivity = ": lockd jobs retire"

const day = 24 * time.Hour

// MaxFollowedTTL is the greatest TTL of a holder whose next renewal a refused job waits for. Such a holder shows by
// itself whether a process renews its lease, so it needs no mark.
const MaxFollowedTTL = time.Minute

// Holder has the facts about a holder.
type Holder struct {
	Owner string
	TTL   time.Duration // 0 if unknown, as in a group that is not the home of the lease
	// IsLong is for a long lease whose TTL is unknown.
	IsLong bool
	Marks
	// HasLeftWithoutStatus is set once the holder has released the lock without an exit status.
	HasLeftWithoutStatus bool
}

// Job has the facts about the job that needs the lock.
type Job struct {
	IsMonitored bool
	// HasOtherMode is set if the job's runs take the lock in another mode than the holder has.
	HasOtherMode bool
	// MayAskForADay is set if the job's own runs may have a TTL of a day, which is otherwise that of a freeze. Only a
	// refused job knows that. Other callers set it for a holder with overdue_after.
	MayAskForADay bool
	// IsRefused is set if a scheduled job asks whether the holder stands for it. The history never sets it.
	IsRefused bool
	// LongestRunTTL is the longest TTL that the runs of a refused job have, or 0 if that is unknown.
	LongestRunTTL time.Duration
}

// Of returns the kind of a holder. A hold that ends with an exit status is a run, whatever it was until then.
func Of(h Holder, job Job) Kind {
	if strings.HasSuffix(h.Owner, RetireActivity) {
		return Retirement
	}
	if isFreeze(h, job) {
		return Freeze
	}
	// Every run of a monitored job sends overdue_after, except a manual one, and that reports its status.
	isOtherWork := job.IsMonitored && !h.hasOverdueAfter && h.HasLeftWithoutStatus
	if job.HasOtherMode || isOtherWork {
		return Bystander
	}
	return Run
}

func isFreeze(h Holder, job Job) bool {
	mayBePause := h.isUnattended() && !h.hasOverdueAfter // a pause and a script's lockd acquire look alike
	switch {
	case h.IsLong || h.TTL > day:
		return true
	case h.mark == process:
		return false
	case job.IsRefused && (mayBePause || outlastsRuns(h, job)):
		return true // a false alarm is noticed, and a job that is silently skipped is not
	case !mayBePause:
		return h.TTL == day && !job.MayAskForADay
	case h.TTL == 0: // only the home group knows the TTL, so the mark stands for it
		return h.mark == unattendedDay || job.IsMonitored
	}
	// Scripts use lockd acquire too. But the runs of a monitored job send overdue_after, or report their status.
	return h.TTL == day || job.IsMonitored
}

// outlastsRuns reports whether a holder that does not call itself a run has a longer TTL than the job's runs.
func outlastsRuns(h Holder, job Job) bool {
	return !h.hasOverdueAfter && job.LongestRunTTL > 0 && h.TTL > max(job.LongestRunTTL, MaxFollowedTTL)
}
