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
func (s *State) indexJobHolder(p *lockEntry, change int) {
	if len(p.metadata) == 0 || p.isWaiting() {
		return
	}
	if change == indexed && p.monitoring().Monitors() {
		s.derived.jobHolders.Set(p)
		s.derived.firstRuns = nil
	} else if _, wasIndexed := s.derived.jobHolders.Delete(p); wasIndexed {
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
	for p := range oldestJobHolders(f.holders, lockName{}) {
		if run := p.asFirstRun(); !f.monitored.Has(run.Name) && !yield(run) {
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
		for p := range oldestJobHolders(s.derived.jobHolders, first) {
			if run := p.asFirstRun(); !s.isMonitored(run.Name) && !yield(run) {
				return
			}
		}
	}
}

// firstRunOf returns the first run of a lock, if it is in one.
func (s *State) firstRunOf(name lockName) (run lockhistory.FirstRun, found bool) {
	p := firstOf(oldestJobHolders(s.derived.jobHolders, name))
	if p == nil || p.lock != name || s.followsOldRule(oldNoFirstRuns) {
		return run, false
	}
	return p.asFirstRun(), !s.isMonitored(historyName(name))
}

// oldestJobHolders yields the oldest holder of each lock in an index, beginning at a name.
func oldestJobHolders(index *btree.BTreeG[*lockEntry], first lockName) iter.Seq[*lockEntry] {
	return func(yield func(*lockEntry) bool) {
		var last lockName
		for p := range itemsFrom(index, &lockEntry{lock: first}) {
			if p.lock != last && !yield(p) {
				return
			}
			last = p.lock
		}
	}
}

func (p *lockEntry) asFirstRun() lockhistory.FirstRun {
	return lockhistory.FirstRun{
		Name: historyName(p.lock), AcquiredAtMs: p.grantedAtMillis, OverdueAfter: p.monitoring().Text(),
	}
}
