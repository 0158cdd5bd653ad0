package lease

// CopyForScan returns the current state in O(1), for one other goroutine to read while Apply continues. The copy
// supports the lists of locks, leases, namespaces, waits and jobs. It lacks the indexes that only other methods need,
// which therefore panic. In particular, the counts in the records of namespaces change in place, and no list reads
// them.
func (s *State) CopyForScan() *State {
	return &State{
		replicatedState: s.Snapshot().replicatedState,
		derived: derivedState{
			namespaces:             s.derived.namespaces.Copy(),
			lockEntries:            s.derived.lockEntries.Copy(),
			longLeaseIDs:           s.derived.longLeaseIDs.Copy(),
			dayLeaseIDs:            s.derived.dayLeaseIDs.Copy(),
			jobHolders:             s.derived.jobHolders.Copy(),
			guestEntries:           s.derived.guestEntries.Copy(),
			remoteNamespacesByName: s.derived.remoteNamespacesByName.Copy(),
		},
	}
}
