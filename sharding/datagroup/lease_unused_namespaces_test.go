package datagroup

import (
	"testing"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// releaseByLeaseOf lets a new lease with the given home get a lock of "jobs" in an early round, and release it.
func (h *homeRig) releaseByLeaseOf(home string, n byte) {
	h.t.Helper()
	id := lease.NewID(h.namespaceNamed(home), [12]byte{n})
	cmd := h.preparing(n, 0, "x", 0, false)
	cmd.GetPrepare().Acquire.Lease = id[:]
	cmd.GetPrepare().Transaction = lease.TransactionID{HomeHash: id.HomeHash(), Number: 1<<63 | uint64(n)}.Message()
	lock := &leasepb.ReleaseRef{Namespace: "jobs", Lock: "x", Token: h.do(cmd).result.Grants[0].Token}
	release := &leasepb.Release{Lease: id[:], Locks: []*leasepb.ReleaseRef{lock}}
	if r := h.do(&leasepb.Command{Op: &leasepb.Command_Release{Release: release}}); r.code() != leasepb.Code_OK {
		h.t.Fatalf("release: %+v", r)
	}
}

func reportCount(e *sentRequest) int { return len(e.command.GetRemoteLeasesEmpty().Leases) }

func TestR11ReportsForOneGroupShareACommand(t *testing.T) {
	h := newHomeRig(t)
	for range 2 {
		h.releaseByLeaseOf("a", 1)
		h.pass(reportDelay / 2)
		h.releaseByLeaseOf("z", 2)
		h.expect()
		h.pass(reportDelay / 2)
		shared := h.expect("empty")[0]
		if reportCount(shared) != 2 {
			t.Errorf("sent %v", shared.command)
		}
		h.answer(shared, &leasepb.Result{})
		h.expect()
	}
}

func TestR11SharedReportsAreSplitAfterAMove(t *testing.T) {
	h := newHomeRig(t)
	h.releaseByLeaseOf("a", 1)
	h.releaseByLeaseOf("z", 2)
	h.releaseByLeaseOf("a", 3)
	h.pass(reportDelay)
	h.answer(h.expect("empty")[0], &leasepb.Result{Code: leasepb.Code_SPANS_GROUPS})
	sent := h.expect("empty", "empty")
	if reportCount(sent[0])+reportCount(sent[1]) != 3 {
		t.Errorf("sent %v and %v", sent[0].command, sent[1].command)
	}
	for _, e := range sent {
		reports := e.command.GetRemoteLeasesEmpty().Leases
		for _, r := range reports {
			if lease.IDFromBytes(r.Lease).HomeHash() != lease.IDFromBytes(reports[0].Lease).HomeHash() {
				t.Errorf("two homes in %v", e.command)
			}
		}
	}
}

// A refused command leaves its namespaces listed, as a pending transaction does. But no end of a transaction would
// remove its reports from the leader's memory.
func TestR11RefusedReportsAreNotPostponed(t *testing.T) {
	h := newEarlyRig(t)
	c := h.commitEarly(h.multiLock(1, 0))
	foreign := h.remoteLeaseID(2)
	refused := h.do(unlistCommand([]*leasepb.EmptyRemoteLease{
		{Lease: c.result.Lease, Namespace: h.namespaceNamed("a"), DecisionNumber: c.id.Number},
		{Lease: foreign[:], Namespace: "jobs", DecisionNumber: 1},
	}))
	if refused.code() != leasepb.Code_SPANS_GROUPS {
		t.Fatalf("got %+v, want a refusal", refused)
	}
	if left := h.s.leader.coordinator.postponedEmptyReports; len(left) > 0 {
		t.Errorf("the leader keeps %v", left)
	}
}
