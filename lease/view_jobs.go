package lease

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
)

// Somebody lists the jobs, to see which have failed or are overdue. lockd stores no schedules, and between two runs a
// job's lock may have no record at all. So the list comes from the history. That alone would miss a job whose first run
// hangs, so the jobs in their first run are added (history_first_runs.go).

// maxJobHolders bounds the holders that the view of a job lists.
const maxJobHolders = 10

// JobListOptions selects jobs, in order of namespace and then of name. An empty filter selects all.
type JobListOptions struct {
	Namespace, Lock string
	// MonitoredOnly also keeps the jobs in their first run, because only a clock can tell which of them are overdue.
	MonitoredOnly bool
	// Patterns apply before Contains, so that not even the duration of a search depends on whether a hidden name
	// has the text.
	Patterns []LockPattern
	Contains string // a part of "namespace/lock", in any case
	After    string // "namespace/lock" of the last job of the page before
	Limit    int
}

// JobPage is a page of the jobs of one or more groups.
type JobPage struct {
	Jobs          []*leasepb.JobView
	Next          string // the After of the next page, or ""
	LastEvictedMs int64  // the latest State.LastJobEvictionMs of these groups
}

// Jobs returns a page of the locks that are monitored, are in their first run or have reported an exit status, and the
// intents on them.
//
// The history and the first runs are read only until they could fill the page, so a list of all jobs reads each once. A
// search with Contains may still read them all for each page.
func (s *State) Jobs(o JobListOptions) (jobs []*leasepb.JobView, more bool, met []Intent) {
	size := 0
	for _, l := range s.findJobs(o) {
		if len(jobs) == o.Limit || size > maxPageBytes {
			return jobs, true, met
		}
		v := s.buildJobView(l)
		size += proto.Size(v)
		jobs = append(jobs, v)
		met = append(met, s.Reservation(l.Namespace, l.Lock)...)
	}
	return jobs, false, met
}

// findJobs returns the jobs of this page, and at least one of the next, in order. One that has no history gets an empty
// one.
func (s *State) findJobs(o JobListOptions) (found []*lockhistory.Lock) {
	var after lockhistory.Name
	after.Namespace, after.Lock, _ = strings.Cut(o.After, "/")
	text := strings.ToLower(o.Contains)
	matches := func(name lockhistory.Name) bool {
		return compareJobNames(name, after) > 0 && o.covers(name) &&
			(text == "" || strings.Contains(strings.ToLower(name.Namespace+"/"+name.Lock), text))
	}
	first := slices.MaxFunc([]lockhistory.Name{after, {Namespace: o.Namespace, Lock: o.Lock}}, compareJobNames)
	for l := range s.history.JobsFrom(first) {
		if len(found) > o.Limit || o.endsBefore(l.Name) {
			break
		}
		// A namespace that is named was checked by the caller. Any other may be moving, and is then listed elsewhere.
		isListedHere := o.Namespace != "" || s.activeRanges.containsHash(l.Hash)
		if isListedHere && (l.IsMonitored || !o.MonitoredOnly) && matches(l.Name) {
			found = append(found, l)
		}
	}
	count := 0
	for run := range s.firstRunsFrom(lockName{namespace: first.Namespace, lock: first.Lock}) {
		if count > o.Limit || o.endsBefore(run.Name) {
			break
		}
		if matches(run.Name) {
			found = append(found, cmp.Or(s.history.Find(run.Name), &lockhistory.Lock{Name: run.Name}))
			count++
		}
	}
	slices.SortFunc(found, func(a, b *lockhistory.Lock) int { return compareJobNames(a.Name, b.Name) })
	return slices.Compact(found) // a job that has reported a status before its first run was found twice
}

func compareJobNames(a, b lockhistory.Name) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Lock, b.Lock))
}

// endsBefore reports whether Namespace, Lock and Patterns allow neither a name nor any later one. Without it, each page
// of one team's jobs would read those of all teams that follow.
func (o *JobListOptions) endsBefore(name lockhistory.Name) bool {
	continues := func(p LockPattern) bool {
		namespace := parseNamePattern(p.Namespace)
		if !namespace.isPrefix && namespace.matches(name.Namespace) {
			return !parseNamePattern(p.Lock).endsBefore(name.Lock)
		}
		return !namespace.endsBefore(name.Namespace)
	}
	if len(o.Patterns) > 0 && !slices.ContainsFunc(o.Patterns, continues) {
		return true
	}
	if o.Namespace == "" {
		return false
	}
	return name.Namespace > o.Namespace || o.Lock != "" && name.Namespace == o.Namespace && name.Lock > o.Lock
}

// covers reports whether Namespace, Lock and Patterns allow a name.
func (o *JobListOptions) covers(name lockhistory.Name) bool {
	if o.Namespace != "" && name.Namespace != o.Namespace || o.Lock != "" && name.Lock != o.Lock {
		return false
	}
	return len(o.Patterns) == 0 || matchesAnyPattern(o.Patterns, name.Namespace, name.Lock)
}

func (s *State) buildJobView(l *lockhistory.Lock) *leasepb.JobView {
	name := lockName{namespace: l.Namespace, lock: l.Lock}
	v := &leasepb.JobView{
		Lock:              s.buildJobHolders(name),
		IsMonitored:       l.IsMonitored,
		OverdueAfter:      l.OverdueAfter,
		HasReportedStatus: l.IsJob,
		LastRunFailed:     l.HasRun && !l.LastSucceeded,
		LastSuccessUnixMs: l.LastSuccessMs,
	}
	if run, found := s.firstRunOf(name); found {
		v.FirstRunSinceUnixMs, v.OverdueAfter = &run.AcquiredAtMs, run.OverdueAfter
	}
	if n := len(l.Holds); n > 0 && l.Holds[n-1].End == lockhistory.Forced {
		s.addLockDelay(v.Lock, name)
	}
	if run := l.LastRun(); run != nil {
		v.LastRun = holdMessage(run)
	}
	for _, h := range slices.Backward(l.Holds) {
		if h.IsRun() {
			v.RecentRuns = append(v.RecentRuns, runOutcome(h))
		}
	}
	return v
}

// buildJobHolders returns a view with only the name and the oldest holders.
func (s *State) buildJobHolders(name lockName) *leasepb.LockView {
	v := &leasepb.LockView{Namespace: name.namespace, Lock: name.lock}
	lock := s.lockRecord(name)
	if lock == nil {
		return v
	}
	v.HoldersCount = int64(lock.holders.len())
	for entry := range lock.holders.allEntries {
		if len(v.Holders) == maxJobHolders {
			break
		}
		v.Holders = append(v.Holders, s.fullHolderMessage(entry))
	}
	return v
}

// addLockDelay adds a lock's oldest lock-delay to its view, if there is one.
func (s *State) addLockDelay(v *leasepb.LockView, name lockName) {
	if lock := s.lockRecord(name); lock != nil {
		lock.showLockDelay(v)
	}
}

func runOutcome(run *lockhistory.Hold) leasepb.RunOutcome {
	switch {
	case run.HasSucceeded():
		return leasepb.RunOutcome_RUN_SUCCEEDED
	case run.End == lockhistory.Expired:
		return leasepb.RunOutcome_RUN_EXPIRED
	case run.End == lockhistory.Forced:
		return leasepb.RunOutcome_RUN_FORCED
	default:
		return leasepb.RunOutcome_RUN_FAILED
	}
}
