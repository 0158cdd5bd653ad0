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
	if status := sendAs(t, s, access.Operator("ci"), "PUT /v1/session/create", "").StatusCode; status != http.StatusInternalServerError {
		t.Errorf("status %d", status)
	}
}
