package lease

import (
	"time"

	"lockd/internal/holderkind"
	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
)

// When a holder leaves a lock, the history records how it has ended (history.go). Not every holder of a job's lock is a
// run of the job: a person may have taken the lock to keep the job out, and the way in which that holder ends says
// nothing about the job's health. This file tells such holders from runs, and reads from a holder's metadata
// (overdue_after) whether its job is monitored.

// monitoredJobsBudget is the share of one of the four default groups. It is part of the data format.
const monitoredJobsBudget = lockhistory.ClusterBudget / 4

// monitoringOf returns what the end of a hold says about the monitoring of its job.
func (s *State) monitoringOf(entry *lockEntry) lockhistory.Monitoring {
	if s.followsOldRule(oldNoMonitoredJobs) {
		return lockhistory.Monitoring{}
	}
	return entry.monitoring()
}

// monitoring returns what a holder's metadata says about its job. If it has both spellings of the key, the one with
// the underscore counts.
func (entry *lockEntry) monitoring() (m lockhistory.Monitoring) {
	for _, pair := range entry.metadata {
		switch pair.key {
		case "overdue_after":
			return lockhistory.OverdueAfter(pair.value)
		case "overdue-after":
			m = lockhistory.OverdueAfter(pair.value)
		}
	}
	return m
}

// isNoRun reports whether a holder that ends without an exit status has only kept the job out.
func (s *State) isNoRun(l *lease, entry *lockEntry, end leasepb.EventType) bool {
	if s.followsOldRule(oldFreezesAreRuns) {
		return false
	}
	isMonitored, marks := s.isMonitored(historyName(entry.lock)), entry.marks()
	if s.followsOldRule(oldManualRunsAreFreezes) {
		return l.isLong() || isMonitored && !marks.HasOverdueAfter()
	}
	if ttl := milliseconds(l.ttlMillis); s.followsOldRule(oldShortPausesAreRuns) && ttl > 0 && ttl <= time.Hour {
		marks = marks.WithoutHolderMark()
	}
	holder := holderkind.Holder{
		Owner: entry.owner, TTL: milliseconds(l.ttlMillis), IsLong: l.isLong(), Marks: withHold(marks, l.holdMillis),
		HasLeftWithoutStatus: end == leasepb.EventType_EVENT_RELEASED,
	}
	// The history does not know the mode and the TTL that the job asks for. But the scheduled runs of a monitored job
	// send overdue_after, so a reader or a lease of a day without it is none of them.
	job := holderkind.Job{
		IsMonitored:   isMonitored,
		HasOtherMode:  isMonitored && !marks.HasOverdueAfter() && entry.mode == modeShared,
		MayAskForADay: !isMonitored || marks.HasOverdueAfter(),
	}
	return holderkind.Of(holder, job) != holderkind.Run
}

func (s *State) isMonitored(name lockhistory.Name) bool {
	l := s.history.Find(name)
	return l != nil && l.IsMonitored
}

// MonitoredJobs returns the group's monitored jobs in O(1). The result never changes, so any goroutine may read it. It
// is the same pointer for as long as none of the jobs has changed.
func (s *State) MonitoredJobs() *lockhistory.MonitoredJobs { return s.history.MonitoredJobs() }

// LastJobEvictionMs returns the Unix time at which the group last forgot a monitored job for lack of room, or 0.
func (s *State) LastJobEvictionMs() int64 { return s.history.LastEvictedMs }
