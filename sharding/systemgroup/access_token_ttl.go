package systemgroup

import (
	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// StorableToken returns a new token as a format stores it. It does not change t, which may be nil.
//
// The sender of a command must call it too. A replica of format 14 would keep the TTL as an unknown field, and its
// state would then differ from that of the replicas which drop it.
func StorableToken(t *shardpb.AccessToken, format uint64) *shardpb.AccessToken {
	if t.GetTtlMs() == 0 || !oldNoTokenTTLs.appliesTo(format) {
		return t
	}
	t = proto.CloneOf(t)
	t.TtlMs = 0
	return t
}

var errUnknownTTL = &api.RefusedError{
	Code: api.ChangeConflict,
	Detail: "the cluster stores the TTLs of tokens only when all nodes are upgraded, so the successor cannot " +
		"inherit one: finish the upgrade first, or give the successor a ttl (--ttl)",
}

// RotationRefusal returns an error if a successor would inherit a TTL that the cluster's format cannot store. Any
// guess could be longer than what the maker of the old token chose.
func RotationRefusal(t *routing.Topology, c access.Change) error {
	inheritsTTL := c.NewToken != nil && c.EndedToken != "" && c.NewToken.TTL == 0
	if !inheritsTTL || !oldNoTokenTTLs.appliesTo(t.ClusterFormat) {
		return nil
	}
	if old := t.AccessPolicy.FindToken(c.EndedToken); old != nil && old.ExpiresAt.Equal(access.Never) {
		return nil
	}
	return errUnknownTTL
}
