package sim

import (
	"testing"
	"time"

	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// Clients must not keep a lock that was granted just when they disconnected (R13). Their
// leases are of all groups and stay alive, so the grant would block the lock for good.
// checkAbandonedRequest expects that it is taken back within a second.
func TestDisconnectedClientsKeepNoLock(t *testing.T) {
	disconnected, served := 0, 0
	for seed := range seedCount(4) {
		r, err := Run(Config{
			Seed: seed, FaultDuration: 20 * time.Second, WithoutFaults: true, GroupCount: 3, ClientCount: 6,
			clientScript: func(c *simulatedClient) {
				s := c.sim
				c.Sleep(3 * time.Second) // the groups have leaders by then
				const ttl = 4 * time.Second
				l := users.Lease{Home: namespaces[c.user.ID%len(namespaces)], TTL: ttl}
				if !c.user.Create(&l) {
					t.Errorf("seed %d: no lease", seed)
					return
				}
				stop := c.user.KeepAlive(l)
				for !s.clientsEnding {
					served += c.crowd(l)
				}
				stop()
				c.user.Revoke(l)
			},
		})
		if err != nil {
			report(t, r, err)
		}
		disconnected += r.EventCounts["clients that disconnected"]
	}
	if disconnected < atLeast(100) || served < atLeast(50) {
		t.Errorf("%d clients left and %d were granted the lock: the test exercised nothing", disconnected, served)
	}
}

// crowd waits for the lock, and disconnects early or holds the lock for a moment. It
// returns 1 if it got the lock.
func (c *simulatedClient) crowd(l users.Lease) int {
	s := c.sim
	o := users.AcquireOptions{Owner: c.user.NewOwner(), Wait: 3 * time.Second}
	if s.randomChance(0.5) {
		o.LeavesAfter = s.randomDuration(time.Millisecond, 150*time.Millisecond)
	}
	crowded := users.ExclusiveLock(namespaces[0], "crowded")
	held := c.user.Acquire(&l, []history.Operation{crowded}, o)
	if held == nil {
		c.Sleep(1200 * time.Millisecond) // a new request would rely on an undelivered grant, and keep it
		// A grant is valid if its answer was sent before the client disconnected.
		c.user.Release(l, []history.Operation{crowded})
		return 0
	}
	c.Sleep(s.randomDuration(0, 30*time.Millisecond))
	c.user.Release(l, held)
	return 1
}
