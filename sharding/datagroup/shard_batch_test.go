package datagroup

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/shardpb"
)

const (
	batchTTL         = time.Hour
	firstBatchFormat = 6
)

func batchOf(sequence uint64, operations ...*leasepb.BatchOperation) *leasepb.Command {
	for i, op := range operations {
		op.Position = uint32(i)
	}
	return &leasepb.Command{Format: firstBatchFormat, Op: &leasepb.Command_Batch{Batch: &leasepb.Batch{
		Lane: []byte("0123456789abcdef"), Sequence: sequence, BodyHash: make([]byte, 16),
		NewLease: &leasepb.NewLease{TtlMs: batchTTL.Milliseconds()}, Operations: operations,
	}}}
}

func acquireOperation(n int, lock string) *leasepb.BatchOperation {
	id := leaseID(n)
	return &leasepb.BatchOperation{Namespace: "jobs", Lock: lock, Lease: id[:], Permits: 1}
}

func releaseOperation(n int, lock string) *leasepb.BatchOperation {
	id := leaseID(n)
	return &leasepb.BatchOperation{Namespace: "jobs", Lock: lock, Lease: id[:], IsRelease: true}
}

// doBatch applies a batch, and returns its outcomes.
func (r *rig) doBatch(sequence uint64, operations ...*leasepb.BatchOperation) []*leasepb.BatchOutcome {
	r.t.Helper()
	rep := r.do(batchOf(sequence, operations...))
	if len(rep.result.GetOutcomes()) != len(operations) {
		r.t.Fatalf("a batch got %+v", rep)
	}
	if err := r.s.CheckLeader(); err != nil {
		r.t.Fatal(err)
	}
	return rep.result.Outcomes
}

func (r *rig) requireLanes(want int) {
	r.t.Helper()
	if got := r.s.State.Stats().Lanes; got != want {
		r.t.Fatalf("%d lanes have a record, want %d", got, want)
	}
	if err := r.s.CheckLeader(); err != nil {
		r.t.Fatal(err)
	}
}

// A replay renews no lease, and reports the time that is left.
func TestR31ReplayedGrantHasItsRemainingTime(t *testing.T) {
	r := newRig(t)
	if o := r.doBatch(1, acquireOperation(1, "x"))[0]; o.ExpiresInMs != batchTTL.Milliseconds() {
		t.Errorf("the grant is %v", o)
	}
	r.pass(time.Minute)
	left := batchTTL - time.Minute
	if o := r.doBatch(1, acquireOperation(2, "x"))[0]; !o.Repeated || o.ExpiresInMs != left.Milliseconds() {
		t.Errorf("the replay is %v", o)
	}
	r.pass(left - time.Millisecond)
	if len(r.view("x").Holders) != 1 {
		t.Fatal("the lease has expired early")
	}
	r.pass(time.Second)
	if len(r.view("x").Holders) != 0 {
		t.Fatal("the lease has not expired")
	}
}

func TestR31DeposedLeaderPromisesNoTime(t *testing.T) {
	r := newRig(t)
	rep := r.propose(batchOf(1, acquireOperation(1, "x")))
	r.s.StopLeading()
	r.commit()
	if o := rep.result.Outcomes[0]; o.Code != leasepb.Code_OK || o.ExpiresInMs != unknownExpiry {
		t.Errorf("the grant is %v", o)
	}
}

func TestBatchWakesWaitersAndQueries(t *testing.T) {
	r := newRig(t)
	r.doBatch(1, acquireOperation(1, "x"))
	waiter := r.do(r.acquire(2, "x", time.Minute, time.Minute))
	released, acquired, untouched := r.awaitLock("x"), r.awaitLock("y"), r.awaitLock("z")
	events := r.await(&shardpb.EventsQuery{Namespace: "jobs", After: r.s.State.Counter(), Wait: true})
	r.pass(time.Second)
	r.doBatch(2, releaseOperation(1, "x"), acquireOperation(3, "y"))
	r.pass(0)
	if waiter.code() != leasepb.Code_OK || waiter.result.ExpiresInMs != time.Minute.Milliseconds() {
		t.Errorf("the waiter got %+v", waiter)
	}
	if !released.heard() || !acquired.heard() || untouched.heard() {
		t.Errorf("the blocking queries got %+v, %+v and %+v", released, acquired, untouched)
	}
	if page, _ := events.answer.(*shardpb.Events); len(page.GetEvents()) != 3 {
		t.Errorf("the query for events got %+v", events)
	}
	for _, lock := range []string{"x", "y"} {
		locks := []*leasepb.LockRequest{{Namespace: "jobs", Lock: lock}}
		if at := r.s.leader.lockChanges.lastChange(locks); at != r.now {
			t.Errorf("%s has last changed at %v, want %v (R29)", lock, at, r.now)
		}
	}
}

// The client repeats a batch until it has the outcomes, so a closed call takes no grant back.
func TestR31GrantOutlivesItsCall(t *testing.T) {
	r := newRig(t)
	_, cancel := r.serve(batchOf(1, acquireOperation(1, "x")))
	cancel()
	r.commit()
	r.pass(time.Minute)
	if o := r.doBatch(1, acquireOperation(2, "x"))[0]; o.Code != leasepb.Code_OK || !o.Repeated {
		t.Errorf("the replay is %v", o)
	}
}

func TestR31RecordExpiresAfterItsLastUse(t *testing.T) {
	for name, use := range map[string]func(r *rig){
		"a replay":       func(r *rig) { r.doBatch(1, acquireOperation(2, "x")) },
		"the next batch": func(r *rig) { r.doBatch(2, releaseOperation(1, "x")) },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.doBatch(1, acquireOperation(1, "x"))
			r.sleep(lease.KeyRetention - 1)
			r.requireLanes(1)
			use(r)
			r.sleep(lease.KeyRetention - 1)
			r.requireLanes(1)
			r.sleep(2 * agingInterval)
			r.requireLanes(0)
		})
	}
}
