package datagroup

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// waitingQuery is a query in a rig, and its answer.
type waitingQuery struct {
	d      *routing.Promise
	answer any
	err    error
}

func (a *waitingQuery) heard() bool { return a.answer != nil || a.err != nil }

func (r *rig) await(query any) *waitingQuery {
	a := &waitingQuery{}
	answer := r.s.Query(r.now, r.now, query)
	if d, ok := answer.(*routing.Promise); ok {
		a.d = d
		d.Then(func(answer proto.Message, err error) { a.answer, a.err = answer, err })
	} else {
		a.answer = answer
	}
	return a
}

func (r *rig) awaitLock(lock string) *waitingQuery {
	return r.await(&shardpb.LockQuery{Namespace: "jobs", Lock: lock, Wait: true, After: r.view(lock).Index})
}

// Every change of a lock, also the end of its lock-delay, answers the blocking reads of
// that lock, and no reads of other locks.
func TestBlockingQueryWakesForItsLockOnly(t *testing.T) {
	r := newRig(t)
	r.create(1, time.Minute, time.Second)
	r.create(2, time.Hour, 0)
	steps := []struct {
		name string
		do   func()
	}{
		{"granted", func() { r.grant(1, "l", 0) }},
		{"queued", func() { r.do(r.acquire(2, "l", 0, 30*time.Second)) }},
		{"wait over", func() { r.pass(31 * time.Second) }},
		{"expired", func() { r.pass(30 * time.Second) }},
		{"open again", func() { r.pass(2 * time.Second) }},
	}
	for _, step := range steps {
		own, other := r.awaitLock("l"), r.awaitLock("other")
		if own.heard() {
			t.Fatalf("%s: answered before anything has changed", step.name)
		}
		step.do()
		r.pass(0)
		v, ok := own.answer.(*leasepb.LockView)
		if !ok || own.err != nil || v.Index != r.view("l").Index {
			t.Errorf("%s: got %v, %v", step.name, own.answer, own.err)
		}
		if other.heard() {
			t.Errorf("%s: a reader of another lock got %v", step.name, other.answer)
		}
		if other.d.Abandon(); r.s.leader.blockingQueries.waitingCount != 0 || len(r.s.leader.blockingQueries.waitingByLock) != 0 {
			t.Fatalf("%s: %d queries are left", step.name, r.s.leader.blockingQueries.waitingCount)
		}
	}
	waits := r.awaitLock("l")
	r.depose()
	if waits.err == nil {
		t.Error("a blocking query did not end when the leader changed")
	}
}

// One turn answers at most maxWokenPerTurn of the queries that wait for a lock, or the
// group would serve no other request meanwhile. Queries may be abandoned between two
// turns.
func TestBlockingQueriesWakeInBatches(t *testing.T) {
	r := newRig(t)
	var all []*waitingQuery
	for range 3*maxWokenPerTurn + 1 {
		all = append(all, r.awaitLock("l"))
	}
	r.grant(1, "l", time.Minute)
	heard := func() (n int) {
		for _, a := range all {
			if a.heard() {
				n++
			}
		}
		return n
	}
	r.turn(0)
	if n := heard(); n != maxWokenPerTurn {
		t.Errorf("one turn answered %d blocking queries", n)
	}
	all[len(all)-1].d.Abandon()
	for range 3 {
		r.turn(0)
	}
	if n := heard(); n != len(all) || r.s.leader.blockingQueries.waitingCount != 0 {
		t.Errorf("%d of %d were answered, %d are left", n, len(all), r.s.leader.blockingQueries.waitingCount)
	}
}
