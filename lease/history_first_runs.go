package lease

import (
	"cmp"
	"iter"

	"github.com/tidwall/btree"

	"lockd/lease/lockhistory"
)

// A job is monitored once a hold with overdue_after has ended, which a run that hangs never does. Such a holder of a
// lock that is not monitored yet is therefore reported as the job's first run. That is derived from the holders, and
// stores nothing.

func lessByLockAndToken(a, b *lockEntry) bool {
	return cmp.Or(a.lock.compare(b.lock), cmp.Compare(a.token, b.token)) < 0
}

// indexJobHolder maintains the index of the holders whose overdue_after monitors their job. A holder that replaces an
// earlier version of itself may have lost that key, but never all of its metadata.
func (s *State) indexJobHolder(entry *lockEntry, change int) {
	if len(entry.metadata) == 0 || entry.isWaiting() {
		return
	}
	if change == indexed && entry.monitoring().Monitors() {
		s.derived.jobHolders.Set(entry)
		s.derived.firstRuns = nil
	} else if _, wasIndexed := s.derived.jobHolders.Delete(entry); wasIndexed {
		s.derived.firstRuns = nil
	}
}

// FirstRuns are the first runs of a group at one moment. They never change, and any goroutine may read them.
type FirstRuns struct {
	holders   *btree.BTreeG[*lockEntry]
	monitored *lockhistory.MonitoredJobs
}

// FirstRuns costs O(1). It returns the same pointer for as long as no job's holders or history have changed.
func (s *State) FirstRuns() *FirstRuns {
	if s.followsOldRule(oldNoFirstRuns) {
		return nil
	}
	if monitored := s.MonitoredJobs(); s.derived.firstRuns == nil || s.derived.firstRuns.monitored != monitored {
		s.derived.firstRuns = &FirstRuns{holders: s.derived.jobHolders.Copy(), monitored: monitored}
	}
	return s.derived.firstRuns
}

// All yields the runs in order of namespace and name. A nil FirstRuns has none.
func (f *FirstRuns) All(yield func(lockhistory.FirstRun) bool) {
	if f == nil {
		return
	}
	for entry := range oldestJobHolders(f.holders, lockName{}) {
		if run := entry.asFirstRun(); !f.monitored.Has(run.Name) && !yield(run) {
			return
		}
	}
}

// firstRunsFrom yields the first runs in order, beginning at a name.
func (s *State) firstRunsFrom(first lockName) iter.Seq[lockhistory.FirstRun] {
	return func(yield func(lockhistory.FirstRun) bool) {
		if s.followsOldRule(oldNoFirstRuns) {
			return
		}
		for entry := range oldestJobHolders(s.derived.jobHolders, first) {
			if run := entry.asFirstRun(); !s.isMonitored(run.Name) && !yield(run) {
				return
			}
		}
	}
}

// firstRunOf returns the first run of a lock, if it is in one.
func (s *State) firstRunOf(name lockName) (run lockhistory.FirstRun, found bool) {
	entry := firstOf(oldestJobHolders(s.derived.jobHolders, name))
	if entry == nil || entry.lock != name || s.followsOldRule(oldNoFirstRuns) {
		return run, false
	}
	return entry.asFirstRun(), !s.isMonitored(historyName(name))
}

// oldestJobHolders yields the oldest holder of each lock in an index, beginning at a name.
func oldestJobHolders(index *btree.BTreeG[*lockEntry], first lockName) iter.Seq[*lockEntry] {
	return func(yield func(*lockEntry) bool) {
		var last lockName
		for entry := range itemsFrom(index, &lockEntry{lock: first}) {
			if entry.lock != last && !yield(entry) {
				return
			}
			last = entry.lock
		}
	}
}

func (entry *lockEntry) asFirstRun() lockhistory.FirstRun {
	return lockhistory.FirstRun{
		Name: historyName(entry.lock), AcquiredAtMs: entry.grantedAtMillis, OverdueAfter: entry.monitoring().Text(),
	}
}
