package systemgroup

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"lockd/internal/access"
	"lockd/sharding/shardpb"
)

// keyedChange returns a change with an idempotency key, sent at a time since the epoch.
func keyedChange(key string, at time.Duration, c access.Change) *shardpb.SystemCommand {
	return &shardpb.SystemCommand{
		Op:     &shardpb.SystemCommand_ChangeAccess{ChangeAccess: EncodeAccessChange(c)},
		Format: IdempotencyFormat, AtUnixMs: at.Milliseconds(),
		IdempotencyKey: &shardpb.SystemKey{Hash: []byte(key), BodyHash: []byte("body"), Seed: []byte(at.String())},
	}
}

func (m *testMachine) send(cmd *shardpb.SystemCommand, refusal string) *shardpb.SystemApplied {
	m.t.Helper()
	return m.apply(shardpb.MustMarshal(cmd), refusal)
}

func TestRetryReturnsTheFirstToken(t *testing.T) {
	m := newTestMachine(t, true)
	_, first := testToken(1, "ci", "read")
	_, second := testToken(2, "ci", "read")
	if a := m.send(keyedChange("k", 0, access.Change{NewToken: first}), ""); a.First != nil {
		t.Errorf("the first attempt counts as a retry: %v", a)
	}

	// The key is a part of snapshots.
	install, err := m.Restore(bytes.NewReader(shardpb.MustMarshal(m.State)))
	if err != nil {
		t.Fatal(err)
	}
	install()

	retry := keyedChange("k", 2*time.Minute, access.Change{NewToken: second})
	got := m.send(retry, "").First
	if string(got.GetSeed()) != "0s" || got.GetToken().GetId() != string(first.ID) || len(m.State.Access.Tokens) != 1 {
		t.Errorf("the retry returns %v, and the tokens are %v", got, m.State.Access.Tokens)
	}
	other := keyedChange("k", 0, access.Change{NewToken: second})
	other.IdempotencyKey.BodyHash = []byte("other")
	m.send(other, "another request")

	m.send(keyedChange("expire", 0, access.Change{EndedToken: first.ID, EndsAt: time.UnixMilli(1)}), "")
	m.send(retry, "revoked or has expired")
	m.send(keyedChange("revoke", 0, access.Change{EndedToken: first.ID}), "")
	m.send(retry, "revoked or has expired")
}

func TestRetryOfAnInvitationThatIsNoLongerValid(t *testing.T) {
	m := newTestMachine(t, true)
	invitation := &access.Invitation{Hash: access.SecretHash{1}, Node: "n3", Uses: 1, ExpiresAt: time.UnixMilli(1000)}
	invite := access.Change{Invitation: invitation}
	m.send(keyedChange("k", 0, invite), "")
	m.send(keyedChange("k", time.Minute, invite), "used or has expired")
	m.send(keyedChange("k", 0, invite), "")
	m.useInvitation(invitation.Hash[:])
	m.send(keyedChange("k", 0, invite), "used or has expired")
}

func TestOnlyKeysThatTookEffectAreRemembered(t *testing.T) {
	m := newTestMachine(t, false)
	invite := access.Change{Invitation: &access.Invitation{Node: "n3", Uses: 1}}
	m.send(keyedChange("k", 0, invite), "the cluster is open")

	cmd := keyedChange("k", 0, access.Change{Secure: true})
	cmd.IdempotencyKey.LookUpOnly = true
	m.send(cmd, "no request with this key")

	cmd.IdempotencyKey.LookUpOnly, cmd.Format = false, IdempotencyFormat-1
	m.send(cmd, "has no idempotency keys")
}

func TestFullTableOfKeysForgetsNoneEarly(t *testing.T) {
	m := newTestMachine(t, false)
	m.send(keyedChange("k", 0, access.Change{}), "")
	for i := range maxIdempotencyKeys - 1 {
		m.State.IdempotencyRecords = append(m.State.IdempotencyRecords, &shardpb.IdempotencyRecord{Hash: fmt.Append(nil, i)})
	}
	m.send(keyedChange("new", keepIdempotencyKeys, access.Change{}), "keys are remembered")
	if m.send(keyedChange("k", keepIdempotencyKeys, access.Change{}), "").First == nil {
		t.Error("the key was forgotten early")
	}
	m.send(keyedChange("new", keepIdempotencyKeys+time.Millisecond, access.Change{}), "")
	if n := len(m.State.IdempotencyRecords); n != sparedIdempotencyKeys+1 {
		t.Errorf("%d keys are left, want the spared ones and the new one", n)
	}
}

func TestRetryCompletesARotationOfTheLeaseKey(t *testing.T) {
	m := newTestMachine(t, false)
	for _, step := range []struct {
		name        string
		number      uint64
		final       bool
		grace, want int64
	}{
		{"the first attempt, which is then interrupted", 1, false, 10, 10},
		{"the retry", 2, false, 10, 10},
		{"its second command", 2, true, 20, 20},
		{"the second command of a later retry", 2, true, 30, 20},
	} {
		cmd := keyedChange("k", 0, access.Change{})
		cmd.Op = &shardpb.SystemCommand_RotateLeaseKey{RotateLeaseKey: &shardpb.RotateLeaseKey{
			Number: step.number, Secret: testLeaseKey(byte(step.number)), GraceMs: step.grace, FinalGrace: step.final,
		}}
		m.send(cmd, "")
		if old := m.State.OldLeaseKeys; m.State.LeaseKey != 1 || len(old) != 1 || old[0].GraceMs != step.want {
			t.Errorf("%s: key %d and the old keys %v, want a grace of %d", step.name, m.State.LeaseKey, old, step.want)
		}
	}
}

func TestFastClockDeletesNoIdempotencyKey(t *testing.T) {
	for format, want := range map[uint64]bool{11: false, 12: true} {
		m := newTestMachine(t, false)
		m.setFormat(format)
		m.send(keyedChange("k", 0, access.Change{}), "")
		m.send(keyedChange("other", fastClock, access.Change{}), "")
		if isRetry := m.send(keyedChange("k", time.Minute, access.Change{}), "").First != nil; isRetry != want {
			t.Errorf("format %d recognizes the retry: %t", format, isRetry)
		}
		if m.send(keyedChange("k", time.Hour, access.Change{}), "").First != nil {
			t.Errorf("format %d takes a key that is used again after an hour for a retry", format)
		}
	}
}

func TestOnlyTheLatestExpiredKeysStay(t *testing.T) {
	m := newTestMachine(t, false)
	m.State.Format = uint64(oldPurgesByClock) + 1
	for i := range 2 * sparedIdempotencyKeys {
		m.State.IdempotencyRecords = append(m.State.IdempotencyRecords, &shardpb.IdempotencyRecord{Hash: fmt.Append(nil, i)})
	}
	m.send(keyedChange("new", time.Hour, access.Change{}), "")
	left := m.State.IdempotencyRecords
	if len(left) != sparedIdempotencyKeys+1 || string(left[0].Hash) != fmt.Sprint(sparedIdempotencyKeys) {
		t.Errorf("%d keys are left, from %s on", len(left), left[0].Hash)
	}
}
