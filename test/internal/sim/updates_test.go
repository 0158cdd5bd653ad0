package sim

import (
	"strconv"
	"testing"
	"time"

	"lockd/api"
	"lockd/lease/leasepb"
	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// Holders publish growing numbers, under leases of all groups, while nodes fail and messages are lost
// (R28). A read never shows a smaller number than one that was acknowledged for the same grant.
func TestR28PublishedValuesAreRead(t *testing.T) {
	checked := 0
	for seed := range seedCount(4) {
		r, err := Run(Config{
			Seed: seed, FaultDuration: 15 * time.Second, GroupCount: 3, ClientCount: 6,
			clientScript: func(c *simulatedClient) {
				for !c.sim.clientsEnding {
					l := users.Lease{Home: namespaces[c.sim.rng.IntN(len(namespaces))], TTL: 4 * time.Second}
					if c.user.Create(&l) {
						stop := c.user.KeepAlive(l)
						checked += c.publishValues(l)
						stop()
						c.user.Revoke(l)
					}
					c.Sleep(100 * time.Millisecond)
				}
			},
		})
		if err != nil {
			report(t, r, err)
		}
	}
	if checked < atLeast(200) {
		t.Errorf("only %d values were read: the test exercised nothing", checked)
	}
}

// publishValues gives a shared lock new values, alone or in a multi-lock, and reads each of them back. It
// stops at the first request that fails, and returns how many values it has read.
func (c *simulatedClient) publishValues(l users.Lease) (checked int) {
	s, id := c.sim, leaseIDOf(l.ID)
	var locks []*leasepb.LockRequest
	for _, i := range s.rng.Perm(len(namespaces))[:2] {
		locks = append(locks, &leasepb.LockRequest{Namespace: namespaces[i], Lock: pacedLockName, Mode: leasepb.Mode_MODE_SHARED, Permits: 1})
	}
	for number := range 8 {
		owner, value := c.user.NewOwner(), strconv.Itoa(number)
		a := &leasepb.Acquire{
			Lease: id[:], Locks: locks[:1+s.rng.IntN(2)], Owner: owner, Metadata: []*leasepb.MetadataPair{{Key: "number", Value: value}},
		}
		s.trackedAcquire(owner).mayBeTransaction = true
		granted := c.sendCommand(c.randomNodeIndex(), &leasepb.Command{Op: &leasepb.Command_Acquire{Acquire: a}}, 0, 0, owner)
		if granted.kind != history.OutcomeGranted {
			return checked
		}
		for _, g := range granted.result.Grants {
			if g.Owner != owner {
				s.reportViolation("R28: the response to %s names the owner %s", owner, g.Owner)
			}
			read := c.readLock(c.randomNodeIndex(), api.LockRead{Namespace: g.Namespace, Lock: g.Lock, HoldersAfter: g.Token - 1})
			if read.kind != history.OutcomeDone || len(read.locks[0].Holders) == 0 || read.locks[0].Holders[0].Token != g.Token {
				continue // the read has failed, or the lease has expired
			}
			if h := read.locks[0].Holders[0]; h.Owner != owner || h.Metadata[0].Value != value {
				s.reportViolation("R28: %s has published %s, and a read shows %v", owner, value, h)
			}
			checked++
		}
	}
	return checked
}
