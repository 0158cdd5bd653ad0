package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// A namespace has moved to another group. A node that does not know it yet sends a command to the old one, and retries
// when it is refused. If each refusal went through the log, it would cost every replica a disk write. So the leader
// finds such commands before it proposes them (R38). Apply still checks those that pass (R1).

// RefuseMisrouted returns a WRONG_GROUP result if that is all that applying the command now would yield, and nil
// otherwise. It changes nothing, so a leader can call it before it proposes the command (R38).
func (s *State) RefuseMisrouted(cmd *leasepb.Command) *leasepb.Result {
	if !s.isMisrouted(cmd) {
		return nil
	}
	return ownership{elsewhere: 1}.refusal()
}

// isMisrouted reports whether a command is well-formed, and the group owns none of the namespaces by which it is
// routed, or not the one that stores the key of a release.
func (s *State) isMisrouted(cmd *leasepb.Command) bool {
	isOwned := func(op *leasepb.BatchOperation) bool { return s.ownsNamespace(op.GetNamespace()) }
	if slices.ContainsFunc(cmd.GetBatch().GetOperations(), isOwned) {
		return false
	}
	op := operationOf(cmd)
	if op == nil || validateKey(cmd.Key, op) != "" || op.validate() != "" {
		return false // Apply reports the problem
	}
	if cmd.GetBatch() != nil {
		return true
	}
	if placed, ok := op.(placedOperation); ok {
		if o := placed.ownership(s); o.elsewhere > 0 {
			return o.here == 0
		}
	}
	// The key of a multi-release is stored with its lease, which a move can take away from the locks.
	r, isRelease := op.(release)
	if isRelease && cmd.Key != nil && r.Step == leasepb.ReleaseStep_RELEASE_STEP_NONE {
		return !s.OwnsHash(r.newKeyRecord().homeHash)
	}
	return false
}
