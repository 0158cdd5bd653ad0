package api

import (
	"fmt"
	"slices"
	"time"

	"lockd/internal/literal"
)

// MetadataOverdueAfter is the key in a lock's metadata for the longest acceptable time since a job's last success, such
// as "26h". The job is monitored once such a hold has ended, until one with the value OverdueNever ends. A first
// run that takes longer than that time, or whose holder is silent, makes the job monitored even before it ends.
const MetadataOverdueAfter = "overdue_after"

// OverdueNever is the value of MetadataOverdueAfter that retires a job.
const OverdueNever = "never"

// JobPage is the response to GET /v1/jobs.
type JobPage struct {
	Jobs []Job  `json:"jobs"`
	Next string `json:"next,omitzero"` // the parameter after of the next page, "" on the last one
	// LastEvictedAt is when a group that was read last forgot a monitored job, in any of its namespaces, for lack of
	// room. Such a job is missing until it runs again.
	LastEvictedAt Time `json:"last_evicted_at,omitzero"`
}

// HasRecentEviction reports whether LastEvictedAt is less than a day ago, which is how long its alert fires.
func (p *JobPage) HasRecentEviction(now time.Time) bool {
	return now.Sub(p.LastEvictedAt.Time) < 24*time.Hour
}

// JobState sums up the runs of a job that have ended. A run in progress changes it only if it is the job's first run
// with MetadataOverdueAfter, and is overdue.
type JobState string

// The values of Job.State. A job has the first that applies.
const (
	JobFailed    JobState = "failed"  // the last run has failed, has expired or was forced
	JobOverdue   JobState = "overdue" // the job is monitored, and has no recent success
	JobSucceeded JobState = "succeeded"
	// JobRunning replaces the others while a job that has never reported a status is in its first run, and not overdue.
	JobRunning JobState = "running"
)

// Job is a lock that is monitored, has a holder with MetadataOverdueAfter, or whose holder has reported an exit status.
type Job struct {
	LockName
	State JobState `json:"state"`
	// Detail says, for people, that OverdueAfter is no time, that a time is in the future, that the job is in its
	// first run or has never reported a status, or until when a forced release keeps its lock closed.
	Detail       string `json:"detail,omitzero"`
	Monitored    bool   `json:"monitored"`
	OverdueAfter string `json:"overdue_after,omitzero"` // as the job has sent it
	// LastRun is the last hold that had an exit status, has expired or was forced, except those with NoRun. It is nil
	// if none is remembered.
	LastRun       *Hold `json:"last_run,omitzero"`
	LastSuccessAt Time  `json:"last_success_at,omitzero"`
	// RecentRuns says how each remembered run has ended, the newest first: "succeeded", "failed", HoldExpired or
	// HoldForced.
	RecentRuns []string `json:"recent_runs"`
	// Holders are the oldest current holders, of HoldersCount in all.
	Holders      []Holder `json:"holders"`
	HoldersCount int      `json:"holders_count"`
}

// InTrouble reports whether the job is monitored, and has failed, is overdue or has a silent holder.
func (j *Job) InTrouble() bool {
	return j.Monitored && (j.State != JobSucceeded || j.HasSilentHolder())
}

// HasSilentHolder reports whether an exclusive holder is dead or cut off. State shows that only once its hold ends.
func (j *Job) HasSilentHolder() bool {
	return slices.ContainsFunc(j.Holders, func(h Holder) bool { return h.Mode == Exclusive && h.IsSilent() })
}

// ParseOverdueAfter returns the time in Job.OverdueAfter. A monitored job for which it fails counts as overdue.
func ParseOverdueAfter(text string) (time.Duration, error) {
	limit, err := literal.ParseDuration(text)
	if err != nil || limit <= 0 {
		return 0, fmt.Errorf("%s %q is not a positive time with a unit, such as 26h or 8d", MetadataOverdueAfter, text)
	}
	return limit, nil
}
