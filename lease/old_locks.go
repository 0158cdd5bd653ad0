package lease

import "slices"

// Queues and lock-delays under the old rules of old_formats.go.

// recheckAllWaitsOfHolders is recheckDependentRequests under oldQueueScan. If a holder's lease has a waiting request
// that includes a lock which it holds, all locks for which the lease waits are rechecked. The order of the rechecks
// decides the order of the grants.
func (s *State) recheckAllWaitsOfHolders(lock *lockRecord) {
	if len(s.preparesDependingOn(lock.name)) == 0 {
		return
	}
	isHeld := func(requested requestedLock) bool { return !requested.needsGrant }
	for holder := range lock.holders.allEntries {
		var awaited []lockName
		dependsOnHeldLock := false
		for e := range s.lockEntriesOf(holder.lease, "") {
			if !e.isWaiting() {
				continue
			}
			awaited = append(awaited, e.lock)
			if slices.ContainsFunc(s.mustQueuedRequest(e.arrivalNumber).requestedLocks, isHeld) {
				dependsOnHeldLock = true
			}
		}
		if !dependsOnHeldLock {
			continue
		}
		for _, name := range awaited {
			s.scheduleRecheck(s.mutableLock(name))
		}
	}
}

// codeSingleLockDelay is codeLockDelays under oldSingleLockDelay.
func (l *lockRecord) codeSingleLockDelay(c *snapshotCodec) {
	if c.isReading {
		l.lockDelays = []*lockDelay{{name: l.name, mode: modeExclusive}}
	}
	c.codeNumber(&l.lockDelays[0].index)
	c.codeNumber(&l.lockDelays[0].delayMillis)
}
