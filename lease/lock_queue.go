package lease

import (
	"cmp"
	"iter"
	"slices"

	"github.com/tidwall/btree"
)

// maxSliceEntries is the length up to which an entryList is a slice. Nearly all locks
// have one holder and a short queue, for which a slice is fastest.
const maxSliceEntries = 64

// entryList is an ordered list of lock entries: the holders of a lock by token, or a part
// of its queue by arrival number. All operations take O(log n), also the first change
// after a snapshot. The zero value is an empty list.
type entryList struct {
	entrySlice []*lockEntry
	entryTree  *btree.BTreeG[*lockEntry] // used when the list exceeds maxSliceEntries; else nil
}

// orderNumber returns the number by which an entryList is sorted: the token of a holder,
// the arrival number of a queue entry.
func (entry *lockEntry) orderNumber() uint64 { return cmp.Or(entry.token, entry.arrivalNumber) }

func (list *entryList) len() int {
	if list.entryTree != nil {
		return list.entryTree.Len()
	}
	return len(list.entrySlice)
}

// firstEntry returns the entry with the smallest number, or nil.
func (list *entryList) firstEntry() *lockEntry { return list.firstEntryFrom(0) }

func (list *entryList) lastEntry() *lockEntry {
	switch {
	case list.entryTree != nil:
		entry, _ := list.entryTree.Max()
		return entry
	case len(list.entrySlice) > 0:
		return list.entrySlice[len(list.entrySlice)-1]
	}
	return nil
}

// appendEntry adds an entry with a greater number than all others.
func (list *entryList) appendEntry(entry *lockEntry) {
	if list.entryTree == nil && len(list.entrySlice) == maxSliceEntries {
		list.entryTree = newOrderedTree(func(a, b *lockEntry) bool { return a.orderNumber() < b.orderNumber() })
		for _, moved := range list.entrySlice {
			list.entryTree.Load(moved)
		}
		list.entrySlice = nil
	}
	if list.entryTree != nil {
		list.entryTree.Load(entry)
		return
	}
	list.entrySlice = append(list.entrySlice, entry)
}

// insertEntry adds an entry with a number that no other has.
func (list *entryList) insertEntry(entry *lockEntry) {
	list.appendEntry(entry) // a tree finds the right place
	for i := len(list.entrySlice) - 1; i > 0 && list.entrySlice[i-1].orderNumber() > entry.orderNumber(); i-- {
		list.entrySlice[i-1], list.entrySlice[i] = entry, list.entrySlice[i-1]
	}
}

func (list *entryList) replaceEntry(entry *lockEntry) {
	if list.entryTree != nil {
		list.entryTree.Set(entry)
	} else if i, found := list.searchSlice(entry.orderNumber()); found {
		list.entrySlice[i] = entry
	}
}

// removeEntry removes the entry with a number, and returns false if there is none.
func (list *entryList) removeEntry(number uint64) bool {
	if list.entryTree != nil {
		_, found := list.entryTree.Delete(&lockEntry{arrivalNumber: number})
		if list.entryTree.Len() == 0 {
			list.entryTree = nil
		}
		return found
	}
	i, found := list.searchSlice(number)
	if found {
		list.entrySlice = slices.Delete(list.entrySlice, i, i+1)
	}
	return found
}

func (list *entryList) entryWithNumber(number uint64) *lockEntry {
	if entry := list.firstEntryFrom(number); entry != nil && entry.orderNumber() == number {
		return entry
	}
	return nil
}

// firstEntryFrom returns the first entry with at least the given number, or nil.
func (list *entryList) firstEntryFrom(number uint64) *lockEntry {
	if list.entryTree != nil {
		return firstOf(itemsFrom(list.entryTree, &lockEntry{arrivalNumber: number}))
	}
	if i, _ := list.searchSlice(number); i < len(list.entrySlice) {
		return list.entrySlice[i]
	}
	return nil
}

