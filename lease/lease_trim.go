package lease

import "lockd/lease/leasepb"

// A home group can list a namespace in which its lease has nothing: the last lock there was released, the acquire
// after a Register was refused or never sent, or a report was lost. Its leader therefore trims the lists (R11). It
// reads the listed namespaces with their numbers, has their groups remove the idle registrations, and unlists those
// namespaces whose number has not changed since it read them.
//
// The removal voids all tickets that were issued before it. An acquire with a later ticket needs a later Register,
// which changes the number, or lists the namespace again. So no registration is ever left without its listing.

// ListedNamespaces returns up to limit namespaces that leases with their home here list, each with its lease and
// number. They are in order of hash, and follow after, which is the last one of the previous page or nil.
func (s *State) ListedNamespaces(after *leasepb.EmptyRemoteLease, limit int) (page []*leasepb.EmptyRemoteLease) {
	var from remoteNamespaceKey
	if after != nil {
		from = remoteNamespaceKey{HashNamespace(after.Namespace), after.Namespace, IDFromBytes(after.Lease)}
	}
	for k := range itemsFrom(s.derived.remoteNamespaces, from) {
		if len(page) == limit {
			break
		}
		if k == from {
			continue
		}
		listed, _ := s.leaseRecord(k.lease).remoteNamespaces.get(k.namespace)
		page = append(page, &leasepb.EmptyRemoteLease{
			Lease: k.lease[:], Namespace: k.namespace, DecisionNumber: listed.decisionNumber,
		})
	}
	return page
}

// HasListedNamespaces reports whether any lease with its home here lists a namespace.
func (s *State) HasListedNamespaces() bool { return s.derived.remoteNamespaces.Len() > 0 }

// IsIdle reports whether this group owns a namespace, and a lease of another group has no holder, queue entry or
// intent there. The group need not have a record of the lease.
func (s *State) IsIdle(id ID, namespace string) bool {
	if !s.ownsNamespace(namespace) || s.OwnsHash(id.HomeHash()) {
		return false
	}
	l := s.leaseRecord(id)
	return l == nil || !s.usesNamespace(l, namespace)
}

// trimRegistrations removes the named registrations that are idle, and returns them as they were named.
type trimRegistrations struct{ *leasepb.TrimRegistrations }

func (cmd trimRegistrations) validate() string {
	for _, listed := range cmd.GetLeases() {
		if !isValidLeaseID(listed.GetLease()) || !isValidNamespace(listed.Namespace) {
			return "malformed lease id or namespace"
		}
	}
	return ""
}

func (cmd trimRegistrations) apply(s *State) *leasepb.Result {
	result := &leasepb.Result{}
	for _, listed := range cmd.GetLeases() {
		if id := IDFromBytes(listed.Lease); s.IsIdle(id, listed.Namespace) {
			s.removeRegistration(id, listed.Namespace)
			s.removeUnusedRemoteLease(id)
			result.Trimmed = append(result.Trimmed, listed)
		}
	}
	return result
}
