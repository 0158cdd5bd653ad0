package datagroup

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// confirm queries lease 1 for a grant of far/x.
func (r *rig) confirm(token uint64) *reply {
	rep, id := &reply{}, leaseID(1)
	call := &routing.ReplicaCall{Replica: r, Answered: func(answer proto.Message, err error) {
		rep.result, _ = answer.(*leasepb.Result)
		rep.err, rep.heard = err, true
	}}
	grants := []*leasepb.Grant{{Namespace: "far", Lock: "x", Token: token}}
	routing.QueryReplica(r, &shardpb.ConfirmLeaseQuery{Lease: id[:], Grants: grants}, call.Applied)
	return rep
}

func TestR29ConfirmationHasTheRemainingTime(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Minute, 0)
	r.pass(10 * time.Second)
	if got := r.confirm(5).result; got.GetTtlMs() != 60_000 || got.GetExpiresInMs() != 50_000 {
		t.Errorf("after 10 s: %v", got)
	}
	r.pass(time.Minute)
	if got := r.confirm(5); got.code() != leasepb.Code_LEASE_NOT_FOUND {
		t.Errorf("after the expiry: %+v", got)
	}
}

// R24: once a client has its new grant, no keepalive may report the lock as lost.
func TestR29ConfirmationWaitsUntilTheLossIsForgotten(t *testing.T) {
	r, id := newRig(t), leaseID(1)
	r.create(1, time.Minute, 0)
	lost := &leasepb.LostLock{Lease: id[:], Lock: &leasepb.LockRef{Namespace: "far", Lock: "x"}, Token: 5}
	r.do(&leasepb.Command{Op: &leasepb.Command_NoteLostLocks{
		NoteLostLocks: &leasepb.NoteLostLocks{Locks: []*leasepb.LostLock{lost}},
	}})
	if got := r.confirm(5); !got.heard || !r.s.State.HasLostLocks() {
		t.Fatalf("the lost grant itself: %+v", got)
	}
	got := r.confirm(6)
	if got.heard {
		t.Fatalf("answered before the entry: %+v", got)
	}
	r.pass(time.Second)
	if !got.heard || got.code() != leasepb.Code_OK || r.s.State.HasLostLocks() {
		t.Errorf("after the entry: %+v", got)
	}
}
