package systemgroup

import (
	"testing"
	"time"

	"lockd/internal/access"
	"lockd/lease"
)

func TestTokenKeepsItsTTLThroughARotation(t *testing.T) {
	m := newTestMachine(t, true)
	m.State.Format = lease.Format
	_, first := testToken(1, "guest", "read")
	_, second := testToken(2, "guest", "read")
	first.TTL, second.TTL = 8*time.Hour, time.Hour
	m.change(access.Change{NewToken: first}, "")
	m.change(access.Change{NewToken: second, EndedToken: first.ID, EndsAt: time.Now()}, "")
	for _, want := range []*access.Token{first, second} {
		if got := AccessPolicy(m.State.Access).FindToken(want.ID); got.TTL != want.TTL {
			t.Errorf("token %s has the TTL %v, want %v", want.ID, got.TTL, want.TTL)
		}
	}
}
