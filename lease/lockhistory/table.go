// Package lockhistory remembers who has held each lock, and how that ended, within a fixed budget of memory.
//
// A Table is a part of a group's replicated state, so it is pure: the same calls give the same contents. It decides
// nothing. No grant or refusal may depend on it, because it forgets.
//
// # What is forgotten
//
// The history that people need is that of a nightly job, which is written rarely, beside traffic that fills any budget
// in seconds. Forgetting the oldest hold would lose exactly that. So a full table chooses in three steps:
//
//  1. It chooses a kind of lock. Each kind may use what the others leave, and gives that back first.
//     Monitored jobs are entitled to half of the budget, and to three quarters if they have only their last runs left.
//     That limit keeps a flood of them from erasing all else. Of the rest, locks that are no jobs are entitled to half.
//     Jobs that have reported only one exit status get an eighth, in which a new job waits for its second run. Jobs
//     that recur get the remainder.
//  2. If one namespace has more than a quarter of that kind's bytes, the largest namespace pays. Otherwise all do.
//  3. The lock with the most holds loses its oldest. A lock's last hold, last run and last success go only with the
//     lock itself, when no lock has anything else. A name that was used once goes first, and then the lock that was
//     used longest ago.
//
// A lock that its holder has left closed can lose its older holds, but is never forgotten until it opens. What remains
// of it is outside the budget, so the caller must bound the number of closed locks.
package lockhistory

import (
	"cmp"
	"iter"
	"strings"

	"github.com/tidwall/btree"
)

// ClusterBudget is the memory for the history of a whole cluster, in bytes. Groups share it by their parts of the ring.
const ClusterBudget = 8 << 20

// Budget bounds the bytes of a table.
type Budget struct {
	// Share is the group's part of ClusterBudget.
	Share int64
	// ForMonitored is how far a table with a smaller share may grow for the sake of its monitored jobs. A group that is
	// being added or removed owns little of the ring, but can have a namespace with all jobs.
	ForMonitored int64
}

// maxEvictions bounds the work of one Add. It makes room for the largest hold. A table whose budget has shrunk
// therefore needs several calls to fit again.
const maxEvictions = 32

// Table has the histories of a group's locks. It is not safe for concurrent use, but see Snapshot.
type Table struct {
	// EvictedJobs counts the monitored jobs that this table has forgotten for lack of room.
	EvictedJobs uint64
	// LastEvictedMs is the time of the entry that evicted the last of them, or 0.
	LastEvictedMs int64

	locks    *btree.BTreeG[*Lock] // by hash and name
	jobLocks *btree.BTreeG[*Lock] // those that are jobs or monitored, by name alone

	// The other fields are derived from locks, and are nil in a snapshot.
	monitored, jobs, usedOnce, others *evictionIndex
	keptBytes                         int64                // of the locks outside the budget, which are in no index
	monitoredLocks                    *btree.BTreeG[*Lock] // by hash and name
	monitoredView                     *MonitoredJobs       // nil if it is outdated
}

// New returns an empty table.
func New() *Table {
	return &Table{
		locks: newTree(compareNames), monitoredLocks: newTree(compareNames), monitored: newEvictionIndex(),
		jobs: newEvictionIndex(), usedOnce: newEvictionIndex(), others: newEvictionIndex(),
		jobLocks: newTree(compareTexts),
	}
}

func newTree[T any](compare func(a, b T) int) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(func(a, b T) bool { return compare(a, b) < 0 }, btree.Options{NoLocks: true})
}

func compareNames(a, b *Lock) int {
	if a.Hash != b.Hash {
		return cmp.Compare(a.Hash, b.Hash)
	}
	return compareTexts(a, b)
}

func compareTexts(a, b *Lock) int {
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Lock, b.Lock))
}

// Snapshot returns the current contents in O(1), for another goroutine. The copy supports only Find, Between and
// JobsFrom.
func (t *Table) Snapshot() *Table {
	return &Table{
		locks: t.locks.Copy(), jobLocks: t.jobLocks.Copy(), EvictedJobs: t.EvictedJobs, LastEvictedMs: t.LastEvictedMs,
	}
}

// Bytes returns the size of the table, including the closed locks that are outside its budget.
func (t *Table) Bytes() int64 { return t.bytesInBudget() + t.keptBytes }

// KeptBytes returns the part of Bytes that is outside the budget.
func (t *Table) KeptBytes() int64 { return t.keptBytes }

func (t *Table) bytesInBudget() int64 {
	return t.monitored.bytes + t.jobs.bytes + t.usedOnce.bytes + t.others.bytes
}

// Find returns the history of a lock, or nil.
func (t *Table) Find(name Name) *Lock {
	l, _ := t.locks.Get(&Lock{Name: name})
	return l
}

// Between yields the locks whose hashes are from first to last, in order. The loop must not change the table.
func (t *Table) Between(first, last uint64) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		t.locks.Ascend(&Lock{Hash: first}, func(l *Lock) bool { return l.Hash <= last && yield(l) })
	}
}

