package systemgroup

import (
	"fmt"
	"testing"
	"time"

	"lockd/internal/access"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const fastClock = 100 * 24 * time.Hour

func TestFastClockDeletesNoToken(t *testing.T) {
	for _, c := range []struct {
		format       uint64
		before, want int
	}{
		{format: 11, before: 3, want: 1},
		{format: 12, before: 3, want: 4},
		{format: 12, before: maxTokens, want: maxTokens},
	} {
		m := withTokens(t, c.before)
		m.setFormat(c.format)
		m.send(newTokenAt(1, fastClock), "")
		if got := len(m.State.Access.Tokens); got != c.want {
			t.Errorf("%+v: %d tokens are left", c, got)
		}
	}
}

func TestFastClockDeletesNoInvitation(t *testing.T) {
	for format, want := range map[uint64]int{11: 1, 12: 2} {
		m := newTestMachine(t, true)
		m.setFormat(format)
		for i, at := range []time.Duration{0, fastClock} {
			expiry := time.UnixMilli((at + time.Hour).Milliseconds())
			invitation := &access.Invitation{Hash: access.SecretHash{byte(i)}, Node: "n3", Uses: 1, ExpiresAt: expiry}
			op := &shardpb.SystemCommand_ChangeAccess{ChangeAccess: EncodeAccessChange(access.Change{Invitation: invitation})}
			m.send(&shardpb.SystemCommand{Op: op, AtUnixMs: at.Milliseconds()}, "")
		}
		if got := len(m.State.Invitations); got != want {
			t.Errorf("format %d: %d invitations are left, want %d", format, got, want)
		}
	}
}

func TestOneExpiredInvitationGivesWay(t *testing.T) {
	m := newTestMachine(t, true)
	m.State.Format = uint64(oldPurgesByClock) + 1
	for i := range maxInvitations {
		m.State.Invitations = append(m.State.Invitations, testInvitation(fmt.Sprint(i), "n3", 1))
	}
	more := &shardpb.ChangeAccess{Invitation: testInvitation("one more", "n3", 1)}
	m.changeAccess(more, "wait until some expire")

	later, first := m.State.Invitations[3], m.State.Invitations[7]
	later.ExpiresAtUnixMs, first.ExpiresAtUnixMs = 2, 1
	m.changeAccess(more, "")
	if left, at := len(m.State.Invitations), m.findInvitation(first.Hash); left != maxInvitations || at >= 0 {
		t.Errorf("%d invitations are left, and the first to expire is at index %d", left, at)
	}
}

func TestWhichChangesEndAccessByClock(t *testing.T) {
	token, invitation := access.Change{NewToken: &access.Token{}}, access.Change{Invitation: &access.Invitation{}}
	full := access.Policy{
		Tokens: make([]access.Token, maxTokens), Invitations: make([]access.StoredInvitation, maxInvitations),
	}
	for name, c := range map[string]struct {
		policy *access.Policy
		change access.Change
		want   bool
	}{
		"a token":                        {&access.Policy{}, token, false},
		"a token beyond the limit":       {&full, token, true},
		"an invitation":                  {&access.Policy{}, invitation, false},
		"an invitation beyond the limit": {&full, invitation, true},
		"a rotation":                     {&access.Policy{}, access.Change{EndedToken: "a", EndsAt: time.Now()}, true},
		"a revocation":                   {&full, access.Change{EndedToken: "a"}, false},
	} {
		topology := &routing.Topology{AccessPolicy: c.policy}
		if got := EndsAccessByClock(topology, c.change); got != c.want {
			t.Errorf("%s: %t, want %t", name, got, c.want)
		}
	}
}
