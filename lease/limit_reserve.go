package lease

// One namespace that fills its group must not stop the others. So a full group has a reserve beyond its limit, in
// which only small namespaces grow (R36). These sizes are part of the format.
const (
	// reserveDivisor is the ratio of a group's limit to its reserve.
	reserveDivisor = 8
	// reserveShares is the least number of small namespaces that fit into the reserve.
	reserveShares = 16
	// maxSmallNamespaceBytes also bounds the records that isNamespaceBelow reads, to a few hundred.
	maxSmallNamespaceBytes = 64 << 10
)

// growth says where a command would add records.
type growth struct {
	home  string // the namespace of the lease, if this group is its home
	locks []requestedLock
}

// growthOf returns the growth of the acquire whose locks are in the scratch.
func (s *State) growthOf(a *acquireContext) growth {
	g := growth{home: a.cmd.Locks[0].Namespace, locks: s.scratch.requestedLocks}
	if a.lease != nil && !a.lease.isRemote {
		g.home = a.lease.homeNamespace
	}
	return g
}

// fitsIntoReserve reports whether a full group, of which usedBytes are taken, accepts a command all the same.
func (s *State) fitsIntoReserve(g growth, usedBytes int64) bool {
	if s.followsOldRule(oldNoReserve) {
		return false
	}
	if s.scratch.command.GetFullNode() != "" {
		return false // the limit of the command already is the group's share of that node's reserve
	}
	reserve := s.lockBudget() / reserveDivisor
	if usedBytes >= s.lockBudget()+reserve {
		return false
	}
	small := smallNamespaceBytes(reserve)
	if len(g.locks) == 0 {
		return s.isNamespaceBelow(g.home, small)
	}
	checked := ""
	for _, requested := range g.locks {
		namespace := requested.lock.namespace
		if !s.ownsNamespace(namespace) {
			namespace = g.home // only the lease and its transaction grow in this group
		}
		if namespace != checked && !s.isNamespaceBelow(namespace, small) {
			return false
		}
		checked = namespace
	}
	return true
}

// smallNamespaceBytes returns the size below which a namespace is small, and may use a reserve.
func smallNamespaceBytes(reserve int64) int64 {
	return min(reserve/reserveShares, maxSmallNamespaceBytes)
}

// keyFitsIntoReserve reports whether a group that is full of keys accepts one for the namespace with this hash all the
// same, because that namespace is small. Only its keys count for that.
//
// Keys beyond their budget occupy the room for locks until they expire, both in the group and on its nodes. So the
// reserve needs no memory of its own. It ends when a node has no such room left, or has given enough of it to keys.
func (s *State) keyFitsIntoReserve(homeHash uint64) bool {
	isNodeFull := s.scratch.command.GetFullNode() != "" || s.scratch.command.GetKeyReserveIsFull()
	if isNodeFull || s.followsOldRule(oldNoKeyReserve) {
		return false
	}
	own, reserve := s.keyRecords.usedRoom().minus(s.inheritedRoom), s.lockBudget()/reserveDivisor
	if own.bytes >= s.lockBudget()+reserve || own.count >= maxRememberedKeys+maxRememberedKeys/reserveDivisor {
		return false
	}
	return s.keyRecords.isHomeBelow(homeHash, smallNamespaceBytes(reserve))
}

// isNamespaceBelow reports whether the leases and locks of a namespace have fewer bytes than limit. It adds them up
// each time, because a running total would slow down every grant and release of a group that is not full.
func (s *State) isNamespaceBelow(namespace string, limit int64) bool {
	size, hash := int64(namespaceBytes), HashNamespace(namespace)
	for l := range itemsFrom(s.leases, &lease{id: smallestLeaseID(hash)}) {
		if size >= limit || l.id.HomeHash() != hash {
			break
		}
		size += l.sizeBytes() + lostLockBytes*int64(len(l.lostLocks))
		size += remoteNamespaceBytes * int64(l.remoteNamespaces.len())
		for t := range s.pendingTransactionsOf(l) {
			if size += t.sizeBytes(); size >= limit {
				return false
			}
		}
	}
	for lock := range itemsFrom(s.locks, &lockRecord{name: lockName{namespace: namespace}}) {
		if size >= limit || lock.name.namespace != namespace {
			break
		}
		size += lock.slots.sizeBytes() + lockDelayBytes*int64(len(lock.lockDelays))
		if lock.rank() != nil {
			size += lock.rank().sizeBytes() + lockDelayBytes
		}
		if lock.intent != nil {
			size += lock.intent.sizeBytes()
		}
		for entry := range lock.allEntries {
			if entry.isWaiting() {
				size += queuedRequestBytes
			}
			if size += entry.sizeBytes(); size >= limit {
				return false
			}
		}
	}
	return size < limit
}
