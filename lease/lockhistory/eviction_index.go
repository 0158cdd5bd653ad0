package lockhistory

import (
	"cmp"
	"math"
	"strings"

	"github.com/tidwall/btree"
)

// evictionIndex finds the next lock that must give something up, among the locks of one kind. Its result
// depends only on the locks in it, and not on the order in which they came. A replica that has read a snapshot
// therefore forgets the same holds as one that has applied the log.
type evictionIndex struct {
	bytes            int64
	all, inNamespace *btree.BTreeG[*Lock] // in the order of eviction
	namespaceBytes   map[string]int64
	largest          *btree.BTreeG[namespaceSize]
}

type namespaceSize struct {
	name  string
	bytes int64
}

func newEvictionIndex() *evictionIndex {
	return &evictionIndex{
		all: newTree(compareForEviction),
		inNamespace: newTree(func(a, b *Lock) int {
			if c := strings.Compare(a.Namespace, b.Namespace); c != 0 {
				return c
			}
			return compareForEviction(a, b)
		}),
		namespaceBytes: make(map[string]int64),
		largest: newTree(func(a, b namespaceSize) int {
			return cmp.Or(cmp.Compare(b.bytes, a.bytes), strings.Compare(a.name, b.name))
		}),
	}
}

func compareForEviction(a, b *Lock) int {
	if c := cmp.Compare(b.spareHolds, a.spareHolds); c != 0 {
		return c
	}
	if a.IsClosed != b.IsClosed {
		if a.IsClosed {
			return 1
		}
		return -1
	}
	if a.IsUsedOnce != b.IsUsedOnce {
		if a.IsUsedOnce {
			return -1
		}
		return 1
	}
	if c := cmp.Compare(a.LastIndex, b.LastIndex); c != 0 {
		return c
	}
	return compareNames(a, b) // locks that have come from different groups can have the same index
}

func (index *evictionIndex) add(l *Lock) {
	index.all.Set(l)
	index.inNamespace.Set(l)
	index.count(l.Namespace, l.size())
}

func (index *evictionIndex) remove(l *Lock) {
	index.all.Delete(l)
	index.inNamespace.Delete(l)
	index.count(l.Namespace, -l.size())
}

func (index *evictionIndex) count(namespace string, bytes int64) {
	index.bytes += bytes
	size := namespaceSize{namespace, index.namespaceBytes[namespace]}
	index.largest.Delete(size)
	if size.bytes += bytes; size.bytes == 0 {
		delete(index.namespaceBytes, namespace)
		return
	}
	index.namespaceBytes[namespace] = size.bytes
	index.largest.Set(size)
}

// next returns the lock that pays next. The index must not be empty.
func (index *evictionIndex) next() (l *Lock) {
	largest, _ := index.largest.Min()
	if largest.bytes <= index.bytes/4 {
		l, _ = index.all.Min()
		return l
	}
	index.inNamespace.Ascend(&Lock{Namespace: largest.name, spareHolds: math.MaxInt}, func(first *Lock) bool {
		l = first
		return false
	})
	return l
}

// nextWithSpareHold is next among the locks that have a spare hold. It returns nil if there is none.
func (index *evictionIndex) nextWithSpareHold() *Lock {
	if l := index.next(); l.spareHolds > 0 {
		return l
	}
	if l, _ := index.all.Min(); l.spareHolds > 0 {
		return l
	}
	return nil
}
