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
//  1. Jobs, which are the locks that have had an exit status, and all other locks are each entitled to half of the
//     budget. Either kind may use what the other leaves, and gives it back first.
//  2. If one namespace has more than a quarter of that kind's bytes, the largest namespace pays. Otherwise all do.
//  3. The lock with the most holds loses its oldest. A lock's last hold, last run and last success go only with the
//     lock itself, when no lock has anything else. The lock that was used longest ago goes first.
package lockhistory

import (
	"cmp"
	"iter"
	"strings"

	"github.com/tidwall/btree"
)

// ClusterBudget is the memory for the history of a whole cluster, in bytes. Groups share it by their parts of the ring.
const ClusterBudget = 8 << 20

// maxEvictions bounds the work of one Add. It makes room for the largest hold. A table whose budget has shrunk
// therefore needs several calls to fit again.
const maxEvictions = 32

// Table has the histories of a group's locks. It is not safe for concurrent use, but see Snapshot.
type Table struct {
	locks        *btree.BTreeG[*Lock] // by name
	jobs, others *evictionIndex       // nil in a snapshot
}

// New returns an empty table.
func New() *Table {
	return &Table{locks: newTree(compareNames), jobs: newEvictionIndex(), others: newEvictionIndex()}
}

func newTree[T any](compare func(a, b T) int) *btree.BTreeG[T] {
	return btree.NewBTreeGOptions(func(a, b T) bool { return compare(a, b) < 0 }, btree.Options{NoLocks: true})
}

func compareNames(a, b *Lock) int {
	if a.Hash != b.Hash {
		return cmp.Compare(a.Hash, b.Hash)
	}
	return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Lock, b.Lock))
}

// Snapshot returns the current contents in O(1), for another goroutine. The copy supports only Find and Between.
func (t *Table) Snapshot() *Table { return &Table{locks: t.locks.Copy()} }

// Bytes returns the size of the table, which its budget bounds.
func (t *Table) Bytes() int64 { return t.jobs.bytes + t.others.bytes }

// Find returns the history of a lock, or nil.
func (t *Table) Find(name Name) *Lock {
	l, _ := t.locks.Get(&Lock{Name: name})
	return l
}

// Between yields the locks whose hashes are from first to last, in order. The loop must not change the table.
func (t *Table) Between(first, last uint64) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		t.locks.Ascend(&Lock{Name: Name{Hash: first}}, func(l *Lock) bool { return l.Hash <= last && yield(l) })
	}
}

// Add records the end of a hold, which had the event with the given index. It then forgets what exceeds the budget.
func (t *Table) Add(name Name, h *Hold, index uint64, budget int64) {
	l := t.Find(name)
	if l == nil {
		l = &Lock{Name: name}
	}
	t.Put(*l.withHold(h, index))
	for range maxEvictions {
		if t.Bytes() <= budget {
			return
		}
		t.evict(budget)
	}
}

// Put stores the history of a lock, in place of any other. It ignores the budget.
func (t *Table) Put(l Lock) {
	l.spareHolds = l.countSpareHolds()
	if old, isReplaced := t.locks.Set(&l); isReplaced {
		t.indexOf(old).remove(old)
	}
	t.indexOf(&l).add(&l)
}

// Remove forgets a lock that Find or Between has returned.
func (t *Table) Remove(l *Lock) {
	t.locks.Delete(l)
	t.indexOf(l).remove(l)
}

func (t *Table) indexOf(l *Lock) *evictionIndex {
	if l.IsJob {
		return t.jobs
	}
	return t.others
}

// evict forgets one hold or one lock of a table that exceeds its budget.
func (t *Table) evict(budget int64) {
	kind := t.jobs
	if t.others.bytes > budget/2 {
		kind = t.others
	}
	if l := kind.next(); l.spareHolds > 0 {
		t.Put(*l.withoutSpareHold())
	} else {
		t.Remove(l)
	}
}
