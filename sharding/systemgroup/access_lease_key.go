package systemgroup

import (
	"bytes"
	"io"
	"slices"

	"lockd/api"
	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// leaseKeyBytes is the length of a key for the proofs of leases.
const leaseKeyBytes = 32

// maxOldLeaseKeys is how many old keys can be in their grace before a rotation is refused.
const maxOldLeaseKeys = 10

// NewLeaseKey returns a new secret for the proofs of leases.
func NewLeaseKey(random io.Reader) []byte {
	key := make([]byte, leaseKeyBytes)
	routing.MustReadRandom(random, key)
	return key
}

// hasNoGrace reports whether a key is accepted without a time limit. Such a key is from a backup, and is useless once
// the restored leases have ended. No state before format 6 has one.
func hasNoGrace(k *shardpb.LeaseKey) bool { return len(k.Leases) > 0 && k.GraceMs == 0 }

// rotateLeaseKey makes a new key prove all new secrets. The old one is accepted until
// forgetLeaseKey. Keys from a backup end no later than that grace, because a rotation is how an operator reacts
// to a leaked backup.
func (s *StateMachine) rotateLeaseKey(index uint64, c *shardpb.RotateLeaseKey) *shardpb.SystemApplied {
	// Only a rotation ends the other keys, so they must not prevent one.
	inGrace := len(slices.DeleteFunc(slices.Clone(s.State.OldLeaseKeys), hasNoGrace))
	switch {
	case c.Number == s.State.LeaseKey && bytes.Equal(c.Secret, s.State.Secret):
		s.extendLeaseKey(c.Number-1, c.GraceMs) // or a repeat
	case c.Number != s.State.LeaseKey+1:
		return refusedResult(api.ChangeConflict, "somebody else has changed the lease key at the same time")
	case inGrace >= maxOldLeaseKeys:
		return refusedResult(routing.RefusalQuotaExceeded, "%d old lease keys are still accepted", inGrace)
	default:
		for _, k := range s.State.OldLeaseKeys {
			if hasNoGrace(k) || len(k.Leases) > 0 && k.GraceMs > c.GraceMs {
				shortened := edited(&s.State.OldLeaseKeys, k)
				shortened.GraceMs, shortened.LeftMs = c.GraceMs, min(k.LeftMs, c.GraceMs)
			}
		}
		s.State.OldLeaseKeys = append(slices.Clone(s.State.OldLeaseKeys), &shardpb.LeaseKey{Number: s.State.LeaseKey, Secret: s.State.Secret, GraceMs: c.GraceMs})
		s.State.LeaseKey, s.State.Secret = c.Number, c.Secret
	}
	return &shardpb.SystemApplied{Index: index}
}

// extendLeaseKey makes an old key be accepted for longer, if it is not forgotten yet.
func (s *StateMachine) extendLeaseKey(number uint64, graceMs int64) {
	k := find(s.State.OldLeaseKeys, func(k *shardpb.LeaseKey) bool { return k.Number == number })
	if k != nil && k.GraceMs < graceMs {
		extended := edited(&s.State.OldLeaseKeys, k)
		extended.GraceMs, extended.LeftMs = graceMs, 0 // its countdown starts again, in full
	}
}

func (s *StateMachine) forgetLeaseKey(c *shardpb.ForgetLeaseKey) *shardpb.SystemApplied {
	s.State.OldLeaseKeys = slices.DeleteFunc(slices.Clone(s.State.OldLeaseKeys), func(k *shardpb.LeaseKey) bool { return k.Number == c.GetNumber() })
	return &shardpb.SystemApplied{}
}

func leaseKeys(s *shardpb.SystemState) *access.LeaseKeys {
	keys := &access.LeaseKeys{Newest: access.LeaseKey{Number: s.LeaseKey, Secret: s.Secret}}
	for _, k := range s.OldLeaseKeys {
		keys.Old = append(keys.Old, access.LeaseKey{
			Number: k.Number, Secret: k.Secret, Leases: k.Leases, HasNoGrace: hasNoGrace(k),
		})
	}
	return keys
}
