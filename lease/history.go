package lease

import (
	"fmt"
	"iter"
	"math"
	"slices"

	"lockd/lease/leasepb"
	"lockd/lease/lockhistory"
)

// When a holder has gone, people still want to know how its run ended. So this file records a hold where it ends, in
// package lockhistory, and takes the records through snapshots, moves and restores.
//
// The history decides two kinds of acquires for jobs (acquire_due.go, acquire_again.go), and its size matters too. The
// last runs of closed locks count towards a node's memory budget (recordBytes in sharding/node_memory_budget.go), and a
// full node refuses acquires. Recorded holds also count towards the work of an entry (limit_work.go) and the size of a
// move (move.go).

// minPlainHoldMillis is how long a hold must last to be recorded if its release says nothing. The fastest paths then
// pay nothing for the history.
const minPlainHoldMillis = 1000

// Bounds for the texts of an Ending, in bytes.
const (
	MaxReportReasonBytes = 256
	maxForcedByBytes     = 1024
)

// endReport is what a command adds to the end of a hold, for the event and the history.
type endReport struct {
	hasStatus  bool
	exitStatus uint8
	reason     string // of the holder
	forcedBy   string
	// isTakenBack: the client never learned of the grant (R13), so there was no hold, and no minimum hold (R52).
	isTakenBack bool
}

// commandReport returns the report of the current command. A malformed one is dropped, because it must not fail a
// release.
func (s *State) commandReport() endReport { return s.reportOf(s.scratch.command.GetEnding()) }

func (s *State) reportOf(e *leasepb.Ending) endReport {
	if e == nil || s.followsOldRule(oldNoHistory) {
		return endReport{}
	}
	if e.GetExitStatus() > math.MaxUint8 || len(e.Reason) > MaxReportReasonBytes || len(e.ForcedBy) > maxForcedByBytes {
		return endReport{}
	}
	return endReport{
		hasStatus: e.ExitStatus != nil, exitStatus: uint8(e.GetExitStatus()), reason: e.Reason, forcedBy: e.ForcedBy,
		isTakenBack: e.IsTakenBack,
	}
}

// ofLease returns the part of a report that applies to the end of a whole lease, which says nothing about any work.
func (r endReport) ofLease() endReport {
	return endReport{forcedBy: r.forcedBy, isTakenBack: r.isTakenBack}
}

// leaseMessage is the inverse of reportOf for a result of ofLease.
func (r endReport) leaseMessage() *leasepb.Ending {
	if r == (endReport{}) {
		return nil
	}
	return &leasepb.Ending{ForcedBy: r.forcedBy, IsTakenBack: r.isTakenBack}
}

// recordEnd adds the event for the end of a hold, and records the hold in the lock's history. staysClosed is set if
// a lock-delay or a minimum hold keeps the holder's share.
func (s *State) recordEnd(l *lease, entry *lockEntry, how endCause, staysClosed bool) {
	s.recordEvent(how.eventType, entry, how.reason)
	event, report := &s.outcome.Events[len(s.outcome.Events)-1], how.report
	event.HasExitStatus, event.ExitStatus = report.hasStatus, report.exitStatus
	if report.reason != "" {
		event.Reason = report.reason
	}
	monitoring := s.monitoringOf(entry)
	if !s.isWorthRecording(event, report, monitoring, staysClosed) {
		return
	}
	h := &lockhistory.Hold{
		Token: entry.token, Owner: entry.owner, AcquiredAtMs: entry.grantedAtMillis, EndedAtMs: event.AtUnixMs,
		HasStatus: report.hasStatus, ExitStatus: report.exitStatus, Reason: report.reason,
		IsNoRun: !report.hasStatus && s.isNoRun(l, entry, how.eventType), Due: s.dueTimeOfHolder(entry),
	}
	switch how.eventType {
	case leasepb.EventType_EVENT_EXPIRED:
		h.End = lockhistory.Expired
	case leasepb.EventType_EVENT_FORCED:
		h.End, h.Reason, h.ForcedBy = lockhistory.Forced, how.reason, report.forcedBy
	}
	// The count must not depend on what the history forgets, or the history would decide where an entry stops.
	s.scratch.recordedHolds++
	if s.followsOldRule(oldNoMonitoredJobs) {
		s.history.AddUnmarked(historyName(entry.lock), h, event.Index, s.historyBudget())
		return
	}
	budget := lockhistory.Budget{Share: s.historyBudget(), ForMonitored: monitoredJobsBudget}
	name := historyName(entry.lock)
	switch {
	case !staysClosed:
		s.history.Add(name, h, monitoring, event.Index, budget)
	case s.followsOldRule(oldClosedLocksShareBudget):
		s.addOldClosedHold(name, h, monitoring, event.Index, budget)
	default:
		// The lock-delay counts towards the group's quota, which therefore bounds the number of these runs.
		s.history.AddKept(name, h, monitoring, event.Index, budget)
	}
}