// JobsFrom yields the locks that are jobs or monitored, in order of namespace and name. It ignores the hash of first.
// The loop must not change the table.
func (t *Table) JobsFrom(first Name) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) { t.jobLocks.Ascend(&Lock{Name: first}, yield) }
}

// Add records the end of a hold, which had the event with the given index. It then forgets what exceeds the budget.
func (t *Table) Add(name Name, h *Hold, m Monitoring, index uint64, budget Budget) {
	t.putAndShrink(t.findOrEmpty(name).withJobHold(h, m, index), h.EndedAtMs, budget)
}

// AddKept is Add for a hold that leaves its lock closed. The table keeps the lock's last run until Open is called.
func (t *Table) AddKept(name Name, h *Hold, m Monitoring, index uint64, budget Budget) {
	l := t.findOrEmpty(name).withJobHold(h, m, index)
	l.IsClosed, l.IsKept = true, true
	t.putAndShrink(l, h.EndedAtMs, budget)
}

// AddClosed is AddKept for the entries of format 12. The lock stays within the budget, and is only forgotten last.
func (t *Table) AddClosed(name Name, h *Hold, m Monitoring, index uint64, budget Budget) {
	l := t.findOrEmpty(name).withJobHold(h, m, index)
	l.IsClosed = true
	t.putAndShrink(l, h.EndedAtMs, budget)
}

// Open records that a lock is not closed.
func (t *Table) Open(name Name) {
	if l := t.Find(name); l != nil && l.IsClosed {
		open := *l
		open.IsClosed, open.IsKept = false, false
		t.Put(open)
	}
}

func (t *Table) putAndShrink(l *Lock, nowMs int64, budget Budget) {
	t.Put(*l)
	evictedBefore := t.EvictedJobs
	t.shrink(max(budget.Share, min(2*t.monitored.bytes, budget.ForMonitored)))
	if t.EvictedJobs > evictedBefore {
		t.LastEvictedMs = nowMs
	}
}

// AddUnmarked is Add for the entries of format 9. It marks no lock as monitored or as used once. Without those marks,
// the table forgets exactly what that format did.
func (t *Table) AddUnmarked(name Name, h *Hold, index uint64, budget int64) {
	t.Put(*t.findOrEmpty(name).withHold(h, index))
	t.shrink(budget)
}

func (t *Table) findOrEmpty(name Name) *Lock {
	if l := t.Find(name); l != nil {
		return l
	}
	return &Lock{Name: name}
}

func (t *Table) shrink(budget int64) {
	for range maxEvictions {
		if t.bytesInBudget() <= budget {
			return
		}
		t.evict(budget)
	}
}

// Put stores the history of a lock, in place of any other. It ignores the budget.
func (t *Table) Put(l Lock) {
	l.spareHolds = l.countSpareHolds()
	if old, isReplaced := t.locks.Set(&l); isReplaced {
		t.unindex(old)
	}
	if l.isOutsideBudget() {
		t.keptBytes += l.size()
	} else {
		t.indexOf(&l).add(&l)
	}
	if l.IsJob || l.IsMonitored {
		t.jobLocks.Set(&l)
	}
	if l.IsMonitored {
		t.monitoredLocks.Set(&l)
		t.monitoredView = nil
	}
}

// Remove forgets a lock that Find or Between has returned.
func (t *Table) Remove(l *Lock) {
	t.locks.Delete(l)
	t.unindex(l)
}

func (t *Table) unindex(l *Lock) {
	if l.isOutsideBudget() {
		t.keptBytes -= l.size()
	} else {
		t.indexOf(l).remove(l)
	}
	if l.IsJob || l.IsMonitored {
		t.jobLocks.Delete(l)
	}
	if l.IsMonitored {
		t.monitoredLocks.Delete(l)
		t.monitoredView = nil
	}
}

func (t *Table) indexOf(l *Lock) *evictionIndex {
	switch {
	case l.IsMonitored:
		return t.monitored
	case !l.IsJob:
		return t.others
	case l.IsUsedOnce:
		return t.usedOnce
	default:
		return t.jobs
	}
}

// evict forgets one hold or one lock of a table that exceeds its budget.
func (t *Table) evict(budget int64) {
	l := t.nextToPay(budget)
	if l.spareHolds > 0 {
		t.Put(*l.withoutSpareHold())
		return
	}
	t.Remove(l)
	if l.IsMonitored {
		t.EvictedJobs++
	}
}

// nextToPay returns a lock of a kind that has more than it is entitled to. The table must exceed its budget.
func (t *Table) nextToPay(budget int64) *Lock {
	if t.monitored.bytes > budget/2 {
		if l := t.monitored.nextWithSpareHold(); l != nil {
			return l
		}
	}
	rest := budget - t.monitored.bytes
	switch {
	case rest < budget/4:
		return t.monitored.next()
	case t.others.bytes > rest/2:
		return t.others.next()
	case t.usedOnce.bytes > rest/8:
		return t.usedOnce.next()
	default:
		return t.jobs.next()
	}
}
