package systemgroup

import (
	"cmp"
	"slices"

	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// Whether a token or an invitation has expired depends on the clock of whoever checks it. A refusal by a wrong clock
// ends when that clock is corrected, but a deletion would not. So nothing is deleted for its age alone: a full list
// gives up one entry for each new one, and that is the entry that expires first by any clock.

// EndsAccessByClock reports whether the sender's clock decides if a change ends an existing token or invitation.
func EndsAccessByClock(t *routing.Topology, c access.Change) bool {
	setsExpiry := !c.EndsAt.IsZero() // a rotation, whose grace a slow clock would cut short
	mayDeleteToken := c.NewToken != nil && len(t.AccessPolicy.Tokens) >= maxTokens
	mayDeleteInvitation := c.Invitation != nil && len(t.AccessPolicy.Invitations) >= maxInvitations
	return setsExpiry || mayDeleteToken || mayDeleteInvitation
}

// makeRoomForToken removes the token that expired first from a full list, in place. Expired tokens are kept only to
// be listed and rotated, which must not prevent a new one. Valid tokens are never removed.
func (s *StateMachine) makeRoomForToken(
	tokens []*shardpb.AccessToken, id string, atUnixMs int64,
) []*shardpb.AccessToken {
	if s.followsOldRule(oldPurgesByClock) {
		tokens = slices.DeleteFunc(tokens, func(t *shardpb.AccessToken) bool {
			return t.ExpiresAtUnixMs < atUnixMs-oldTokenRetention.Milliseconds()
		})
	}
	_, exists := findAccessToken(tokens, id)
	if exists || len(tokens) < maxTokens || s.followsOldRule(oldExpiredTokensStay) {
		return tokens
	}
	first := slices.MinFunc(tokens, func(a, b *shardpb.AccessToken) int {
		return cmp.Compare(a.ExpiresAtUnixMs, b.ExpiresAtUnixMs)
	})
	if first.ExpiresAtUnixMs > atUnixMs {
		return tokens
	}
	i := slices.Index(tokens, first)
	return slices.Delete(tokens, i, i+1)
}

// makeRoomForInvitation removes the invitation that expired first from a full list, in place.
func (s *StateMachine) makeRoomForInvitation(invitations []*shardpb.Invitation, atUnixMs int64) []*shardpb.Invitation {
	hasExpired := func(i *shardpb.Invitation) bool { return i.ExpiresAtUnixMs < atUnixMs }
	if s.followsOldRule(oldPurgesByClock) {
		return slices.DeleteFunc(invitations, hasExpired)
	}
	if len(invitations) < maxInvitations {
		return invitations
	}
	first := slices.MinFunc(invitations, func(a, b *shardpb.Invitation) int {
		return cmp.Compare(a.ExpiresAtUnixMs, b.ExpiresAtUnixMs)
	})
	return slices.DeleteFunc(invitations, func(i *shardpb.Invitation) bool { return i == first && hasExpired(i) })
}
