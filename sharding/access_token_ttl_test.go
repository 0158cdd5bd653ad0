package sharding

import (
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/api"
	"lockd/internal/access"
	"lockd/sharding/shardpb"
)

// A replica of format 14 would keep a TTL that it does not know, while the upgraded ones drop it.
func TestTokenTTLsInEachFormat(t *testing.T) {
	_, expiring := testToken(1, "guest", "read")
	_, lasting := testToken(2, "job", "lock")
	lasting.ExpiresAt = access.Never
	for name, c := range map[string]struct {
		format       uint64
		replaced     *access.Token
		ttl, sentTTL time.Duration
		isRefused    bool
	}{
		"a new token in the old format":       {format: 14, ttl: time.Hour},
		"one without a TTL":                   {format: 14},
		"a new token in the new format":       {format: 15, ttl: time.Hour, sentTTL: time.Hour},
		"a successor with an unknown TTL":     {format: 14, replaced: expiring, isRefused: true},
		"a successor with its own TTL":        {format: 14, replaced: expiring, ttl: time.Hour},
		"the successor of a lasting token":    {format: 14, replaced: lasting},
		"the last rotation, after an upgrade": {format: 15, replaced: expiring},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				r, sent, _ := newOldCluster(t)
				topology := *r.Topology()
				topology.ClusterFormat = c.format
				topology.AccessPolicy = &access.Policy{Tokens: []access.Token{*expiring, *lasting}}
				r.core.AdoptedTopology.Publish(&topology)
				var change access.Change
				_, change.NewToken = testToken(3, "new", "read")
				change.NewToken.TTL = c.ttl
				if c.replaced != nil {
					change.EndedToken, change.EndsAt = c.replaced.ID, time.Now()
				}

				_, err := r.ChangeAccess(t.Context(), change)
				_, isRefused := errors.AsType[*api.RefusedError](err)
				if isRefused != c.isRefused || isRefused != (len(sent) == 0) {
					t.Fatalf("got %v after %d requests", err, len(sent))
				}
				if isRefused {
					return
				}
				if got := sentToken(t, <-sent); got.TtlMs != c.sentTTL.Milliseconds() {
					t.Errorf("the command has %v, want the TTL %v", got, c.sentTTL)
				}
			})
		})
	}
}

func sentToken(t *testing.T, payload []byte) *shardpb.AccessToken {
	t.Helper()
	request, cmd := &shardpb.Request{}, &shardpb.SystemCommand{}
	if err := proto.Unmarshal(payload, request); err != nil {
		t.Fatal(err)
	}
	if err := proto.Unmarshal(request.GetCommand(), cmd); err != nil || cmd.GetChangeAccess().GetToken() == nil {
		t.Fatalf("%v has no token: %v", request, err)
	}
	return cmd.GetChangeAccess().GetToken()
}

func TestAdminTokenCountsForTheAlertOnlyWhileItIsUsed(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 1)
		_, admin := testToken(1, access.NodeAdmin, "admin")
		mustChangeAccess(t, nodes, 0, access.Change{NewToken: admin})
		if got := nodes[0].FirstTokenExpiry(); !got.IsZero() {
			t.Errorf("before a use: %v", got)
		}
		nodes[0].NoteTokenUse(admin.ID)
		if got := nodes[0].FirstTokenExpiry(); !got.Equal(admin.ExpiresAt) {
			t.Errorf("after a use: %v, want %v", got, admin.ExpiresAt)
		}
	})
}
