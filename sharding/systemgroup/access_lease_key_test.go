package systemgroup

import (
	"bytes"
	"reflect"
	"testing"
	"time"

	"lockd/sharding/shardpb"
)

// testLeaseKey returns a key of 32 equal bytes.
func testLeaseKey(fill byte) []byte { return bytes.Repeat([]byte{fill}, leaseKeyBytes) }

func rotatingLeaseKey(number uint64, fill byte) []byte {
	return shardpb.MustMarshal(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_RotateLeaseKey{RotateLeaseKey: &shardpb.RotateLeaseKey{
		Number: number, Secret: testLeaseKey(fill), GraceMs: 60_000,
	}}})
}

func TestLeaseKeyIsReplacedOnce(t *testing.T) {
	s, a, _ := founded(t)
	first := a.Current().LeaseKeys.Newest
	applyAll(s, rotatingLeaseKey(1, 1), rotatingLeaseKey(1, 1)) // a request may be applied twice
	applyAll(s, rotatingLeaseKey(1, 2))                         // came second
	keys := a.Current().LeaseKeys
	if keys.Newest.Number != 1 || !bytes.Equal(keys.Newest.Secret, testLeaseKey(1)) || len(keys.Old) != 1 || !reflect.DeepEqual(keys.Old[0], first) {
		t.Errorf("the keys are %+v", keys)
	}
	for number := uint64(2); number < 20; number++ {
		applyAll(s, rotatingLeaseKey(number, 3))
	}
	if n := len(s.State.OldLeaseKeys); n != maxOldLeaseKeys {
		t.Errorf("there are %d old keys", n)
	}
	for name, c := range map[string]*shardpb.RotateLeaseKey{
		"nothing": nil, "no number": {Secret: testLeaseKey(1), GraceMs: 1}, "a short secret": {Number: 1, Secret: []byte{1}, GraceMs: 1}, "no grace": {Number: 1, Secret: testLeaseKey(1)},
	} {
		if validateSystem(&shardpb.SystemCommand{Op: &shardpb.SystemCommand_RotateLeaseKey{RotateLeaseKey: c}}) == nil {
			t.Errorf("%s is accepted", name)
		}
	}
}

// Each leader measures the grace of an old key on its own clock, and in full (R-time). So no
// grace is too short, whatever the clocks say.
func TestOldLeaseKeyIsForgottenAfterItsGrace(t *testing.T) {
	s, a, _ := founded(t)
	old := s.State.Secret
	applyAll(s, rotatingLeaseKey(1, 1))
	proposed := func(now time.Duration, want int, wantWake time.Duration) [][]byte {
		t.Helper()
		proposals, wake := s.CollectProposals(now, 0)
		if len(proposals) != want || wantWake != 0 && wake > wantWake {
			t.Fatalf("after %v there are %d proposals, wake %v", now, len(proposals), wake)
		}
		var entries [][]byte
		for _, p := range proposals {
			if p.RequiredTerm != s.term {
				t.Errorf("proposed for term %d", p.RequiredTerm)
			}
			p.Done(nil, nil)
			entries = append(entries, p.Data)
		}
		return entries
	}
	proposed(10*time.Second, 0, 70*time.Second)
	proposed(69*time.Second, 0, 70*time.Second)
	s.StopLeading()
	proposed(time.Hour, 0, 0)
	s.StartLeading(time.Hour, 4)
	const end = time.Hour + time.Minute
	proposed(time.Hour, 0, end)
	proposed(end, 1, end+systemRetryPause)
	proposed(end, 0, end+systemRetryPause)
	applyAll(s, proposed(end+systemRetryPause, 1, end+2*systemRetryPause)...)
	proposed(end+time.Hour, 0, 0)
	if keys := a.Current().LeaseKeys; keys.Newest.Number != 1 || len(keys.Old) != 0 {
		t.Errorf("the keys are %+v", keys)
	}
	var snapshot bytes.Buffer
	if err := s.Snapshot().Encode(&snapshot); err != nil || bytes.Contains(snapshot.Bytes(), old) {
		t.Errorf("the snapshot has the old key: %v", err)
	}
}

func TestKeysFromBackupsLastUntilARotation(t *testing.T) {
	s, a, _ := founded(t)
	const restores = maxOldLeaseKeys + 1
	for number := range uint64(restores) {
		key := &shardpb.LeaseKey{Number: number, Secret: testLeaseKey(1), Leases: make([]byte, 20)}
		s.State.OldLeaseKeys = append(s.State.OldLeaseKeys, key)
	}
	s.State.LeaseKey = restores
	passTime := func(from, to time.Duration) {
		for _, now := range []time.Duration{from, to} {
			proposals, _ := s.collectExpired(now)
			for _, p := range proposals {
				applyAll(s, p.Data)
			}
		}
	}
	const later = 1000 * time.Hour
	passTime(0, later)
	applyAll(s, rotatingLeaseKey(restores+1, 2))
	passTime(later, later+59*time.Second)
	if old := a.Current().LeaseKeys.Old; len(old) != restores+1 || len(old[0].Leases) == 0 || old[0].HasNoGrace {
		t.Fatalf("during the grace, the old keys are %+v", old)
	}
	passTime(later+59*time.Second, later+time.Minute)
	if old := a.Current().LeaseKeys.Old; len(old) != 0 {
		t.Errorf("after the grace, the old keys are %+v", old)
	}
}

func TestRotationShortensTheGraceOfKeysFromBackups(t *testing.T) {
	s, _, _ := founded(t)
	s.State.OldLeaseKeys = []*shardpb.LeaseKey{
		{Number: 0, Secret: testLeaseKey(1), Leases: make([]byte, 20), GraceMs: 1000},
		{Number: 1, Secret: testLeaseKey(1), Leases: make([]byte, 20), GraceMs: 86_400_000},
		{Number: 2, Secret: testLeaseKey(1), GraceMs: 86_400_000}, // of an earlier rotation
	}
	s.State.LeaseKey = 3
	applyAll(s, rotatingLeaseKey(4, 2))
	for i, want := range []int64{1000, 60_000, 86_400_000, 60_000} {
		if got := s.State.OldLeaseKeys[i].GraceMs; got != want {
			t.Errorf("key %d has a grace of %d ms, want %d", i, got, want)
		}
	}
}
