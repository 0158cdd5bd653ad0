package systemgroup

import (
	"fmt"
	"testing"
	"time"

	"lockd/internal/access"
	"lockd/sharding/shardpb"
)

// withTokens returns a state machine with n tokens. The later a token is in the list, the earlier it expires: the last
// one after 1 s, the one before it after 2 s, and so on.
func withTokens(t *testing.T, n int) *testMachine {
	m := newTestMachine(t, true)
	m.State.Access = &shardpb.Access{Secured: true}
	for i := range n {
		m.State.Access.Tokens = append(m.State.Access.Tokens, encodeToken(&access.Token{
			ID: access.TokenID(fmt.Sprintf("x%07d", i)), Name: "job", ExpiresAt: time.Unix(int64(n-i), 0),
		}))
	}
	return m
}

func newTokenAt(number byte, at time.Duration) *shardpb.SystemCommand {
	_, token := testToken(number, "admin", "admin")
	change := EncodeAccessChange(access.Change{NewToken: token})
	return &shardpb.SystemCommand{Op: &shardpb.SystemCommand_ChangeAccess{ChangeAccess: change}, AtUnixMs: at.Milliseconds()}
}

func TestExpiredTokensGiveWay(t *testing.T) {
	m := withTokens(t, maxTokens)
	m.send(newTokenAt(1, time.Second-time.Millisecond), "revoke some")

	m.State.Format = uint64(oldExpiredTokensStay)
	m.send(newTokenAt(1, time.Hour), "revoke some")

	m.State.Format = uint64(oldExpiredTokensStay) + 1
	for range 2 { // the second entry is a duplicate, and needs no room
		m.send(newTokenAt(1, time.Hour), "")
		tokens := m.State.Access.Tokens
		if last := tokens[len(tokens)-1]; len(tokens) != maxTokens || last.ExpiresAtUnixMs != 2000 {
			t.Fatalf("there are %d tokens, and the last one is %v", len(tokens), last)
		}
	}
	m.send(newTokenAt(2, 2*time.Second), "")
	m.send(newTokenAt(3, 2*time.Second), "revoke some")
}

// Each change touches all tokens, so a restart is linear only if it replays a bounded number of changes.
func TestManyTokensBoundTheReplay(t *testing.T) {
	const changes = 2 * maxReplayPasses
	for tokens, want := range map[int]int{10: 0, 2000: 1, 8000: 1} {
		m, snapshots := withTokens(t, tokens), 0
		for i := range byte(changes) {
			m.send(newTokenAt(i, 0), "")
			if m.IsReplayCostly() {
				m.Snapshot()
				snapshots++
			}
		}
		if snapshots != want {
			t.Errorf("%d changes of %d tokens cause %d snapshots, want %d", changes, tokens, snapshots, want)
		}
	}
}
