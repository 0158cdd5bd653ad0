package consulapi

import (
	"net/http"
	"testing"

	"lockd/internal/access"
	"lockd/lease"
	"lockd/lease/leasepb"
)

// After a lost send, the lease can get another id than the one that follows from the session's.
func TestSessionWithoutItsLeaseIsNotReturned(t *testing.T) {
	other := lease.NewID("old", [12]byte{1})
	s := newTestServer(&fakeService{result: &leasepb.Result{Lease: other[:]}})
	if status := sendAs(t, s, access.Operator("ci"), "PUT /v1/session/create", `{"TTL":"1h"}`).StatusCode; status != http.StatusInternalServerError {
		t.Errorf("status %d", status)
	}
}

// S1: api.Lock takes a key that shows its session for acquired, even if the response to its acquire was lost. So the
// Cancel that follows such a loss must leave the grant (R13).
func TestGrantThatAReaderHasSeenIsNotTakenBack(t *testing.T) {
	for name, forLockGroup := range map[string]bool{"updated node": true, "lagging node": false} {
		t.Run(name, func(t *testing.T) {
			state, f := lease.New(), &fakeService{}
			apply := func(cmd *leasepb.Command) *leasepb.Result {
				cmd.Format = lease.Format
				return state.Apply(1, 1, cmd).Result
			}
			// acquire creates a session and applies its acquire, numbered as the router does it.
			acquire := func(number uint64, session string) (*leasepb.Acquire, leasepb.Code) {
				send(t, newTestServer(f), "PUT /v1/session/create", `{"TTL":"1h"}`)
				id := sessionLeaseID("old", "", session)
				f.command.GetCreateLease().Lease = id[:]
				apply(f.command)
				send(t, newTestServer(f), "PUT /v1/kv/x?acquire="+session, "")
				a := f.command.GetAcquire()
				a.Attempt, a.ForLockGroup = &leasepb.Attempt{Boot: 1, Id: number, SendCount: 1}, forLockGroup
				f.command.Request = a.Attempt
				return a, apply(f.command).Code
			}
			all := &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{{Last: ^uint64(0)}}}
			apply(&leasepb.Command{Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: all}})
			first, code := acquire(1, "a")
			if code != leasepb.Code_OK {
				t.Fatalf("the first session: %v", code)
			}
			cancel := &leasepb.Cancel{
				Lease: first.Lease, Lock: &leasepb.LockRef{Namespace: "old", Lock: "x"}, Attempt: first.Attempt,
				Reason: leasepb.CancelReason_CANCEL_CLIENT_GONE, ForLockGroup: forLockGroup,
			}
			for range 2 { // the leader and the serving node
				r := apply(&leasepb.Command{Request: first.Attempt, Op: &leasepb.Command_Cancel{Cancel: cancel}})
				if r.Code != leasepb.Code_OK || r.Cancelled {
					t.Errorf("the Cancel fails, or denies the grant: %v", r)
				}
			}
			if _, code := acquire(2, "b"); code != leasepb.Code_LOCK_HELD {
				t.Errorf("the second session: %v, want LOCK_HELD", code)
			}
		})
	}
}
