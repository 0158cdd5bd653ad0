package datagroup

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

const (
	isUnknown = shardpb.Holding_HOLDING_UNKNOWN
	isHeld    = shardpb.Holding_HOLDING_HELD
	isNotHeld = shardpb.Holding_HOLDING_NOT_HELD
)

func jobsGrant(lock string, token uint64) *leasepb.ReleaseRef {
	return &leasepb.ReleaseRef{Namespace: "jobs", Lock: lock, Token: token}
}

// checkLocks sends a HeldLocksQuery. The result has no holdings until the leader responds.
func (h *homeRig) checkLocks(id lease.ID, locks ...*leasepb.ReleaseRef) *shardpb.HeldLocks {
	result := new(shardpb.HeldLocks)
	call := &routing.ReplicaCall{Respond: func(response proto.Message, err error) {
		if err != nil {
			h.t.Fatal(err)
		}
		proto.Merge(result, response)
	}}
	call.Applied(h.s.Query(h.now, h.now, &shardpb.HeldLocksQuery{Lease: id[:], Locks: locks}), nil)
	return result
}

func (h *homeRig) expectHoldings(got []shardpb.Holding, want ...shardpb.Holding) {
	h.t.Helper()
	if !slices.Equal(got, want) {
		h.t.Fatalf("got %v, want %v", got, want)
	}
}

func TestR24RenewalChecksTheLocksOfItsGroup(t *testing.T) {
	h := newHomeRig(t)
	h.grant(1, "x", time.Hour)
	h.grant(2, "y", time.Hour)
	token := h.view("x").Holders[0].Token
	q := keepaliveOf(1)
	q.Locks = []*leasepb.ReleaseRef{
		jobsGrant("x", token), jobsGrant("x", 0), jobsGrant("x", token+1), jobsGrant("y", 0),
		jobsGrant("y", h.view("y").Holders[0].Token), jobsGrant("free", 0), {Namespace: h.remoteNamespace, Lock: "x"},
	}
	renewed := h.s.Query(h.now, h.now, q).(*shardpb.Renewals).Renewals[0]
	h.expectHoldings(renewed.Holdings, isHeld, isHeld, isNotHeld, isNotHeld, isNotHeld, isNotHeld, isUnknown)
}

func TestR24WaiterDoesNotHold(t *testing.T) {
	h := newHomeRig(t)
	h.grant(1, "x", time.Hour)
	h.do(h.acquire(2, "x", time.Hour, time.Minute))
	h.expectHoldings(h.checkLocks(leaseID(2), jobsGrant("x", 0)).Holdings, isNotHeld)
}

func TestR4CheckResolvesTheIntentOfItsLease(t *testing.T) {
	for name, isCommitted := range map[string]bool{"committed": true, "pending": false} {
		t.Run(name, func(t *testing.T) {
			h := newHomeRig(t)
			token := h.reserves(1, 5, "x")
			result := h.checkLocks(h.remoteLeaseID(1), jobsGrant("x", token))
			h.expectHoldings(result.Holdings)
			outcome, want := pending, isNotHeld
			if isCommitted {
				outcome, want = committed("x", token), isHeld
			}
			h.answerStatusQuery(h.expect("query")[0], outcome)
			h.expectHoldings(result.Holdings, want)
		})
	}
}

func TestR24CheckWaitsForNoIntentThatCannotChangeItsResult(t *testing.T) {
	h := newHomeRig(t)
	token := h.reserves(1, 5, "x")
	h.expectHoldings(h.checkLocks(h.remoteLeaseID(2), jobsGrant("x", 0)).Holdings, isNotHeld)
	h.expectHoldings(h.checkLocks(h.remoteLeaseID(1), jobsGrant("x", token+1)).Holdings, isNotHeld)
	withLoss := h.checkLocks(h.remoteLeaseID(1), jobsGrant("x", token), jobsGrant("free", 0))
	h.expectHoldings(withLoss.Holdings, isUnknown, isNotHeld)
	h.expect()
}

func TestR35CheckHasThePrecedenceOfARenewal(t *testing.T) {
	if isUrgent := newRig(t).s.OverloadPolicy().IsUrgent; !isUrgent(&shardpb.HeldLocksQuery{}) {
		t.Error("the check waits behind ordinary reads")
	}
}
