package sharding

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/consensus"
	"lockd/lease"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// lossBesideSilence leads all groups. Group 1 never responds, and the others report that the lock is not held.
type lossBesideSilence struct{ *world }

func (l lossBesideSilence) Call(_ consensus.NodeID, payload []byte, done func([]byte, error)) func() {
	var request shardpb.Request
	if err := proto.Unmarshal(payload, &request); err != nil {
		l.t.Error(err)
	}
	if request.Group != 1 {
		lost := &shardpb.HeldLocks{Holdings: []shardpb.Holding{shardpb.Holding_HOLDING_NOT_HELD}}
		done(routing.EncodeResponse(lost, nil), nil)
	}
	return func() {}
}

func TestR24LossDoesNotWaitForASilentGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.router.core.Peers = lossBesideSilence{w}
		checkIn := func(group consensus.GroupID) *lease.LockCheck {
			for i := 0; ; i++ {
				namespace := fmt.Sprint("team", i)
				if w.router.Topology().Ring.GroupForHash(lease.HashNamespace(namespace)) == group {
					return &lease.LockCheck{Namespace: namespace, Lock: "x"}
				}
			}
		}
		unanswered, lost := checkIn(1), checkIn(2)

		began := time.Now()
		w.router.CheckLocks(t.Context(), leaseID(1), []*lease.LockCheck{unanswered, lost})
		if waited := time.Since(began); waited != 0 {
			t.Errorf("waited %v for the silent group", waited)
		}
		if !lost.IsLoss() {
			t.Errorf("the lost lock is %+v", lost)
		}
		if unanswered.IsHeld || unanswered.IsLoss() {
			t.Errorf("the lock of the silent group is %+v, want it in doubt", unanswered)
		}
	})
}
