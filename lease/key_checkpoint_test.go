package lease

import (
	"bytes"
	"testing"
	"time"

	"lockd/lease/leasepb"
)

// R25: the checkpoint of a key is part of a snapshot, and belongs to one record. A withdrawal stores the key anew,
// for its full time.
func TestR25CheckpointOfAKey(t *testing.T) {
	s, index := New(), uint64(0)
	apply := func(cmd *leasepb.Command) {
		index++
		cmd.Format, cmd.Term = Format, 1
		s.Apply(index, 1, cmd)
	}
	apply(ownAll())
	id := NewID("jobs", [12]byte{1})
	a := &leasepb.Acquire{
		Lease: id[:], OneShot: &leasepb.NewLease{TtlMs: 1000}, Attempt: &leasepb.Attempt{Boot: 1, Id: 1},
		Locks: []*leasepb.LockRequest{{Namespace: "jobs", Lock: "x", Permits: 1}},
	}
	keyed := &leasepb.Command{
		Key: &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)},
		Op:  &leasepb.Command_Acquire{Acquire: a},
	}
	keyTimer := func() TimerChange {
		var snapshot bytes.Buffer
		if err := s.Snapshot().Encode(&snapshot); err != nil {
			t.Fatal(err)
		}
		decoded, err := DecodeSnapshot(&snapshot)
		if err != nil {
			t.Fatal(err)
		}
		for c := range decoded.Timers {
			if c.ID.Kind == TimerIdempotencyKey {
				return c
			}
		}
		t.Fatal("no key is remembered")
		return TimerChange{}
	}
	apply(keyed)
	first := keyTimer().ID
	ref := &leasepb.RememberedKeyRef{Hash: first.Key[:], Index: first.Number, HomeHash: first.HomeHash}
	checkpoint := &leasepb.Command{Op: &leasepb.Command_CheckpointTimers{CheckpointTimers: &leasepb.CheckpointTimers{
		Keys: []*leasepb.KeyCheckpoint{{Key: ref, RemainingMs: 7000}},
	}}}
	if apply(checkpoint); keyTimer().Remaining != 7*time.Second {
		t.Errorf("after its checkpoint, the key has the timer %+v", keyTimer())
	}
	MakeWithdrawal(a)
	if apply(keyed); keyTimer().Remaining != 0 {
		t.Errorf("the withdrawn key has kept the checkpoint: %+v", keyTimer())
	}
	if apply(checkpoint); keyTimer().Remaining != 0 {
		t.Errorf("a late checkpoint has shortened the withdrawn key: %+v", keyTimer())
	}
}
