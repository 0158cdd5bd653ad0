package sim

import (
	"testing"
	"time"

	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// A queue entry must survive every change of leader while its client waits (R13). Clients
// with leases of other groups wait for one lock, and all groups change their leaders
// every two seconds. checkEvent reports a lost entry.
func TestQueueEntriesOutliveLeaders(t *testing.T) {
	served, transfers := 0, 0
	for seed := range seedCount(4) {
		r, err := Run(Config{
			Seed: seed, FaultDuration: 20 * time.Second, WithoutFaults: true, GroupCount: 3, ClientCount: 6,
			startFaults: func(s *Sim) {
				var again func()
				again = func() {
					if s.healedAt > 0 {
						return
					}
					for _, n := range s.nodes {
						for _, id := range n.groupIDs() {
							if g := n.hostedGroups[id]; g != nil && g.status.IsLeading {
								n.transferLeader(id, s.randomNode().id)
								transfers++
							}
						}
					}
					s.scheduleAfter(2*time.Second, again)
				}
				s.scheduleAfter(5*time.Second, again)
			},
			clientScript: func(c *simulatedClient) {
				s := c.sim
				c.Sleep(3 * time.Second) // the groups have leaders by then
				const ttl, wait = 20 * time.Second, 25 * time.Second
				l := users.Lease{Home: namespaces[1+c.user.ID%2], TTL: ttl}
				if !c.user.Create(&l) {
					t.Errorf("seed %d: no lease", seed)
					return
				}
				stop := c.user.KeepAlive(l)
				for !s.clientsEnding {
					o := users.AcquireOptions{Owner: c.user.NewOwner(), Wait: wait}
					s.trackedAcquire(o.Owner).mustStayQueued = true
					held := c.user.Acquire(&l, []history.Operation{users.ExclusiveLock(namespaces[0], "queue")}, o)
					s.trackedAcquire(o.Owner).mustStayQueued = false
					if held != nil {
						served++
						c.Sleep(s.randomDuration(0, 400*time.Millisecond))
						c.user.Release(l, held)
					}
				}
				stop()
				c.user.Revoke(l)
			},
		})
		if err != nil {
			report(t, r, err)
		}
	}
	if served < atLeast(50) || transfers < atLeast(20) {
		t.Errorf("%d grants, %d leadership transfers: the test exercised nothing", served, transfers)
	}
}
