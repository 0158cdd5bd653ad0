package datagroup

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// R29: the time for which a remote lease's locks count as unchanged never reaches back beyond a change of one of them,
// a move or the start of the leadership.
func TestR29TimeSinceTheLastChange(t *testing.T) {
	r := newRig(t)
	acquireOf := func(locks ...string) *leasepb.Command {
		a := &leasepb.Acquire{}
		for _, lock := range locks {
			a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: "jobs", Lock: lock})
		}
		return &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: a}}
	}
	requireUnchanged := func(want time.Duration, locks ...string) {
		t.Helper()
		o := &lease.Outcome{Result: &leasepb.Result{IsLeaseRemote: true}}
		r.s.leader.lockChanges.noteEntry(r.now, acquireOf(locks...), o)
		if got := time.Duration(o.Result.UnchangedUs) * time.Microsecond; got != want {
			t.Errorf("%v are unchanged for %s, want %s", locks, got, want)
		}
	}
	r.pass(3 * time.Second)
	r.grant(1, "x", time.Minute)
	r.pass(time.Second)
	requireUnchanged(time.Second, "x")
	requireUnchanged(4*time.Second, "y")
	requireUnchanged(time.Second, "y", "x")

	r.s.leader.lockChanges.noteEntry(r.now, nil, &lease.Outcome{Result: &leasepb.Result{}, ActiveRangesChanged: true})
	r.pass(time.Millisecond)
	requireUnchanged(time.Millisecond, "y")
}