// recordOpening lets the history forget a lock as any other, once its last lock-delay has ended.
func (s *State) recordOpening(lock *lockRecord) {
	if lock.firstClosingDelay() == nil {
		s.history.Open(historyName(lock.name))
	}
}

func (s *State) isWorthRecording(end *Event, report endReport, m lockhistory.Monitoring, staysClosed bool) bool {
	isRestore := s.scratch.command == nil
	if isRestore || report.isTakenBack || s.followsOldRule(oldNoHistory) {
		return false
	}
	isPlain := end.Type == leasepb.EventType_EVENT_RELEASED && report == endReport{} && !staysClosed
	return !isPlain || m != lockhistory.Monitoring{} || end.AtUnixMs-end.GrantedAtUnixMs >= minPlainHoldMillis
}

func historyName(name lockName) lockhistory.Name {
	return lockhistory.Name{Hash: HashNamespace(name.namespace), Namespace: name.namespace, Lock: name.lock}
}

// historyBudget returns this group's share of the cluster's budget. It counts in integers, so that all machines agree.
func (s *State) historyBudget() int64 {
	const shift = 32 // the whole ring then has 2^32 parts
	var parts int64
	for _, r := range s.activeRanges {
		parts += int64((r.Last-r.First)>>shift) + 1
	}
	return parts * lockhistory.ClusterBudget >> shift
}

// History returns the recorded holds of a lock, the newest first.
func (s *State) History(namespace, lock string) *leasepb.LockHistory {
	l := s.history.Find(historyName(lockName{namespace: namespace, lock: lock}))
	if l == nil {
		return &leasepb.LockHistory{}
	}
	view := &leasepb.LockHistory{LastSuccessUnixMs: l.LastSuccessMs}
	for _, h := range slices.Backward(l.Holds) {
		view.Holds = append(view.Holds, holdMessage(h))
	}
	return view
}

func holdMessage(h *lockhistory.Hold) *leasepb.PastHold {
	m := &leasepb.PastHold{
		Token: h.Token, Owner: h.Owner, AcquiredAtUnixMs: h.AcquiredAtMs, EndedAtUnixMs: h.EndedAtMs,
		End: endEventType(h.End == lockhistory.Expired, h.End == lockhistory.Forced), Reason: h.Reason,
		ForcedBy: h.ForcedBy, NoRun: h.IsNoRun,
	}
	if h.HasStatus {
		m.ExitStatus = new(uint32(h.ExitStatus))
	}
	return m
}

// summarizeRuns returns nil if the group records no history yet, because "never" could then be wrong.
func (s *State) summarizeRuns(name lockName) *lockhistory.Runs {
	if s.followsOldRule(oldNoHistory) {
		return nil
	}
	if l := s.history.Find(historyName(name)); l != nil {
		return new(l.Runs)
	}
	return &lockhistory.Runs{}
}

// historiesIn yields the histories of the locks in some ranges, in order of hash.
func (s *replicatedState) historiesIn(in hashRanges) iter.Seq[*lockhistory.Lock] {
	return func(yield func(*lockhistory.Lock) bool) {
		for _, r := range in {
			for l := range s.history.Between(r.First, r.Last) {
				if !yield(l) {
					return
				}
			}
		}
	}
}

// moveHistories moves the histories of the locks in the ranges.
func (split *moveSplit) moveHistories() {
	for _, l := range slices.Collect(split.stayingState.historiesIn(split.ranges)) {
		split.stayingState.history.Remove(l)
		split.movingState.history.Put(*l)
	}
}

// copyHistories adds the histories of a state with other namespaces. If the group then exceeds its budget, the next
// holds make it fit again.
func (s *State) copyHistories(from *State) {
	for l := range from.historiesIn(wholeHashSpace) {
		s.history.Put(*l)
	}
}

// openHistories is for a state that has taken over histories without the lock-delays, whose end would have opened them.
func (s *State) openHistories() {
	for _, l := range slices.Collect(s.historiesIn(wholeHashSpace)) {
		if l.IsKept {
			s.history.Open(l.Name)
		}
	}
}

// countKeptRuns counts the closed locks in some ranges whose last run the history keeps.
func (s *State) countKeptRuns(in hashRanges) (runs int) {
	for l := range s.historiesIn(in) {
		if l.IsKept {
			runs++
		}
	}
	return runs
}

