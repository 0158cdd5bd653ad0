//go:build !race

package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/lease/leasepb"
)

// A fault between two steps must not leave a transaction unfinished: the node that has
// applied the step is killed, paused, cut off or loses its leadership, or leases are
// revoked. Afterwards no part of a transaction may be left (S5).
func TestEveryStepOfATransaction(t *testing.T) {
	seed := uint64(0)
	for _, step := range transactionSteps {
		for _, a := range stepFaults {
			t.Run(fmt.Sprintf("%s at %s", a.name, step), func(t *testing.T) {
				for try := 0; ; try++ {
					seed++
					r, err := simulate(t, Config{
						Seed: seed, FaultDuration: 10 * time.Second, WithoutFaults: true, GroupCount: 3,
						startFaults: func(s *Sim) {
							s.scheduleAfter(s.randomDuration(3*time.Second, 6*time.Second), func() {
								planned := a
								planned.stepName = step
								s.faults.planned = &planned
							})
						},
					})
					if err != nil {
						report(t, r, err)
						return
					}
					if r.EventCounts["step fault at "+step] > 0 && r.EventCounts["transactions: VERDICT_COMMIT"] > 0 {
						return
					}
					if try == 20 || try == 5 && step != "remote_leases_empty" { // many runs do not reach that one
						t.Fatal("no run reached the step: the test exercised nothing")
					}
				}
			})
		}
	}
}

// Clients that request pairs of locks in several groups must all get their turn: no
// request waits for longer than twenty times the mean.
func TestPairsAreServedFairly(t *testing.T) {
	const clients, locks = 64, 8
	var waits []time.Duration
	r, err := Run(Config{
		Seed: 1, FaultDuration: 25 * time.Second, WithoutFaults: true, NodeCount: 3, GroupCount: 3, ClientCount: clients,
		clientScript: func(c *simulatedClient) {
			s := c.sim
			c.Sleep(3 * time.Second) // the groups have leaders by then
			for !s.clientsEnding {
				x, y := s.rng.IntN(locks), s.rng.IntN(locks-1)
				if y >= x {
					y++
				}
				a := &leasepb.Acquire{OneShot: &leasepb.NewLease{TtlMs: 30_000}, WaitMs: 60_000}
				for _, i := range []int{x, y} {
					a.Locks = append(a.Locks, &leasepb.LockRequest{Namespace: namespaces[i%len(namespaces)], Lock: fmt.Sprint("fair-", i), Permits: 1})
				}
				began := s.now
				o := c.sendCommand(c.randomNodeIndex(), &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: a}}, time.Minute, 0, c.user.NewOwner())
				if o.result == nil || len(o.result.Grants) != 2 {
					t.Errorf("%s after its request, client %d got the answer %s: %v", s.now-began, c.user.ID, o.kind, o.err)
					return
				}
				waits = append(waits, s.now-began)
				c.Sleep(5 * time.Millisecond)
				id := o.result.Lease
				c.sendCommand(c.randomNodeIndex(), &leasepb.Command{Op: &leasepb.Command_Release{Release: &leasepb.Release{Lease: id, Multi: true}}}, 0, 0, "release")
			}
		},
	})
	if err != nil {
		report(t, r, err)
		return
	}
	var sum time.Duration
	for _, w := range waits {
		sum += w
	}
	mean, longest := sum/time.Duration(max(1, len(waits))), slices.Max(waits)
	t.Logf("%d pairs, mean wait %s, longest %s (%.1f times the mean)", len(waits), mean, longest, float64(longest)/float64(mean))
	if len(waits) < 1000 || longest > 20*mean {
		t.Errorf("%d pairs; the longest wait is %.1f times the mean, at most 20 were wanted", len(waits), float64(longest)/float64(mean))
	}
}

// In a cluster without faults the effects of a decision must arrive in all groups within
// a second: the grants of a transaction, and the end of a lease with locks in other
// groups.
func TestDecisionsArriveSoon(t *testing.T) {
	for seed := range uint64(10) {
		r, err := simulate(t, Config{Seed: 100 + seed, FaultDuration: 30 * time.Second, WithoutFaults: true, GroupCount: 3})
		if err != nil {
			report(t, r, err)
			continue
		}
		if r.EventCounts["grants that reached other groups"] == 0 || r.EventCounts["lease ends that reached other groups"] == 0 {
			t.Errorf("seed %d: %d decisions and %d lease ends concerned another group: the test exercised nothing", seed, r.EventCounts["grants that reached other groups"], r.EventCounts["lease ends that reached other groups"])
		}
	}
}
