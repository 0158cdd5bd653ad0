package systemgroup

import (
	"bytes"
	"errors"
	"time"

	"lockd/api"
	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// IdempotencyFormat is the first format in which changes of tokens, rules and keys can have an idempotency key.
const IdempotencyFormat = 6

const (
	// keepIdempotencyKeys is the two minutes that clients are promised, and a margin: the age of a key is the
	// difference between the wall clocks of two nodes.
	keepIdempotencyKeys = 10 * time.Minute
	// maxIdempotencyKeys lets a script create all the tokens and grants that a cluster can have without a pause.
	maxIdempotencyKeys = 2 * maxTokens
	// sparedIdempotencyKeys is how many of the latest keys stay whatever their age. Otherwise any command from a node
	// with a fast clock would delete them all, and the retries of other nodes' clients would take effect again.
	sparedIdempotencyKeys = 1000
	// maxKeyFieldBytes bounds the hashes and the seed of a key.
	maxKeyFieldBytes = 32
)

func validateIdempotencyKey(cmd *shardpb.SystemCommand) error {
	key := cmd.IdempotencyKey
	switch {
	case key == nil:
		return nil
	case cmd.Format < IdempotencyFormat:
		return errors.New("the format of the command has no idempotency keys")
	case cmd.GetChangeAccess() == nil && cmd.GetRotateLeaseKey() == nil:
		return errors.New("this command takes no idempotency key")
	case len(key.Hash) == 0 || max(len(key.Hash), len(key.BodyHash), len(key.Seed)) > maxKeyFieldBytes:
		return errors.New("the idempotency key is empty or too long")
	}
	return nil
}

// applyOnce applies a command, unless one with the same idempotency key has taken effect. Refusals are not
// remembered. A full table refuses new keys, because forgetting one early would let its request take effect again.
func (s *StateMachine) applyOnce(index uint64, cmd *shardpb.SystemCommand) *shardpb.SystemApplied {
	records := s.keptIdempotencyRecords(cmd)
	key := cmd.IdempotencyKey
	if key != nil {
		first := find(records, func(r *shardpb.IdempotencyRecord) bool { return bytes.Equal(r.Hash, key.Hash) })
		switch {
		case first != nil:
			return s.applyRetry(index, cmd, first)
		case key.LookUpOnly:
			return refusedResult(routing.RefusalNotFound, "no request with this key has taken effect")
		case len(records) >= maxIdempotencyKeys:
			return refusedResult(routing.RefusalQuotaExceeded, "%d idempotency keys are remembered", len(records))
		}
		records = append(records, &shardpb.IdempotencyRecord{
			Hash: key.Hash, BodyHash: key.BodyHash, Seed: key.Seed, AtUnixMs: cmd.AtUnixMs,
			Token:           cmd.GetChangeAccess().GetToken().GetId(),
			Invitation:      cmd.GetChangeAccess().GetInvitation().GetHash(),
			PendingLeaseKey: cmd.GetRotateLeaseKey().GetNumber(),
		})
	}
	applied := s.applyCommand(index, cmd)
	if applied.Refused == "" {
		s.State.IdempotencyRecords = records
	}
	return applied
}

// keptIdempotencyRecords returns the records that outlast a command. They are a copy, because a refused command must
// not change the state.
func (s *StateMachine) keptIdempotencyRecords(cmd *shardpb.SystemCommand) (kept []*shardpb.IdempotencyRecord) {
	all := s.State.IdempotencyRecords
	for i, r := range all {
		hasExpired := r.AtUnixMs < cmd.AtUnixMs-keepIdempotencyKeys.Milliseconds()
		isReused := bytes.Equal(r.Hash, cmd.IdempotencyKey.GetHash())
		isSpared := len(all)-i <= sparedIdempotencyKeys && !isReused && !s.followsOldRule(oldPurgesByClock)
		if !hasExpired || isSpared {
			kept = append(kept, r)
		}
	}
	return kept
}

// applyRetry returns what the first attempt of a request has created. It refuses if that is no longer valid, so that
// the caller does not store a secret that opens nothing.
func (s *StateMachine) applyRetry(
	index uint64, cmd *shardpb.SystemCommand, first *shardpb.IdempotencyRecord,
) *shardpb.SystemApplied {
	if !bytes.Equal(first.BodyHash, cmd.IdempotencyKey.BodyHash) {
		return refusedResult(routing.RefusalKeyMismatch, "the key was used for another request")
	}
	attempt := &shardpb.FirstAttempt{Seed: first.Seed}
	if first.Token != "" {
		tokens := s.State.Access.GetTokens()
		i, found := findAccessToken(tokens, first.Token)
		if !found || tokens[i].ExpiresAtUnixMs <= cmd.AtUnixMs {
			return refusedResult(api.ChangeConflict,
				"this Idempotency-Key created the token %s, which has since been revoked or has expired", first.Token)
		}
		attempt.Token = tokens[i]
	}
	if len(first.Invitation) > 0 {
		i := s.findInvitation(first.Invitation)
		if i < 0 || s.State.Invitations[i].ExpiresAtUnixMs < cmd.AtUnixMs {
			return refusedResult(api.ChangeConflict,
				"this Idempotency-Key created an invitation that has since been revoked or used or has expired")
		}
		attempt.Invitation = s.State.Invitations[i]
	}
	// A rotation of the lease key has two commands, and a retry completes one that was interrupted between them.
	if rotation := cmd.GetRotateLeaseKey(); rotation.GetFinalGrace() && first.PendingLeaseKey != 0 {
		s.extendLeaseKey(first.PendingLeaseKey-1, rotation.GraceMs)
		first.PendingLeaseKey = 0 // in place: the records are not published
	}
	return &shardpb.SystemApplied{Index: index, First: attempt}
}

// DecodeFirstAttempt converts the result of a retry. It returns nil for nil.
func DecodeFirstAttempt(m *shardpb.FirstAttempt) *access.FirstAttempt {
	if m == nil {
		return nil
	}
	first := &access.FirstAttempt{Seed: m.Seed}
	if m.Token != nil {
		first.Token = &AccessPolicy(&shardpb.Access{Tokens: []*shardpb.AccessToken{m.Token}}).Tokens[0]
	}
	if i := m.Invitation; i != nil {
		copy(first.InvitationHash[:], i.Hash)
		first.InvitationExpiresAt = time.UnixMilli(i.ExpiresAtUnixMs)
	}
	return first
}
