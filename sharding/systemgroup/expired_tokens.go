package systemgroup

import (
	"cmp"
	"slices"

	"lockd/sharding/shardpb"
)

// makeRoomForToken removes the token that expired first from a full list, in place. Expired tokens are kept only to
// be listed and rotated, which must not prevent a new one. Valid tokens are never removed.
func (s *StateMachine) makeRoomForToken(
	tokens []*shardpb.AccessToken, id string, atUnixMs int64,
) []*shardpb.AccessToken {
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
