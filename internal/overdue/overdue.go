// Package overdue decides by a node's clock whether a job is overdue. The alert rules in deploy/lockd.rules.yml decide
// the same for jobs that have ended a run.
package overdue

import (
	"time"

	"lockd/api"
)

// MaxClockLead is how far the clock that has dated a run may be ahead of the reader's.
const MaxClockLead = time.Hour

// IsInFuture reports whether a time is from a wrong clock, and so says nothing about the age of a run.
func IsInFuture(t, now time.Time) bool { return t.Sub(now) > MaxClockLead }

// Since reports whether a job is overdue whose last success, or the grant of whose first run, was at the given time.
// It is also overdue if that cannot be judged, because a mistake must not hide a job that has stopped.
func Since(t time.Time, overdueAfter string, now time.Time) bool {
	limit, err := api.ParseOverdueAfter(overdueAfter)
	return err != nil || now.Sub(t) > limit || IsInFuture(t, now)
}
