package lockhistory

import "slices"

// MaxHolds is how many holds a lock keeps.
const MaxHolds = 32

const (
	// DueKey is the key of the metadata that names the start for which a job's run is due, as in "2027-01-05 03:00".
	DueKey = "lockd_due"
	// MaxDueBytes bounds its value.
	MaxDueBytes = 32
)

// The memory of the records without their texts, in bytes. These sizes are part of the data format, because all
// replicas must forget the same holds.
const (
	holdBytes = 96
	lockBytes = 256 // with its part of the indexes
)

// End says how a hold has ended.
type End uint8

// The values are stored in snapshots.
const (
	Released End = iota
	Expired
	Forced
)

// Hold is the time from one grant of a lock to its end. It never changes.
type Hold struct {
	Token uint64
	Owner string
	// The times are Unix milliseconds from the clocks of different nodes, so the second may be the earlier one.
	AcquiredAtMs, EndedAtMs int64
	End                     End
	// ExitStatus counts only with HasStatus. A holder can report it with its release.
	HasStatus  bool
	ExitStatus uint8
	// IsNoRun marks a hold without a status that only kept the job out. Package holderkind decides that.
	IsNoRun  bool
	Reason   string // of the holder, or of whoever has forced the lock
	ForcedBy string
	Due      string // the holder's value of DueKey, or ""
}

// HasSucceeded reports whether the holder has reported the exit status 0.
func (h *Hold) HasSucceeded() bool { return h.HasStatus && h.ExitStatus == 0 }

// IsRun reports whether the hold shows how some work went. A release without a status does not.
func (h *Hold) IsRun() bool { return !h.IsNoRun && (h.HasStatus || h.End != Released) }

func (h *Hold) size() int64 {
	return holdBytes + int64(len(h.Owner)+len(h.Reason)+len(h.ForcedBy)+len(h.Due))
}

// Name identifies a lock. Hash is that of the namespace.
type Name struct {
	Hash            uint64
	Namespace, Lock string
}

// Runs sums up all runs of a lock, including those that are no longer among its holds. See Hold.IsRun.
type Runs struct {
	// LastSuccessMs is the end of the last hold that has succeeded, or 0.
	LastSuccessMs int64
	// LastDurationMs is the length of the last hold that had an exit status. It counts only with IsJob.
	LastDurationMs int64
	// IsJob is set once a hold has had an exit status.
	IsJob bool
	// LastSucceeded is the outcome of the last run. It counts only with HasRun.
	HasRun, LastSucceeded bool
	// OverdueAfter is a short text from the job, which may be no time. It counts only with IsMonitored.
	IsMonitored  bool
	OverdueAfter string
}

func (r *Runs) add(h *Hold) {
	if !h.IsRun() {
		return
	}
	r.HasRun, r.LastSucceeded = true, h.HasSucceeded()
	if h.HasStatus {
		r.IsJob, r.LastDurationMs = true, max(0, h.EndedAtMs-h.AcquiredAtMs)
	}
	if h.HasSucceeded() {
		r.LastSuccessMs = h.EndedAtMs
	}
}

// Lock is the history of one lock. Once it is in a Table it never changes, so snapshots can share it.
type Lock struct {
	Name
	Holds []*Hold // the oldest first; never empty
	Runs
	// LastIndex is the index of the event that ended the last hold. It orders locks by age, as no clock could.
	LastIndex uint64
	// IsUsedOnce is set from the hold that makes the lock a job, by an exit status or by monitoring, until the next
	// such hold. A name with a date in it never loses this mark.
	IsUsedOnce bool
	// IsClosed is set from the end of a hold with a lock-delay until the lock opens. A job that is refused meanwhile
	// needs the last run, to learn whether its work is done.
	IsClosed bool
	// IsKept is set with IsClosed, except by AddClosed. Such a lock is never forgotten.
	IsKept bool

	spareHolds int // that may go before the lock itself does
}

// isOutsideBudget reports whether a lock has nothing left that the table may forget.
func (l *Lock) isOutsideBudget() bool { return l.IsKept && l.spareHolds == 0 }

// withHold returns a copy with a new last hold.
func (l *Lock) withHold(h *Hold, index uint64) *Lock {
	next := *l
	next.Holds = slices.Concat(l.Holds[max(0, len(l.Holds)-MaxHolds+1):], []*Hold{h})
	next.LastIndex = index
	next.Runs.add(h)
	return &next
}

// withJobHold is withHold that also keeps the last run, and tracks whether the job recurs and is monitored.
func (l *Lock) withJobHold(h *Hold, m Monitoring, index uint64) *Lock {
	if len(l.Holds) == MaxHolds && !h.IsRun() {
		l = l.withoutSpareHold()
	}
	next := l.withHold(h, index)
	if h.HasStatus || m.Monitors() {
		next.IsUsedOnce = !l.IsJob && !l.IsMonitored
	}
	if m.Monitors() {
		next.IsMonitored, next.OverdueAfter = true, m.text
	} else if m.Retires() {
		next.IsMonitored, next.OverdueAfter = false, ""
	}
	return next
}

// IsDoneFor reports whether a run that was due at this time has succeeded, or any run after it. l may be nil.
func (l *Lock) IsDoneFor(due string) bool {
	if l == nil {
		return false
	}
	first := slices.IndexFunc(l.Holds, func(h *Hold) bool { return h.Due == due })
	return first >= 0 && slices.ContainsFunc(l.Holds[first:], (*Hold).HasSucceeded)
}

// LastRun returns the last hold that is a run, or nil if none is remembered.
func (l *Lock) LastRun() *Hold {
	if i := l.lastRunPosition(); i >= 0 {
		return l.Holds[i]
	}
	return nil
}

// lastRunPosition returns the position of the last hold that is a run, or -1.
func (l *Lock) lastRunPosition() int {
	for i, h := range slices.Backward(l.Holds) {
		if h.IsRun() {
			return i
		}
	}
	return -1
}

// countSpareHolds counts all holds except the last one and the last run.
func (l *Lock) countSpareHolds() int {
	older := len(l.Holds) - 1
	if run := l.lastRunPosition(); run >= 0 && run < older {
		return older - 1
	}
	return older
}

// withoutSpareHold returns a copy without the oldest spare hold, of which there must be one.
func (l *Lock) withoutSpareHold() *Lock {
	oldest := 0
	if l.lastRunPosition() == 0 {
		oldest = 1
	}
	next := *l
	next.Holds = slices.Concat(l.Holds[:oldest], l.Holds[oldest+1:])
	return &next
}

func (l *Lock) size() int64 {
	size := lockBytes + int64(len(l.Namespace)+len(l.Lock)+len(l.OverdueAfter))
	for _, h := range l.Holds {
		size += h.size()
	}
	return size
}
