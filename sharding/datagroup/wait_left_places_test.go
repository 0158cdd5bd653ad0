package datagroup

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// round returns a request of the caller "script" for the lock l. Each has a new one-shot lease.
func (r *rig) round() *leasepb.Command {
	cmd := r.acquire(1000+int(r.attempts), "l", time.Minute, time.Second)
	hash := bytes.Repeat([]byte{1}, len(lease.KeyHash{}))
	cmd.Key = &leasepb.IdempotencyKey{Hash: hash, BodyHash: slices.Clone(hash)}
	cmd.GetAcquire().OneShot.Owner = "script"
	return cmd
}

func (r *rig) send(cmd *leasepb.Command) (rep *reply, cancel func()) {
	rep, cancel = r.serve(cmd)
	r.commit()
	return rep, cancel
}

// newRigBetweenRounds returns a rig in which lease 1 holds the lock l, the wait of the script has just run out, and
// lease 2 waits since a later time.
func newRigBetweenRounds(t *testing.T) *rig {
	r := newContendedRig(t)
	first, _ := r.send(r.round())
	r.send(r.acquire(2, "l", 0, time.Hour))
	r.pass(time.Second)
	if first.code() != leasepb.Code_LOCK_HELD {
		t.Fatalf("the first round ends with %v, %v", first.result, first.err)
	}
	r.expectLock(1, 1)
	return r
}

func TestR43PlaceOfAReturningCaller(t *testing.T) {
	for name, c := range map[string]struct {
		between      func(r *rig, next *leasepb.Command)
		wantPosition int
	}{
		"immediately":        {func(*rig, *leasepb.Command) {}, 1},
		"after five seconds": {func(r *rig, _ *leasepb.Command) { r.pass(5 * time.Second) }, 1},
		"after six seconds":  {func(r *rig, _ *leasepb.Command) { r.now += 6 * time.Second }, 2},
		"with another key":   {func(_ *rig, next *leasepb.Command) { next.Key.Hash[0]++ }, 2},
		"with another body":  {func(_ *rig, next *leasepb.Command) { next.Key.BodyHash[0]++ }, 2},
		"to a new leader":    {func(r *rig, _ *leasepb.Command) { r.depose(); r.elect() }, 2},
		"again and again": {func(r *rig, _ *leasepb.Command) {
			for range 10 {
				r.send(r.round())
				r.pass(time.Second)
				r.pass(4 * time.Second)
			}
		}, 1},
		"after a refusal": {func(r *rig, _ *leasepb.Command) {
			refused := r.round()
			refused.Term = r.term + 1
			r.send(refused)
		}, 1},
		"after leaving its second round": {func(r *rig, _ *leasepb.Command) {
			second := r.round()
			second.GetAcquire().WaitMs = time.Hour.Milliseconds()
			_, cancel := r.send(second)
			cancel()
			r.passGracePeriod()
			r.expectLock(1, 1)
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRigBetweenRounds(t)
			next := r.round()
			c.between(r, next)
			r.send(next)
			r.expectLock(1, 2)
			isScript := func(w *leasepb.Waiter) bool { return w.Owner == "script" }
			if got := 1 + slices.IndexFunc(r.view("l").Queue, isScript); got != c.wantPosition {
				t.Errorf("the script has position %d, want %d", got, c.wantPosition)
			}
		})
	}
}

func TestR43CallerThatIsAwayDelaysNobody(t *testing.T) {
	r := newRigBetweenRounds(t)
	r.release(1, "l")
	if v := r.view("l"); len(v.Holders) != 1 || lease.IDFromBytes(v.Holders[0].Lease) != leaseID(2) {
		t.Errorf("lease 2 has not got the lock: %v", v)
	}
}

func TestR43ReturnIsAnsweredWithItsOwnGrant(t *testing.T) {
	r := newRig(t)
	shared := func(cmd *leasepb.Command) *leasepb.Command {
		cmd.GetAcquire().Locks[0].Mode = leasepb.Mode_MODE_SHARED
		return cmd
	}
	r.grant(1, "l", time.Hour)
	r.send(shared(r.acquire(2, "l", time.Hour, time.Hour)))
	r.send(shared(r.round()))
	r.send(r.acquire(3, "l", time.Hour, time.Hour))
	r.pass(time.Second)
	r.release(1, "l")
	got, _ := r.send(shared(r.round()))
	r.expectLock(2, 1)
	if got.code() != leasepb.Code_OK || !lease.IsNewGrant(got.result) || got.result.WaitedMs != 0 ||
		got.result.ExpiresInMs != time.Minute.Milliseconds() {
		t.Errorf("got %v, %v; want a new grant whose TTL begins now", got.result, got.err)
	}
}

func TestR43PlacesAreBounded(t *testing.T) {
	r := newRig(t)
	keyOf := func(n int) lease.PlaceKey {
		cmd := r.round()
		binary.BigEndian.PutUint64(cmd.Key.Hash, uint64(n))
		key, _ := lease.PlaceKeyOf(cmd)
		return key
	}
	places, o := &r.s.places, &lease.Outcome{Result: &leasepb.Result{}}
	for n := range maxLeftPlaces + 1 {
		o.LeftPlaces = []lease.LeftPlace{{Key: keyOf(n), Place: &leasepb.Place{}}}
		places.noteEntry(r.now, &leasepb.Command{}, o)
	}
	if len(places.byKey) != maxLeftPlaces || places.find(keyOf(0), r.now) != nil || places.find(keyOf(1), r.now) == nil {
		t.Errorf("%d places are kept, want the newest %d", len(places.byKey), maxLeftPlaces)
	}
	r.now += placeRetention + 1
	r.create(1, time.Hour, 0)
	if len(places.byKey) != 0 || places.count.Load() != 0 {
		t.Errorf("%d places outlive their retention", len(places.byKey))
	}
}

func TestR43OtherCommandsAreProposedUnchanged(t *testing.T) {
	r := newRigBetweenRounds(t)
	shortKey, noLocks := r.round(), r.round()
	shortKey.Key.Hash, noLocks.GetAcquire().Locks = []byte{1}, nil
	for _, data := range [][]byte{
		nil, {0xff}, shardpb.MustMarshal(shortKey), shardpb.MustMarshal(noLocks),
		shardpb.MustMarshal(r.acquire(3, "l", time.Hour, time.Hour)),
	} {
		if got := r.s.WithPlace(data); !bytes.Equal(got, data) {
			t.Errorf("%x becomes %x", data, got)
		}
	}
}
