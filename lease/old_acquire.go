package lease

import (
	"fmt"
	"slices"

	"lockd/lease/leasepb"
)

// A log can have entries of earlier releases, and a group keeps their rules until its format is raised. A replica that
// applied today's rules to such an entry could disagree with the others about who holds a lock. This file has the old
// cases of an acquire and of its Cancel (old_formats.go).

// applyOldAcquire returns the result of an acquire that an earlier release has sent, or whose key such a release has
// stored. It returns nil if the current rules decide.
func (s *State) applyOldAcquire(cmd acquire) *leasepb.Result {
	if cmd.isOldDirect() {
		return s.acquireForRemoteLease(cmd.Acquire)
	}
	if !cmd.ForLockGroup {
		return s.refuseNewKeyAtHome(cmd.Acquire)
	}
	if id := IDFromBytes(cmd.Lease); s.OwnsHash(id.HomeHash()) {
		if l := s.liveLease(id); l != nil && s.hasKeyAtHome(l, s.scratch.command.GetKey()) {
			return refuseWithoutTransaction()
		}
	}
	return nil
}

func refuseWithoutTransaction() *leasepb.Result {
	return refuseWith(leasepb.Code_NEEDS_TRANSACTION, "only the home group of the lease can grant the locks")
}

// changesOldFixedValues reports whether an acquire names another owner or other metadata
// than the existing holder or request of the lease. A repeat may leave them out; the
// owner of the lease itself counts as left out.
func (s *State) changesOldFixedValues(a *acquireContext, owner string, metadata []metadataPair) bool {
	if !s.followsOldRule(oldFixedValues) || s.followsOldRule(oldIgnoredValues) {
		return false
	}
	named := a.cmd.Owner != "" && !a.cmd.OwnerOfLease && (a.lease == nil || a.cmd.Owner != a.lease.owner)
	return named && a.cmd.Owner != owner || len(a.cmd.Metadata) > 0 && !slices.Equal(newMetadataPairs(a.cmd.Metadata), metadata)
}

func refuseOwnerChange(name lockName) *leasepb.Result {
	return refuseWith(leasepb.Code_MODE_CONFLICT, fmt.Sprintf(
		"the lease has %v, or waits for it, with another owner or other metadata; "+
			"leave them out until all nodes are upgraded", name))
}

// sparesOldGrant reports whether an old rule keeps a Cancel from taking its grant back.
func (cmd cancel) sparesOldGrant(s *State) bool {
	if s.followsOldRule(oldFinalGrants) {
		return true
	}
	entry := s.lockEntry(IDFromBytes(cmd.Lease), lockNameOf(cmd.Lock))
	return entry != nil && entry.isWaiting() && s.followsOldRule(oldCancelSparesGrant)
}
