//go:build slow

package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/lease/leasepb"
)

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
