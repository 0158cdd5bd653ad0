package datagroup

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// thaws freezes the hash of "jobs" and serves it again after a moment.
func (h *homeRig) thaws(number uint64) {
	h.t.Helper()
	hash := lease.HashNamespace("jobs")
	move := &leasepb.Move{Number: number, Ranges: []*leasepb.HashRange{{First: hash, Last: hash}}}
	for _, cmd := range []*leasepb.Command{
		{Op: &leasepb.Command_Freeze{Freeze: &leasepb.Freeze{Move: move}}},
		{Op: &leasepb.Command_Thaw{Thaw: &leasepb.Thaw{Move: move}}},
	} {
		if r := h.do(cmd); r.code() != leasepb.Code_OK {
			h.t.Fatalf("%v: %v", cmd, r.result)
		}
		h.pass(0)
		if err := h.s.leader.checkInvariants(); err != nil {
			h.t.Fatalf("after %v: %v", cmd, err)
		}
	}
}

// R23, R4: the leader that activates a home namespace sends the outcomes of its
// transactions again. The earlier group may have received the acknowledgments, and the
// records would stay forever.
func TestR23MovedDecisionsAreFinished(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Minute, 0)
	h.begin(1, 0, "z/x")
	h.votes(h.expect("try z")[0], 7)
	h.expect("commit z")
	h.thaws(1)
	h.answer(h.expect("commit z")[0], &leasepb.Result{})
	if len(h.s.leader.coordinator.transactionAttempts) > 0 || h.s.State.Stats().Transactions > 0 {
		t.Error("the transaction is not over")
	}
}

// R23, R22: the leader that activates a home namespace continues to end the leases there.
func TestR23MovedEndedLeasesAreDropped(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Minute, 0)
	h.begin(1, 0, "z/x")
	h.votes(h.expect("try z")[0], 7)
	h.answer(h.expect("commit z")[0], &leasepb.Result{})
	id := leaseID(1)
	ended := h.do(endOf(id))
	h.pass(0)
	first := h.expect("drop z")[0]
	h.thaws(1)
	if !ended.heard || ended.err == nil {
		t.Errorf("the revocation must be sent again, and got %v", ended)
	}
	h.answer(h.expect("drop z")[0], &leasepb.Result{})
	h.answer(first, &leasepb.Result{})
	h.expectNothingLeft()
}

// R23, R7: a pending transaction continues with a new number after a move, and no leader
// coordinates the old one.
func TestR23MovedPendingTransactionsContinue(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Minute, 0)
	h.begin(1, time.Minute, "z/x")
	before, first := h.only().ID, h.expect("try z")[0]
	h.thaws(1)
	h.pass(time.Second)
	if now := h.only().ID; now == before {
		t.Errorf("transaction %v goes on under the number that it had", now)
	}
	if !first.recalled {
		t.Error("a participant of the first round is still asked")
	}
}

// R23, R13: queue entries move with their namespace. Their requests fail and are expected
// again, and their waits start in full.
func TestR23MovedWaitersAreKept(t *testing.T) {
	h := newHomeRig(t)
	h.grant(1, "l", time.Minute)
	waits := h.do(h.acquire(2, "l", time.Minute, time.Second)) // shorter than the grace period
	h.pass(500 * time.Millisecond)
	h.thaws(1)
	if !waits.heard || waits.err == nil {
		t.Errorf("the waiting acquire must be sent again, and got %v", waits)
	}
	h.pass(900 * time.Millisecond)
	if v := h.view("l"); v.QueueLength != 1 {
		t.Errorf("before the wait is over there are %d in the queue", v.QueueLength)
	}
	h.pass(200 * time.Millisecond)
	if v := h.view("l"); v.QueueLength != 0 {
		t.Errorf("after it there are %d in the queue", v.QueueLength)
	}
}
