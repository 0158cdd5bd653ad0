package routing

import (
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
)

// The group of the lock may not have raised its format yet, and would then grant the lock without the hold.
func TestR52RegistrationWithAHoldNamesItsFormat(t *testing.T) {
	r := newAcquireRig(t, withLease(time.Minute))
	r.respond(&leasepb.Result{Code: leasepb.Code_NEEDS_REGISTRATION, Ticket: 11})
	r.respond(&leasepb.Result{Registration: &leasepb.Registration{Ticket: 11, Number: 3, HoldMs: 60_000}})
	if cmd := r.requireCommand(r.lockGroup); cmd.Format != lease.HoldFormat {
		t.Errorf("sent %v", cmd)
	}
}
