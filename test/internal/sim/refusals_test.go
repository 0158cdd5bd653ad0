package sim

import (
	"fmt"
	"testing"
	"time"

	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// If a multi-lock is refused because of one lock, the others must stay free for the next
// request. Its intents may exist there for a moment, and must not cause another refusal.
// A semaphore must also accept a new limit.
func TestRefusedMultiLockBlocksNoOtherRequest(t *testing.T) {
	refused := 0
	duration := time.Duration(3+seedCount(9)) * time.Second // the clients never pause, so each second is costly
	for seed := range seedCount(4) {
		r, err := Run(Config{
			Seed: seed, FaultDuration: duration, WithoutFaults: true, GroupCount: 3, ClientCount: 3,
			clientScript: func(c *simulatedClient) {
				s := c.sim
				c.Sleep(3 * time.Second) // the groups have leaders by then
				oneShot := func(wait time.Duration, locks ...*leasepb.LockRequest) requestOutcome {
					return c.sendCommand(c.randomNodeIndex(), &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: &leasepb.Acquire{
						OneShot: &leasepb.NewLease{TtlMs: time.Minute.Milliseconds()}, Locks: locks, WaitMs: wait.Milliseconds(),
					}}}, wait, 0, c.user.NewOwner())
				}
				release := func(o requestOutcome) {
					if o.kind == history.OutcomeGranted {
						c.sendCommand(c.randomNodeIndex(), &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{Lease: o.result.Lease, Multi: true}}}, 0, 0, "release")
					}
				}
				busy := &leasepb.LockRequest{Namespace: namespaces[2], Lock: fmt.Sprint("busy-", c.user.ID), Permits: 1}
				held := oneShot(0, busy)
				for i := 0; !s.clientsEnding; i++ {
					free := func(limit int64) *leasepb.LockRequest {
						return &leasepb.LockRequest{Namespace: namespaces[1], Lock: fmt.Sprintf("free-%d-%d", c.user.ID, i), Mode: leasepb.Mode_MODE_PERMIT, Permits: 1, Limit: limit}
					}
					first := &leasepb.LockRequest{Namespace: namespaces[0], Lock: fmt.Sprintf("free-%d-%d", c.user.ID, i), Permits: 1}
					if o := oneShot(0, first, free(3), busy); o.kind == history.OutcomeRefused {
						refused++
					}
					o := oneShot(0, free(2))
					if o.kind != history.OutcomeGranted {
						t.Errorf("seed %d: an acquire of a free semaphore was answered %s: %v", seed, o.kind, o.err)
						break
					}
					release(o)
				}
				release(held)
			},
		})
		if err != nil {
			report(t, r, err)
		}
	}
	if refused < atLeast(100) {
		t.Errorf("%d multi-locks were refused: the test exercised nothing", refused)
	}
}
