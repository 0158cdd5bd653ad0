package lease

import (
	"lockd/lease/leasepb"
)

// A lease acquires a lock in this group, but is stored and renewed in another one, its home. This group sees no
// keepalives, and cannot tell when the lease expires. So it keeps a remote lease, a record without a TTL. When the
// lease ends, the home group sends a Drop, which releases its locks here (R22). The record goes with its last lock,
// unless it may stay idle for the next acquire. The home group must go on listing a namespace for as long as the lease
// may have locks in it (R11).

func (s *State) createRemoteLease(id ID) *lease {
	l := &lease{id: id, isRemote: true, ttlStarted: true, generation: s.generation}
	s.leases.Set(l)
	s.derived.remoteLeaseCount++
	return l
}

type remoteLeaseNamespace struct {
	lease     ID
	namespace string
}

func (s *State) noteRemoteRelease(l *lease, namespace string) {
	if at := (remoteLeaseNamespace{lease: l.id, namespace: namespace}); l.isRemote && (len(s.scratch.remoteReleases) == 0 || s.scratch.remoteReleases[len(s.scratch.remoteReleases)-1] != at) {
		s.scratch.remoteReleases = append(s.scratch.remoteReleases, at)
	}
}

// EmptyRemoteLease reports to the home group that a lease has no locks left in a
// namespace. DecisionNumber is that of the last commit that granted it one there (R11).
type EmptyRemoteLease struct {
	Lease          ID
	Namespace      string
	DecisionNumber uint64
}

// removeEmptyRemoteLeases deletes the remote leases that have no locks left, and reports
// each namespace in which a lease has none left.
func (s *State) removeEmptyRemoteLeases() {
	for _, at := range s.scratch.remoteReleases {
		if l := s.leaseRecord(at.lease); l == nil || s.usesNamespace(l, at.namespace) {
			continue
		} else if l.staysIdle && l.listsNamespace(at.namespace) {
			s.outcome.IdleRemoteLeases = append(s.outcome.IdleRemoteLeases, EmptyRemoteLease{Lease: l.id, Namespace: at.namespace})
		} else {
			s.removeEmptyNamespace(l, at.namespace)
		}
	}
	s.scratch.remoteReleases = s.scratch.remoteReleases[:0]
}

// removeEmptyNamespace removes a namespace from the list of a remote lease, and reports it. The
// record goes with the last one.
func (s *State) removeEmptyNamespace(l *lease, namespace string) {
	if ns, found := l.remoteNamespaces.get(namespace); found {
		report := EmptyRemoteLease{Lease: l.id, Namespace: namespace, DecisionNumber: ns.decisionNumber}
		s.outcome.EmptyRemoteLeases = append(s.outcome.EmptyRemoteLeases, report)
		s.removeRegistration(l.id, namespace)
	}
	s.removeUnusedRemoteLease(l.id)
}

// removeRegistration ends the right of a remote lease to be granted locks in a namespace. Every removal takes this
// path, and callers take it even if the group has no record of the lease: an acquire may be on its way.
func (s *State) removeRegistration(id ID, namespace string) {
	if l := s.leaseRecord(id); l != nil && l.isRemote && l.listsNamespace(namespace) {
		s.unlistNamespace(s.mutableLease(l), namespace)
	}
	s.invalidateTickets(id, namespace)
}

func (s *State) removeUnusedRemoteLease(id ID) {
	if l := s.leaseRecord(id); l != nil && l.isRemote && l.uses.total() == 0 && l.remoteNamespaces.len() == 0 {
		s.leases.Delete(l)
		s.derived.remoteLeaseCount--
	}
}

// mayStayIdle reports whether a remote lease for this lease may stay idle. A one-shot lease ends with
// its last lock, so its home group must hear of that at once.
func (s *State) mayStayIdle(l *lease) bool {
	return l.staysIdle || !l.isRemote && !l.isOneShot && !s.followsOldRule(oldNoIdleLeases)
}

// ListsNamespace reports whether the end of a lease with its home here reaches its locks in a
// namespace of another group.
func (s *State) ListsNamespace(id ID, namespace string) bool {
	if e := s.endedLease(id); e != nil {
		return e.unacknowledged.contains(namespace)
	}
	l := s.leaseRecord(id)
	return l != nil && !l.isRemote && l.listsNamespace(namespace)
}