func (list *entryList) searchSlice(number uint64) (int, bool) {
	// Most lists have only one entry.
	if len(list.entrySlice) > 0 && list.entrySlice[0].orderNumber() >= number {
		return 0, list.entrySlice[0].orderNumber() == number
	}
	return slices.BinarySearchFunc(list.entrySlice, number, func(entry *lockEntry, n uint64) int {
		return cmp.Compare(entry.orderNumber(), n)
	})
}

// allEntries yields the entries in order. yield must not change the list.
func (list *entryList) allEntries(yield func(*lockEntry) bool) {
	if list.entryTree != nil {
		list.entryTree.Scan(yield)
		return
	}
	slices.Values(list.entrySlice)(yield)
}

// entriesFrom yields the entries with at least the given number, in order.
func (list *entryList) entriesFrom(number uint64) iter.Seq[*lockEntry] {
	if list.entryTree != nil {
		return itemsFrom(list.entryTree, &lockEntry{arrivalNumber: number})
	}
	i, _ := list.searchSlice(number)
	return slices.Values(list.entrySlice[i:])
}

// clone returns a list that can be changed while another goroutine reads this one.
func (list *entryList) clone() entryList {
	if list.entryTree != nil {
		return entryList{entryTree: list.entryTree.Copy()}
	}
	return entryList{entrySlice: slices.Clone(list.entrySlice)}
}

// waitQueue contains the entries that wait for a lock, in order of arrival. Shared
// entries have a list of their own: a shared request is at the head of the queue as soon
// as only shared ones came before it.
type waitQueue struct {
	sharedEntries, otherEntries entryList
	// passedArrival is the last shared entry at the head of the queue that grantFromQueue
	// has examined. The entries up to it wait only for other locks, so a change of this
	// lock does not make them examined again. It is 0 unless the lock admits shared
	// holders.
	passedArrival uint64
}

func (q *waitQueue) len() int {
	if q == nil {
		return 0
	}
	return q.sharedEntries.len() + q.otherEntries.len()
}

func (q *waitQueue) listFor(entry *lockEntry) *entryList {
	if entry.mode == modeShared {
		return &q.sharedEntries
	}
	return &q.otherEntries
}

// firstEntry returns the entry that came first, or nil.
func (q *waitQueue) firstEntry() *lockEntry { return q.firstEntryFrom(0) }

// firstEntryFrom returns the first entry with at least the given arrival number, or nil.
func (q *waitQueue) firstEntryFrom(arrival uint64) *lockEntry {
	if q == nil {
		return nil
	}
	shared, other := q.sharedEntries.firstEntryFrom(arrival), q.otherEntries.firstEntryFrom(arrival)
	if shared == nil || other != nil && other.arrivalNumber < shared.arrivalNumber {
		return other
	}
	return shared
}

// allEntries yields the entries in order of arrival.
func (q *waitQueue) allEntries(yield func(*lockEntry) bool) {
	for entry := q.firstEntry(); entry != nil && yield(entry); {
		entry = q.firstEntryFrom(entry.arrivalNumber + 1)
	}
}

// onlySharedBefore reports whether all entries before an arrival number are shared. A
// shared request with that number then delays none of them if it is granted first.
func (q *waitQueue) onlySharedBefore(arrival uint64) bool {
	if q == nil {
		return true
	}
	entry := q.otherEntries.firstEntry()
	return entry == nil || entry.arrivalNumber >= arrival
}

// nextCandidate returns the entry that grantFromQueue examines next, or nil: the first in
// the queue or, if that is shared, the first shared one at the head after passed.
func (q *waitQueue) nextCandidate(passed uint64) *lockEntry {
	first := q.firstEntry()
	if first == nil || first.mode != modeShared {
		return first
	}
	if entry := q.sharedEntries.firstEntryFrom(passed + 1); entry != nil && q.onlySharedBefore(entry.arrivalNumber) {
		return entry
	}
	return nil
}

func (q *waitQueue) clone() *waitQueue {
	if q == nil {
		return nil
	}
	return &waitQueue{sharedEntries: q.sharedEntries.clone(), otherEntries: q.otherEntries.clone(), passedArrival: q.passedArrival}
}
