package lease

import (
	"cmp"
	"strings"

	"github.com/tidwall/btree"
)

// A lease's id begins with the hash of its home namespace, so the tree of leases already finds the leases of a
// namespace. The indexes in this file find the others that use it. An acquire in the lease's home namespace, which
// includes every one-shot acquire of a single lock, leaves them untouched.

// isGuest reports whether the entry is for a lock outside the home namespace of its lease.
func (entry *lockEntry) isGuest() bool {
	return HashNamespace(entry.lock.namespace) != entry.lease.HomeHash()
}

// noGuest is in every index of guest entries, before all namespaces. A tree frees its root when it becomes empty, so
// without it, a lone guest would allocate a new root with each acquire.
var noGuest = new(lockEntry)

func newGuestIndex() *btree.BTreeG[*lockEntry] {
	index := newOrderedTree(lessGuestEntry)
	index.Set(noGuest)
	return index
}

func lessGuestEntry(a, b *lockEntry) bool {
	if c := strings.Compare(a.lock.namespace, b.lock.namespace); c != 0 {
		return c < 0
	}
	return lessLockEntry(a, b)
}

// indexLockEntry adds, replaces or removes an entry in all indexes.
func (s *State) indexLockEntry(entry *lockEntry, change int) {
	if change == indexed {
		s.derived.lockEntries.SetHint(entry, &s.scratch.hints.lockEntry)
	} else {
		s.derived.lockEntries.DeleteHint(entry, &s.scratch.hints.lockEntry)
	}
	if entry.isGuest() {
		changeIndex(s.derived.guestEntries, entry, change)
	}
	s.indexJobHolder(entry, change)
}

// namespaceLease is a lease that lists a namespace of another group.
type namespaceLease struct {
	namespace string
	lease     ID
}

func lessNamespaceLease(a, b namespaceLease) bool {
	return cmp.Or(strings.Compare(a.namespace, b.namespace), a.lease.compare(&b.lease)) < 0
}

// indexListedNamespace adds or removes an item of a lease's remoteNamespaces in all indexes.
func (s *State) indexListedNamespace(l *lease, namespace string, change int) {
	changeIndex(s.namespaceIndexOf(l), l.remoteNamespaceKey(namespace), change)
	if !l.isRemote {
		changeIndex(s.derived.remoteNamespacesByName, namespaceLease{namespace: namespace, lease: l.id}, change)
	}
}
