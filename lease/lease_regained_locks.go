package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// A client can acquire a lock again before it knows that it has lost it, for example to update its metadata. If the
// response is lost, the client still relies on its first grant. The new grant ends the report of the loss, so it must
// not be taken back: the lock would be free, and no keepalive would say so (S1, R24). Such a holder therefore has no
// recipients, as if the lease had held the lock all along.

// endsLoss reports whether a grant removes a lock from the lost ones, and must therefore stay.
func (s *State) endsLoss(l *lease, lock lockName, token uint64) bool {
	lost := l.lostToken(lock)
	return lost != 0 && lost < token && !s.followsOldRule(oldRegainedIsTakenBack)
}

// keepGrants removes the recipients of holders, so that the home group of their lease can forget an earlier loss.
type keepGrants struct{ *leasepb.KeepGrants }

// validate requires a lease, and 1 to MaxLocksPerAcquire grants of one namespace, each with its token.
func (cmd keepGrants) validate() string {
	isMalformed := func(g *leasepb.Grant) bool {
		return !isValidLockName(g.GetNamespace(), g.GetLock()) || g.Token == 0 || g.Namespace != cmd.Grants[0].Namespace
	}
	switch {
	case !isValidLeaseID(cmd.GetLease()):
		return "malformed lease id"
	case len(cmd.Grants) == 0 || len(cmd.Grants) > MaxLocksPerAcquire || slices.ContainsFunc(cmd.Grants, isMalformed):
		return "malformed grants"
	}
	return ""
}

func (cmd keepGrants) ownership(s *State) ownership {
	return s.ownershipOfNamespace(cmd.Grants[0].Namespace)
}

func (cmd keepGrants) apply(s *State) *leasepb.Result {
	result := &leasepb.Result{}
	for _, g := range cmd.Grants {
		entry := s.lockEntry(IDFromBytes(cmd.Lease), lockName{namespace: g.Namespace, lock: g.Lock})
		if entry != nil && entry.token == g.Token {
			s.clearRecipients(entry)
			result.Grants = append(result.Grants, entry.grantMessage())
		}
	}
	return result
}
