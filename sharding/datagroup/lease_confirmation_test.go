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
	call := &routing.ReplicaCall{Replica: r, Respond: func(answer proto.Message, err error) {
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

// newRegainingRig returns the home of lease 1, which has lost token 5 of far/x, and the open confirmation of token 6.
func newRegainingRig(t *testing.T) (h *homeRig, confirmation *reply, keep *sentRequest) {
	h, id := newHomeRig(t), leaseID(1)
	h.create(1, time.Minute, 0)
	lost := &leasepb.LostLock{Lease: id[:], Lock: &leasepb.LockRef{Namespace: "far", Lock: "x"}, Token: 5}
	h.do(&leasepb.Command{Op: &leasepb.Command_NoteLostLocks{
		NoteLostLocks: &leasepb.NoteLostLocks{Locks: []*leasepb.LostLock{lost}},
	}})
	if got := h.confirm(5); !got.heard || !h.s.State.HasLostLocks() {
		t.Fatalf("the lost grant itself: %+v", got)
	}
	confirmation = h.confirm(6)
	h.pass(0)
	if len(h.sent) != 1 || h.sent[0].command.GetKeepGrants() == nil || !h.s.State.HasLostLocks() {
		t.Fatalf("sent %v, want KeepGrants before the loss is forgotten", h.sent)
	}
	return h, confirmation, h.sent[0]
}

// R24: once a client has its new grant, no keepalive may report the lock as lost.
func TestR29ConfirmationWaitsUntilTheLossIsForgotten(t *testing.T) {
	h, got, keep := newRegainingRig(t)
	h.hear(keep, &leasepb.Result{Grants: keep.command.GetKeepGrants().Grants})
	if got.heard {
		t.Fatalf("answered before the entry: %+v", got)
	}
	h.pass(time.Second)
	if !got.heard || got.code() != leasepb.Code_OK || h.s.State.HasLostLocks() {
		t.Errorf("after the entry: %+v", got)
	}
}

// S1: a withdrawal has taken the new grant back, or still can.
func TestR24LossStaysUnlessTheNewGrantIsKept(t *testing.T) {
	h, got, keep := newRegainingRig(t)
	h.answer(keep, &leasepb.Result{})
	if !got.heard || !h.s.State.HasLostLocks() {
		t.Errorf("the grant is gone: got %+v, lost: %t", got, h.s.State.HasLostLocks())
	}
	h, got, keep = newRegainingRig(t)
	h.fail(keep)
	if got.err == nil || !h.s.State.HasLostLocks() {
		t.Errorf("its group does not respond: got %+v, lost: %t", got, h.s.State.HasLostLocks())
	}
}
