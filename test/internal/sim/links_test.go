package sim

import (
	"slices"
	"testing"
	"time"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
)

// While one link stays broken, every group has a connected majority. So every node must renew leases and grant
// multi-locks, expired leases must release their locks in all groups, and the leaders must come to rest.
func TestR39ProgressWhileALinkStaysBroken(t *testing.T) {
	const (
		brokenAt  = 8 * time.Second
		settledAt = brokenAt + 5*time.Second // less than a holder with a TTL of 10 s can wait
		healedAt  = settledAt + 14*time.Second
	)
	for i, fault := range linkFaults {
		t.Run(fault.name, func(t *testing.T) {
			for seed := range seedCount(8) {
				r, err := Run(Config{
					Seed: 10*seed + uint64(i), FaultDuration: healedAt, WithoutFaults: true,
					NodeCount: 3 + 2*int(seed%2), GroupCount: 3, ClientCount: 3,
					startFaults: func(s *Sim) {
						s.scheduleFault(brokenAt, func() {
							from := s.randomLeader()
							to := (slices.Index(s.nodes, from) + 1 + s.rng.IntN(len(s.nodes)-1)) % len(s.nodes)
							fault.begin(&s.network, from, s.nodes[to])
						})
						s.scheduleFault(settledAt, func() { s.expectLeadersToRest(healedAt - settledAt) })
					},
					clientScript: func(c *simulatedClient) {
						if c.user.ID == 0 {
							c.Sleep(brokenAt - time.Second - c.Now())
							c.abandonMultiLock(0)
							c.Sleep(settledAt - c.Now())
							for at := 0; c.Now() < healedAt; at++ {
								c.abandonMultiLock(at % len(c.sim.nodes))
							}
						}
						c.runScript()
					},
				})
				if err != nil {
					report(t, r, err)
				}
			}
		})
	}
}

// expectLeadersToRest reports a violation if, for a time, a node is given a leadership that it must pass on.
func (s *Sim) expectLeadersToRest(d time.Duration) {
	const event = "transfers to better linked nodes"
	before := s.eventCounts[event]
	s.scheduleAfter(d, func() {
		if more := s.eventCounts[event] - before; more > 0 {
			s.reportViolation("R39: leaders flap: %d more %s", more, event)
		}
	})
}

// abandonMultiLock acquires a lock in each namespace through a node, and renews the lease once. The next call has to
// wait for its expiry.
func (c *simulatedClient) abandonMultiLock(at int) {
	const wait = 5 * time.Second
	owner := c.user.NewOwner()
	acquire := &leasepb.Acquire{OneShot: &leasepb.NewLease{Owner: owner, TtlMs: 2000}, WaitMs: wait.Milliseconds()}
	for _, namespace := range namespaces {
		acquire.Locks = append(acquire.Locks, &leasepb.LockRequest{Namespace: namespace, Lock: "abandoned", Permits: 1})
	}
	o := c.sendCommand(at, &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: acquire}}, wait, 0, owner)
	if o.kind == history.OutcomeGranted {
		o = c.renewLease(at, lease.IDFromBytes(o.result.Lease))
	}
	if o.err != nil {
		c.sim.reportViolation("R39: no progress at %s: %s: %v", c.sim.nodes[at].name, o.kind, o.err)
	}
}
