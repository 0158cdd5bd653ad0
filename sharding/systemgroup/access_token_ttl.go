package systemgroup

import (
	"google.golang.org/protobuf/proto"

	"lockd/sharding/shardpb"
)

// storableToken returns a new token as a format stores it. It does not change t, which may be nil.
func storableToken(t *shardpb.AccessToken, format uint64) *shardpb.AccessToken {
	if t.GetTtlMs() == 0 || !oldNoTokenTTLs.appliesTo(format) {
		return t
	}
	t = proto.CloneOf(t)
	t.TtlMs = 0
	return t
}
