package lease

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/tidwall/btree"
)

// A lease is stored in one group, its home, but can hold locks in others. When it ends, a group that is not notified
// would keep those locks forever. So the lease lists each namespace of another group in which it may have locks (R11).
// Each has a number, so that a late report that the lease has nothing left there cannot remove it from the list after a
// newer grant. This file has that list, and the indexes that find the leases which list a namespace.

// remoteNamespace is a namespace of another group in which a lease may hold locks, with
// the number under which the home group listed it last (R11).
type remoteNamespace struct {
	namespace      string
	decisionNumber uint64
	// isClosed is set in the record of a remote lease if a transaction or a Cancel has come since that
	// commit. An acquire that was sent before it must not be granted any more: its client has asked
	// again, or has left.
	isClosed bool
}

// namespaceList is an immutable list of namespaces, in order of name. The zero value is empty.
//
// One lease can list thousands of namespaces, and one entry can change a thousand of them. A change therefore takes
// O(log n): the new list shares all but one path of its B-tree with the old list, which a snapshot may still read.
type namespaceList struct {
	tree *btree.BTreeG[remoteNamespace]
}

// namespaceListDegree keeps the nodes of the tree small, because every change copies some.
const namespaceListDegree = 8

func lessRemoteNamespace(a, b remoteNamespace) bool { return a.namespace < b.namespace }

func (list namespaceList) len() int {
	if list.tree == nil {
		return 0
	}
	return list.tree.Len()
}

func (list namespaceList) get(namespace string) (ns remoteNamespace, found bool) {
	if list.tree == nil {
		return ns, false
	}
	return list.tree.Get(remoteNamespace{namespace: namespace})
}

func (list namespaceList) contains(namespace string) bool {
	_, found := list.get(namespace)
	return found
}

// isOpenUnder reports whether the list has a namespace under the given number, and it is not closed.
func (list namespaceList) isOpenUnder(namespace string, number uint64) bool {
	ns, found := list.get(namespace)
	return found && ns.decisionNumber == number && !ns.isClosed
}

// all yields the namespaces in order of name.
func (list namespaceList) all(yield func(remoteNamespace) bool) {
	if list.tree != nil {
		list.tree.Scan(yield)
	}
}

func (list namespaceList) names() (names []string) {
	for ns := range list.all {
		names = append(names, ns.namespace)
	}
	return names
}

// with returns the list with ns in place of any item for the same namespace.
func (list namespaceList) with(ns remoteNamespace) namespaceList {
	if list.tree == nil {
		return newNamespaceList([]remoteNamespace{ns})
	}
	changed := list.tree.Copy()
	changed.Set(ns)
	return namespaceList{changed}
}

// withNumber returns the list with the namespaces under a number. Those with that number or a greater one are
// unchanged.
func (list namespaceList) withNumber(number uint64, namespaces ...string) namespaceList {
	for _, namespace := range namespaces {
		if ns, found := list.get(namespace); !found || ns.decisionNumber < number {
			list = list.with(remoteNamespace{namespace: namespace, decisionNumber: number})
		}
	}
	return list
}

// without returns a list that lacks the namespace. The receiver is unchanged.
func (list namespaceList) without(namespace string) namespaceList {
	switch {
	case !list.contains(namespace):
		return list
	case list.len() == 1:
		return namespaceList{}
	}
	changed := list.tree.Copy()
	changed.Delete(remoteNamespace{namespace: namespace})
	return namespaceList{changed}
}

func newNamespaceList(items []remoteNamespace) namespaceList {
	if len(items) == 0 {
		return namespaceList{}
	}
	tree := btree.NewBTreeGOptions(lessRemoteNamespace, btree.Options{Degree: namespaceListDegree, NoLocks: true})
	for _, ns := range items {
		tree.Load(ns)
	}
	return namespaceList{tree}
}

// code writes or reads the list like a slice.
func (list *namespaceList) code(c *snapshotCodec, codeItem func(*remoteNamespace, *snapshotCodec)) {
	items := slices.Collect(list.all)
	c.codeList(&items, codeItem)
	if !c.isReading {
		return
	}
	*list = newNamespaceList(items)
	if !slices.Equal(items, slices.Collect(list.all)) {
		c.failCorrupt("the namespaces of a lease are not sorted")
	}
}

func (l *lease) listsNamespace(namespace string) bool { return l.remoteNamespaces.contains(namespace) }

// listNamespace adds a namespace to the list of a mutable lease, or raises its number there.
func (s *State) listNamespace(l *lease, namespace string, number uint64) {
	if ns, found := l.remoteNamespaces.get(namespace); !found || s.numberPrecedes(ns.decisionNumber, number) {
		l.remoteNamespaces = l.remoteNamespaces.with(remoteNamespace{namespace: namespace, decisionNumber: number})
	}
	s.indexListedNamespace(l, namespace, indexed)
	s.countListedNamespaces(1)
}

// unlistNamespace removes a namespace from the list of a mutable lease. For a remote lease, use removeRegistration.
func (s *State) unlistNamespace(l *lease, namespace string) {
	l.remoteNamespaces = l.remoteNamespaces.without(namespace)
	s.indexListedNamespace(l, namespace, unindexed)
	s.countListedNamespaces(1)
}

// unlistAll empties the list of a mutable lease.
func (s *State) unlistAll(l *lease) {
	s.indexRemoteNamespaces(l, unindexed)
	s.countListedNamespaces(l.remoteNamespaces.len())
	l.remoteNamespaces = namespaceList{}
}

// countListedNamespaces charges changes of a list to the budget of the entry. A whole list is removed in one step, so
// a long one just uses up the budget.
func (s *State) countListedNamespaces(count int) {
	if !s.followsOldRule(oldUnchargedLists) {
		s.countTouchedRecords(min(count, max(0, s.recordBudget-s.scratch.touchedRecords)))
	}
}

// remoteNamespaceKey is an entry of the indexes that find the leases which list a namespace.
type remoteNamespaceKey struct {
	hash      uint64 // of the namespace
	namespace string
	lease     ID
}

func lessRemoteNamespaceKey(a, b remoteNamespaceKey) bool {
	if a.hash != b.hash {
		return a.hash < b.hash
	}
	return cmp.Or(cmp.Compare(a.namespace, b.namespace), bytes.Compare(a.lease[:], b.lease[:])) < 0
}

func (l *lease) remoteNamespaceKey(namespace string) remoteNamespaceKey {
	return remoteNamespaceKey{hash: HashNamespace(namespace), namespace: namespace, lease: l.id}
}

func (s *State) namespaceIndexOf(l *lease) *btree.BTreeG[remoteNamespaceKey] {
	if l.isRemote {
		return s.derived.remoteLeaseNamespaces
	}
	return s.derived.remoteNamespaces
}

func (s *State) indexRemoteNamespaces(l *lease, change int) {
	for ns := range l.remoteNamespaces.all {
		s.indexListedNamespace(l, ns.namespace, change)
	}
}

// remoteNamespaceKeysIn returns the entries of an index for the namespaces in some ranges, in order.
func remoteNamespaceKeysIn(index *btree.BTreeG[remoteNamespaceKey], in hashRanges) []remoteNamespaceKey {
	firstKey := func(hash uint64) remoteNamespaceKey { return remoteNamespaceKey{hash: hash} }
	return slices.Collect(itemsIn(index, in, firstKey, func(k remoteNamespaceKey) uint64 { return k.hash }))
}