func (s *State) removeIdleNamespace(l *lease, namespace string) {
	if l != nil && l.isRemote && !s.usesNamespace(l, namespace) {
		s.removeEmptyNamespace(l, namespace)
	}
}

func (s *State) usesNamespace(l *lease, namespace string) bool {
	return firstOf(s.lockEntriesOf(l.id, namespace)) != nil || firstOf(s.intentsOf(l.id, namespace)) != nil
}

// remoteLeasesEmpty removes namespaces from the lists of leases that have no locks
// left there (R11). A namespace stays if a later commit has granted the lease a lock
// there, or if a pending transaction asks for one. A one-shot lease ends with its last
// namespace.
type remoteLeasesEmpty struct{ *leasepb.RemoteLeasesEmpty }

func (cmd remoteLeasesEmpty) validate() string {
	return validateLeaseIDs(cmd.GetLeases(), (*leasepb.EmptyRemoteLease).GetLease)
}

func (cmd remoteLeasesEmpty) ownership(s *State) ownership {
	return s.ownershipOfLeases(cmd.GetLeases(), (*leasepb.EmptyRemoteLease).GetLease)
}

func (cmd remoteLeasesEmpty) apply(s *State) *leasepb.Result {
	for _, d := range cmd.GetLeases() {
		listed, asking := s.Listed(EmptyRemoteLease{Lease: IDFromBytes(d.Lease), Namespace: d.Namespace, DecisionNumber: d.DecisionNumber})
		if !listed || asking {
			continue
		}
		l := s.mustMutableLease(IDFromBytes(d.Lease))
		s.unlistNamespace(l, d.Namespace)
		s.removeUnusedOneShot(l)
	}
	return &leasepb.Result{}
}

// Listed reports whether a lease with its home here lists a namespace under the decision
// number in the report. asking reports whether a pending transaction asks for a lock there: the
// namespace then stays on the list (R11).
func (s *State) Listed(report EmptyRemoteLease) (listed, asking bool) {
	l := s.liveLease(report.Lease)
	if l == nil || l.isRemote || !l.remoteNamespaces.isOpenUnder(report.Namespace, report.DecisionNumber) {
		return false, false
	}
	for t := range s.pendingTransactionsOf(l) {
		if t.includesNamespace(report.Namespace) {
			return true, true
		}
	}
	return true, false
}

// dropRemoteLease removes the holders, queue entries and intents that an ended lease
// has in a namespace, also those of unfinished transactions (R3). Lease ids are never
// used again, so a late Drop has no effect.
type dropRemoteLease struct{ *leasepb.DropRemoteLease }

func (cmd dropRemoteLease) validate() string {
	if !isValidLeaseID(cmd.GetLease()) || !isValidNamespace(cmd.Namespace) || !isValidDelay(cmd.LockDelayMs) {
		return "malformed drop of a remote lease"
	}
	return ""
}

func (cmd dropRemoteLease) ownership(s *State) ownership {
	return s.ownershipOfNamespace(cmd.Namespace)
}

// apply releases what the lease has in the namespace, and then removes its registration there. If the budget of the
// entry ends first, the result has More.
func (cmd dropRemoteLease) apply(s *State) *leasepb.Result {
	id := IDFromBytes(cmd.Lease)
	l := s.liveLease(id)
	if l == nil || !l.isRemote {
		s.removeRegistration(id, cmd.Namespace)
		return &leasepb.Result{}
	}
	l = s.mutableLease(l)
	s.endLockEntries(l, cmd.Namespace, endCause{
		eventType: endEventType(cmd.Expired, cmd.Forced), reason: cmd.Reason, lockDelayMillis: cmd.LockDelayMs,
		report: s.reportOf(cmd.Ending).ofLease(),
	})
	if s.usesNamespace(l, cmd.Namespace) {
		return &leasepb.Result{Released: releaseMessages(s.scratch.releasedEntries), More: true}
	}
	s.removeRegistration(id, cmd.Namespace) // the response to Drop informs the home group
	s.noteRemoteRelease(l, cmd.Namespace)
	return &leasepb.Result{Released: releaseMessages(s.scratch.releasedEntries)}
}

// HasIntents reports whether a transaction of a lease has intents in this group.
func (s *State) HasIntents(t TransactionID, of ID) bool {
	for in := range s.intentsOf(of, "") {
		if in.transactionID == t {
			return true
		}
	}
	return false
}