// rangesWithHoldLimit returns the first part of some ranges that has at most so many recorded holds, or one hash.
func (s *State) rangesWithHoldLimit(of []*leasepb.HashRange, most int) []*leasepb.HashRange {
	holds, last := 0, uint64(0)
	for l := range s.historiesIn(newHashRanges(of)) {
		if holds > 0 && l.Hash != last && holds+len(l.Holds) > most {
			return rangesUpTo(of, l.Hash-1)
		}
		holds, last = holds+len(l.Holds), l.Hash
	}
	return of
}

func (s *State) countHolds(in []*leasepb.HashRange) (holds int) {
	for l := range s.historiesIn(newHashRanges(in)) {
		holds += len(l.Holds)
	}
	return holds
}

// codeHistories writes or reads one record for each lock with a history.
func (s *replicatedState) codeHistories(c *snapshotCodec) {
	if c.hasRecord(recordEvictedJobs, s.history.EvictedJobs > 0) {
		c.codeNumber(&s.history.EvictedJobs)
		codeSigned(c, &s.history.LastEvictedMs)
		c.endRecord()
	}
	if !c.isReading {
		for l := range s.historiesIn(wholeHashSpace) {
			if !c.hasRecord(recordHistory, true) {
				break // the writer has failed
			}
			codeHistory(l, c)
		}
		return
	}
	for c.hasRecord(recordHistory, false) {
		var l lockhistory.Lock
		codeHistory(&l, c)
		l.Hash = HashNamespace(l.Namespace)
		if s.history.Find(l.Name) != nil || len(l.Holds) == 0 || len(l.Holds) > lockhistory.MaxHolds {
			c.failCorrupt("the history of %q comes twice, or has %d holds", l.Namespace+"/"+l.Lock, len(l.Holds))
			return
		}
		s.history.Put(l)
	}
}

func codeHistory(l *lockhistory.Lock, c *snapshotCodec) {
	c.codeSharedText(&l.Namespace)
	c.codeText(&l.Lock)
	// IsUsedOnce and IsMonitored exist since format 10, IsClosed since format 12, and IsKept since format 13.
	c.codeFlags(&l.IsJob, &l.HasRun, &l.LastSucceeded, &l.IsUsedOnce, &l.IsMonitored, &l.IsClosed, &l.IsKept)
	if l.IsMonitored {
		c.codeText(&l.OverdueAfter)
	}
	c.codeNumber(&l.LastIndex)
	codeSigned(c, &l.LastSuccessMs)
	codeSigned(c, &l.LastDurationMs)
	c.codeList(&l.Holds, func(field **lockhistory.Hold, c *snapshotCodec) {
		h := c.allocated(field)
		c.codeNumber(&h.Token)
		c.codeText(&h.Owner)
		codeSigned(c, &h.AcquiredAtMs)
		codeSigned(c, &h.EndedAtMs)
		c.codeNumber(&h.End)
		hasDue := h.Due != ""
		c.codeFlags(&h.HasStatus, &h.IsNoRun, &hasDue) // the second since format 11, the third since format 15
		if hasDue {
			c.codeText(&h.Due)
		}
		c.codeNumber(&h.ExitStatus)
		c.codeText(&h.Reason)
		c.codeText(&h.ForcedBy)
	})
	c.endRecord()
}

// checkHistories returns an error if a history cannot have come from recordEnd in this group.
func (s *State) checkHistories() error {
	for l := range s.historiesIn(wholeHashSpace) {
		isMalformed := slices.ContainsFunc(l.Holds, func(h *lockhistory.Hold) bool {
			return h.End > lockhistory.Forced || h.Due != s.dueTime(lockhistory.DueKey, h.Due)
		})
		if isMalformed || !isValidLockName(l.Namespace, l.Lock) || !s.OwnsHash(l.Hash) || s.followsOldRule(oldNoHistory) {
			return fmt.Errorf("the history of %q is malformed, or does not belong here", l.Namespace+"/"+l.Lock)
		}
		if l.IsKept && !s.mayKeepHistory(l) {
			return fmt.Errorf("the history of %q is kept, but its lock is not closed", l.Namespace+"/"+l.Lock)
		}
	}
	return nil
}

// mayKeepHistory reports whether a lock-delay runs whose end will return a history to the budget.
func (s *State) mayKeepHistory(l *lockhistory.Lock) bool {
	record := s.lockRecord(lockName{namespace: l.Namespace, lock: l.Lock})
	hasLockDelay := record != nil && record.firstClosingDelay() != nil
	return hasLockDelay && l.IsClosed && !s.followsOldRule(oldClosedLocksShareBudget)
}
