package datagroup

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// acquireDirectly sends an acquire of a lock in another group as an older node does first.
func (h *homeRig) acquireDirectly(n int, namespace, lock string) (rep *reply, c *routing.ReplicaCall) {
	rep = &reply{}
	cmd := h.acquire(n, lock, 0, 0)
	cmd.GetAcquire().Locks[0].Namespace = h.namespaceNamed(namespace)
	c = &routing.ReplicaCall{Replica: h, Answered: func(answer proto.Message, err error) {
		rep.result, _ = answer.(*leasepb.Result)
		rep.err, rep.heard = err, true
	}}
	routing.QueryReplica(h, &shardpb.AcquireQuery{Command: cmd}, c.Applied)
	return rep, c
}

// withLockIn gives lease 1 a lock in a namespace of the other group, by a transaction.
func (h *homeRig) withLockIn(namespace string) {
	h.t.Helper()
	h.create(1, time.Hour, 0)
	h.begin(1, 0, namespace+"/x")
	try := h.expect("try " + namespace)[0]
	if !try.command.GetPrepare().LeaseStays {
		h.t.Error("the other group will forget the lease with its last lock")
	}
	h.votes(try, 7)
	h.answer(h.expect("commit " + namespace)[0], &leasepb.Result{})
}

// A node of an earlier release must get a definite refusal, so that it continues with a transaction.
func TestDirectAcquireOfAnOlderNodeIsRefused(t *testing.T) {
	h := newHomeRig(t)
	h.withLockIn("a")
	if rep, _ := h.acquireDirectly(1, "a", "y"); !rep.heard || rep.code() != leasepb.Code_NEEDS_TRANSACTION {
		t.Errorf("%+v", rep)
	}
	h.expectNothingLeft()
}

// R13: the home group passes the Cancel on to the group of the lock, and answers after it.
func TestR13DirectAcquireOfAClientThatLeft(t *testing.T) {
	h := newHomeRig(t)
	h.withLockIn("a")
	id, request := leaseID(1), &leasepb.Attempt{Boot: selfBoot, Id: 77, SendCount: 1}
	rep := h.do(&leasepb.Command{Request: request, Op: &leasepb.Command_Cancel{Cancel: &leasepb.Cancel{
		Lease: id[:], Lock: &leasepb.LockRef{Namespace: h.namespaceNamed("a"), Lock: "y"}, OtherLocks: []string{"z"},
		Attempt: request, Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE, WasDirect: true,
	}}})
	cancel := h.expect("cancel a")[0]
	if c := cancel.command.GetCancel(); c.Attempt.Id != request.Id || !c.ForLockGroup || len(c.OtherLocks) != 1 || rep.heard {
		t.Errorf("sent %v, answered %+v", c, rep)
	}
	if h.answer(cancel, &leasepb.Result{}); !rep.heard || rep.err != nil || rep.result.Cancelled {
		t.Errorf("answered %+v", rep)
	}
	h.expectNothingLeft()
}

// R11: before home groups trim, a group keeps a remote lease for a while after its last lock there, and then tells
// the home group.
func TestR11IdleLeasesAreRemoved(t *testing.T) {
	h := newHomeRig(t)
	h.startAgainWithFormat(lease.RegistrationFormat - 1)
	prepare := h.preparing(1, 5, "x", 0, false)
	prepare.GetPrepare().LeaseStays = true
	h.finish(1, 5, "x", h.do(prepare).result.Grants[0].Token)
	id := h.remoteLeaseID(1)
	acquire := h.acquire(1, "y", 0, 0)
	acquire.GetAcquire().Lease, acquire.GetAcquire().LockGroupDecision = id[:], 40
	release := func(lock string) {
		h.do(&leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{Lease: id[:], Locks: []*leasepb.ReleaseRef{{Namespace: "jobs", Lock: lock}}}}})
	}
	release("x")
	h.pass(idleLeaseTime - time.Second)
	if rep := h.do(acquire); rep.code() != leasepb.Code_OK {
		t.Fatalf("%+v", rep)
	}
	h.pass(time.Minute) // the lease is in use again
	h.expect()
	release("y")
	h.pass(idleLeaseTime - time.Millisecond)
	h.expect()
	_, wake := h.s.CollectProposals(h.now, 0)
	if left := wake - h.now; left <= 0 || left > time.Millisecond {
		t.Errorf("the leader wakes in %s", left)
	}
	h.pass(time.Millisecond)
	if got := h.expect("empty")[0].command.GetRemoteLeasesEmpty().Leases; len(got) != 1 || lease.IDFromBytes(got[0].Lease) != id || got[0].DecisionNumber != 40 {
		t.Errorf("told %v", got)
	}
	if rep := h.do(acquire); rep.code() != leasepb.Code_NEEDS_TRANSACTION {
		t.Errorf("%+v", rep)
	}
}

// S5: the group of the locks has no record of a direct acquire, and still takes back all of its locks.
func TestS5DirectGrantIsTakenBackAsAWhole(t *testing.T) {
	h := newHomeRig(t)
	prepare := h.preparing(1, 5, "x", 0, false)
	prepare.GetPrepare().LeaseStays = true
	h.finish(1, 5, "x", h.do(prepare).result.Grants[0].Token)
	id, cmd := h.remoteLeaseID(1), h.acquire(1, "y", 0, 0)
	a := cmd.GetAcquire()
	a.Lease, a.LockGroupDecision, a.Locks = id[:], 40, append(a.Locks, &leasepb.LockRequest{Namespace: "jobs", Lock: "z", Permits: 1})
	rep, cancel := h.serve(cmd)
	cancel()
	h.commit()
	h.pass(0)
	if held := h.s.State.Stats().HeldLocks; len(rep.result.GetGrants()) != 2 || held != 1 {
		t.Errorf("answered %v, and %d locks are held", rep.result, held)
	}
}
