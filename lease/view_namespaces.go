package lease

// NamespaceSummary describes the records of one namespace.
type NamespaceSummary struct {
	Name          string
	Leases, Locks int
	// Bytes estimates the namespace's part of Stats.Bytes. It leaves out transactions, and assumes that all holders of
	// a lock are as large as the first, and likewise its waiters.
	Bytes int64
	// OldestLock has been held for the longest time, since OldestGrantUnixMs. Both are zero if no lock is held.
	OldestLock        string
	OldestGrantUnixMs int64
}

// NamespaceScan summarizes all namespaces of a group in short steps. The zero value begins at the first one.
//
// Running totals and an index of holders by age would slow down every grant and release. So would a CopyForScan every
// few seconds, after which each entry must copy the records that it changes.
type NamespaceScan struct {
	summary   NamespaceSummary // so far; its Name is the position of the scan
	phase     scanPhase
	nextLease ID
	nextLock  string
}

type scanPhase int

const (
	findingNamespace scanPhase = iota
	readingLeases
	readingLocks
)

// Continue reads up to limit records, and visits the namespaces that it completes, in order of name. It reports whether
// the scan has ended. Entries may be applied between two calls; a record that they add or delete may or may not count.
func (scan *NamespaceScan) Continue(s *State, limit int, visit func(NamespaceSummary)) (isDone bool) {
	for limit > 0 {
		switch scan.phase {
		case findingNamespace:
			limit -= namespaceSearchCost
			if !scan.findNamespace(s) {
				return true
			}
		case readingLeases:
			limit = scan.readLeases(s, limit)
		case readingLocks:
			if limit = scan.readLocks(s, limit); scan.phase == findingNamespace {
				visit(scan.summary)
			}
		}
	}
	return false
}

// namespaceSearchCost is the number of records that can be read in the time of a namespace's three searches.
const namespaceSearchCost = 16

func (scan *NamespaceScan) findNamespace(s *State) (found bool) {
	for n := range itemsFrom(s.derived.namespaces, &namespaceUsage{name: scan.summary.Name}) {
		if n.name != scan.summary.Name {
			summary := NamespaceSummary{Name: n.name, Bytes: namespaceBytes}
			*scan = NamespaceScan{summary: summary, phase: readingLeases, nextLease: smallestLeaseID(n.hash)}
			return true
		}
	}
	return false
}

// readLeases adds the namespace's next leases to the summary, and turns to its locks after the last one. It returns
// what is left of the limit, as readLocks does.
func (scan *NamespaceScan) readLeases(s *State, limit int) int {
	sum, hash := &scan.summary, scan.nextLease.HomeHash()
	for l := range itemsFrom(s.leases, &lease{id: scan.nextLease}) {
		if l.id.HomeHash() != hash {
			break
		}
		if limit == 0 {
			scan.nextLease = l.id
			return 0
		}
		limit--
		if !l.isRemote && l.homeNamespace == sum.Name {
			sum.Leases++
			sum.Bytes += l.sizeBytes() + lostLockBytes*int64(len(l.lostLocks))
			sum.Bytes += remoteNamespaceBytes * int64(l.remoteNamespaces.len())
		}
	}
	scan.phase = readingLocks
	return limit
}

func (scan *NamespaceScan) readLocks(s *State, limit int) int {
	from := lockName{namespace: scan.summary.Name, lock: scan.nextLock}
	for lock := range itemsFrom(s.locks, &lockRecord{name: from}) {
		if lock.name.namespace != from.namespace {
			break
		}
		if limit == 0 {
			scan.nextLock = lock.name.lock
			return 0
		}
		limit--
		scan.summary.addLock(lock)
	}
	scan.phase = findingNamespace
	return limit
}

// addLock reads only the first holder and the first waiter, because a lock can have a hundred thousand of each.
func (sum *NamespaceSummary) addLock(lock *lockRecord) {
	sum.Locks++
	sum.Bytes += lock.slots.sizeBytes() + lockDelayBytes*int64(len(lock.lockDelays))
	if waiters := int64(lock.queue.len()); waiters > 0 {
		sum.Bytes += waiters * (lock.queue.firstEntry().sizeBytes() + queuedRequestBytes + listItemBytes)
	}
	first := lock.holders.firstEntry()
	if first == nil {
		return
	}
	sum.Bytes += int64(lock.holders.len()) * first.sizeBytes()
	if at := first.grantedAtMillis; at != 0 && (sum.OldestGrantUnixMs == 0 || at < sum.OldestGrantUnixMs) {
		sum.OldestLock, sum.OldestGrantUnixMs = lock.name.lock, at
	}
}
