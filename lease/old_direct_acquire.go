package lease

import "lockd/lease/leasepb"

// Direct acquires, which have a LockGroupDecision, come from the nodes and logs of formats 4 and 5. Current nodes
// register the lease instead (R29).
//
// A remote lease that stays idle lets its group grant locks alone, without a transaction. The record
// proves that the home group lists the namespace: when the lease ends, the home group has the record
// removed before it forgets the lease (R22). So no lock is granted here that would never be released.

func (cmd acquire) isOldDirect() bool { return cmd.LockGroupDecision != 0 }

// isOldDirect reports whether a remote lease acquires without a registration. Such a request cannot be queued.
func (a *acquireContext) isOldDirect() bool {
	return a.lease != nil && a.lease.isRemote && !a.cmd.ForLockGroup
}

func (cmd acquire) validateOldDirect() string {
	switch {
	case !cmd.isOldDirect():
		return ""
	case cmd.Supersede:
		return malformedSupersede
	case cmd.ForLockGroup || !IsForOneNamespace(cmd.Acquire):
		return malformedForLockGroup
	}
	return ""
}

// acquireForRemoteLease grants locks of one namespace to a lease with its home in another group, or
// refuses. If only a transaction can tell, the result is NEEDS_TRANSACTION.
func (s *State) acquireForRemoteLease(cmd *leasepb.Acquire) *leasepb.Result {
	id := IDFromBytes(cmd.Lease)
	if l := s.liveLease(id); l == nil || !l.staysIdle ||
		!l.remoteNamespaces.isOpenUnder(cmd.Locks[0].Namespace, cmd.LockGroupDecision) {
		return refuseWithoutTransaction()
	}
	update := s.updateOfAcquire(cmd)
	for _, r := range cmd.Locks {
		name := lockName{namespace: r.Namespace, lock: r.Lock}
		entry, lock := s.lockEntry(id, name), s.lockRecord(name)
		if r.Resize || entry != nil && entry.isWaiting() || lock != nil && lock.intent != nil {
			return refuseWithoutTransaction()
		}
		// Only the home group can tell a late duplicate from a new update (R28).
		if entry != nil && update.changes(entry.owner, entry.metadata) {
			return refuseWithoutTransaction()
		}
	}
	return s.applyAcquire(cmd, id, false)
}

// closeRemoteNamespace stops this group from granting the lease's direct acquires in a namespace. Otherwise a delayed
// one could arrive after its own Cancel, and take a lock that no client knows of.
func (s *State) closeRemoteNamespace(id ID, namespace string) {
	l := s.liveLease(id)
	if l == nil || !l.staysIdle {
		return
	}
	if ns, found := l.remoteNamespaces.get(namespace); found && !ns.isClosed {
		ns.isClosed = true
		l = s.mutableLease(l)
		l.remoteNamespaces = l.remoteNamespaces.with(ns)
	}
}

// removeIdleLeases removes the records of remote leases that have no locks in a namespace. The home
// groups then remove the namespaces from their lists (R11).
type removeIdleLeases struct{ *leasepb.RemoveIdleLeases }

func (cmd removeIdleLeases) validate() string {
	return validateLeaseIDs(cmd.GetLeases(), (*leasepb.EmptyRemoteLease).GetLease)
}

func (removeIdleLeases) isLeaderOnly() bool { return true }

func (cmd removeIdleLeases) apply(s *State) *leasepb.Result {
	for _, idle := range cmd.GetLeases() {
		s.removeIdleNamespace(s.leaseRecord(IDFromBytes(idle.Lease)), idle.Namespace)
	}
	return &leasepb.Result{}
}
