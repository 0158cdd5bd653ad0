package lease

import (
	"slices"

	"lockd/lease/leasepb"
)

// An overloaded leader refuses new work, so that it can still renew leases (R35). Such a refusal tells the client that
// nothing was done, which could be untrue for a retry: its first copy may be queued or granted. This file tells new
// work from the rest, before the command is proposed.

// NewWork reports for each operation of a batch, or else for the command as a whole, whether an overloaded leader may
// refuse it (R35). That is so for an acquire or a new lease of which the state has no trace. It changes nothing.
func (s *State) NewWork(cmd *leasepb.Command) []bool {
	isNew := make([]bool, max(1, len(cmd.GetBatch().GetOperations())))
	op := operationOf(cmd)
	if op == nil || validateKey(cmd.GetKey(), op) != "" || op.validate() != "" {
		return isNew
	}
	switch {
	case cmd.GetBatch() != nil:
		run := s.beginBatch(cmd.GetBatch())
		for i, o := range run.cmd.Operations {
			isRecorded := run.laneRefusal != nil || run.recorded.at(uint8(o.Position)) != nil
			isNew[i] = !o.IsRelease && !isRecorded && s.ownsNamespace(o.Namespace)
		}
	case cmd.Request.GetSendCount() != 1: // an earlier send may have had an effect, or no client has sent it
	case cmd.GetCreateLease() != nil:
		isNew[0] = s.isUnknownKey(KeyHomeHash(cmd), cmd.Key)
	case cmd.GetAcquire() != nil:
		isNew[0] = !isWithdrawal(op) && s.isNewAcquire(acquire{cmd.GetAcquire()}, cmd.Key)
	}
	return isNew
}

// NewParticipants returns for how many namespaces of other groups a command would need votes, if it is the first send
// of an acquire under no key or a new one. For all other commands it returns 0. It changes nothing.
func (s *State) NewParticipants(cmd *leasepb.Command) int {
	op := acquire{cmd.GetAcquire()}
	if len(op.GetLocks()) < 2 || cmd.Request.GetSendCount() != 1 || isWithdrawal(op) {
		return 0
	}
	if validateKey(cmd.Key, op) != "" || op.validate() != "" {
		return 0
	}
	if cmd.Key != nil && !s.isUnknownKey(op.keyHome(), op.scopedKey(cmd.Key)) {
		return 0
	}
	var elsewhere []string
	for _, r := range op.Locks {
		if !s.ownsNamespace(r.Namespace) {
			elsewhere = insertName(elsewhere, r.Namespace)
		}
	}
	return len(elsewhere)
}

func (s *State) isNewAcquire(cmd acquire, key *leasepb.IdempotencyKey) bool {
	if l := s.leaseRecord(IDFromBytes(cmd.Lease)); l != nil {
		holdsOrWaits := slices.ContainsFunc(cmd.Locks, func(r *leasepb.LockRequest) bool {
			return s.lockEntry(l.id, lockName{namespace: r.Namespace, lock: r.Lock}) != nil
		})
		mayHaveKeyAtHome := key != nil && !l.keysAreWithLocks
		if holdsOrWaits || len(l.pendingTransactions) > 0 || mayHaveKeyAtHome {
			return false
		}
	}
	if key != nil {
		key = cmd.scopedKey(key)
	}
	return s.isUnknownKey(cmd.keyHome(), key)
}

// isUnknownKey reports whether this group would store a key, which may be nil, and has not done so.
func (s *State) isUnknownKey(home uint64, key *leasepb.IdempotencyKey) bool {
	if !s.OwnsHash(home) {
		return false
	}
	if key == nil {
		return true
	}
	hash, _ := s.keyHashes(home, key)
	return s.keyRecord(home, hash) == nil
}
