package datagroup

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

// registerLeases creates leases that list the remote namespace.
func (h *homeRig) registerLeases(count int) {
	for n := range count {
		h.create(n, time.Hour, 0)
		id := leaseID(n)
		op := &leasepb.Register{Lease: id[:], Namespace: h.remoteNamespace, Ticket: 1}
		h.do(&leasepb.Command{Op: &leasepb.Command_Register{Register: op}})
	}
}

// loseRemoteNamespace ends the leases that have a part in the remote namespace.
func (h *homeRig) loseRemoteNamespace() {
	hash := lease.HashNamespace(h.remoteNamespace)
	op := &leasepb.EndLostLeases{Ranges: []*leasepb.HashRange{{First: hash, Last: hash}}}
	h.do(&leasepb.Command{Op: &leasepb.Command_EndLostLeases{EndLostLeases: op}})
}

// failAllFor fails every request immediately for some time, and returns their number.
func (h *homeRig) failAllFor(d time.Duration) (count int) {
	for end := h.now + d; h.now < end; h.pass(10 * time.Millisecond) {
		sent := h.sent
		h.sent = nil
		for _, e := range sent {
			h.fail(e)
		}
		count += len(sent)
	}
	return count
}

func TestR38RetriesDoNotGrowWithTheBacklog(t *testing.T) {
	const leases, maxRetries = 100, 30
	for isClosed, firstSends := range map[bool]int{false: leases, true: 0} {
		h := newHomeRig(t)
		h.registerLeases(leases)
		if isClosed {
			topology := h.s.requests.Topology()
			group := topology.Ring.GroupForHash(lease.HashNamespace(h.remoteNamespace))
			topology.GrantPauses.Open = []*shardpb.GrantPause{{Group: uint64(group)}}
		}
		h.loseRemoteNamespace()
		if got := h.failAllFor(10 * time.Second); got > firstSends+maxRetries {
			t.Errorf("closed: %t: %d Drops in 10s, want at most %d", isClosed, got, firstSends+maxRetries)
		}

		h.s.requests.Topology().GrantPauses.Open = nil
		h.pass(time.Second)
		h.answer(h.next(), &leasepb.Result{})
		if len(h.sent) != leases-1 {
			t.Fatalf("%d Drops follow the first success, want %d", len(h.sent), leases-1)
		}
		for _, e := range h.sent {
			h.answer(e, &leasepb.Result{})
		}
		h.expectNothingLeft()
	}
}

func TestR38FailingDeliveryDoesNotBlockOthers(t *testing.T) {
	h := newHomeRig(t)
	h.registerLeases(2)
	h.loseRemoteNamespace()
	h.failAllFor(time.Millisecond)
	retried := make(map[string]bool)
	for range 2 {
		h.pass(time.Second)
		e := h.next()
		retried[string(e.command.GetDropRemoteLease().Lease)] = true
		h.fail(e)
	}
	if len(retried) != 2 {
		t.Error("the same Drop was retried twice, and the other one never")
	}
}

func TestR38StatusQueriesBackOffAndEndWithALostHome(t *testing.T) {
	h := newHomeRig(t)
	h.reserves(1, 7, "x")
	if got := h.failAllFor(10 * time.Second); got == 0 || got > 30 {
		t.Errorf("%d status queries in 10s, want 1 to 30", got)
	}
	h.loseRemoteNamespace()
	h.failAllFor(time.Second)
	if got := h.failAllFor(10 * time.Second); got != 0 {
		t.Errorf("%d status queries for an intent that is gone", got)
	}
}

func TestR38FailedRoundsBackOff(t *testing.T) {
	h := newHomeRig(t)
	h.create(1, time.Hour, 0)
	h.begin(1, time.Minute, "a/x", "jobs/x")
	for range 1000 {
		sent := h.sent
		h.sent = nil
		for _, e := range sent {
			h.answer(e, &leasepb.Result{Code: leasepb.Code_DROPPED})
		}
		h.pass(10 * time.Millisecond)
	}
	if got := len(h.decided()); got == 0 || got > 30 {
		t.Errorf("%d restarts in 10s, want 1 to 30", got)
	}
}
