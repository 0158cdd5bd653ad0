package sim

import (
	"slices"
	"time"

	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// The usual locks are mostly taken, and their users work for a while. An early round (R44) commits only if its locks
// are free, and only a prompt release replaces its Finish (R45). So this file has users with locks of their own.

var briefLocks = []string{"brief-1", "brief-2", "brief-3", "brief-4"}

// duplicatedSuffix ends the owner of an acquire that is sent twice. users.IdentifyingOwner recognizes it.
const duplicatedSuffix = "-twice"

// firstExtraUserID is above the ids that the usual clients and their threads have in the history.
const firstExtraUserID = 100_000

// startBriefMultilocks lets further users begin a multi-lock each, within a time.
func (s *Sim) startBriefMultilocks(count int, within time.Duration) {
	if s.cfg.clientScript != nil || s.healedAt > 0 {
		return
	}
	for range count {
		s.startExtraUser(s.randomDuration(0, within), (*simulatedClient).useBriefMultilock)
	}
}

// useBriefMultilock acquires locks in several namespaces with a new lease, and mostly releases them immediately.
func (c *simulatedClient) useBriefMultilock() {
	u := c.user
	var locks []history.Operation
	for _, i := range u.Perm(len(namespaces))[:2+u.IntN(len(namespaces)-1)] {
		locks = append(locks, users.ExclusiveLock(namespaces[i], briefLocks[u.IntN(len(briefLocks))]))
	}
	options := c.drawBriefOptions()
	if u.Chance(0.3) { // a read of a reserved lock queries the home, which may have no record yet
		read := locks[1]
		c.sim.startExtraUser(u.Between(time.Millisecond, 10*time.Millisecond), func(reader *simulatedClient) {
			reader.user.Read(read.Namespace, read.Lock)
		})
	}
	l := users.Lease{Home: locks[0].Namespace, TTL: u.Between(time.Second, users.MaxTTL)}
	if options.HasTwin {
		c.sendDuplicate(l, locks, options)
	}
	held := u.Acquire(&l, locks, options)
	if held == nil {
		return
	}
	switch x := u.Float64(); {
	case x < 0.1:
		u.Revoke(l)
		return
	case x < 0.3: // the Finish is needed for some namespaces only
		i := u.IntN(len(held))
		u.Release(l, held[i:i+1])
		held = slices.Delete(held, i, i+1)
		u.Work(held)
	case x < 0.5: // the release races with the Finish
		u.Sleep(u.Between(30*time.Millisecond, 90*time.Millisecond))
	}
	u.Release(l, held)
}

func (c *simulatedClient) drawBriefOptions() users.AcquireOptions {
	u := c.user
	o := users.AcquireOptions{Owner: u.NewOwner()}
	if u.Chance(0.5) {
		o.Wait = u.Between(100*time.Millisecond, time.Second)
	}
	if u.Chance(0.6) {
		o.IdempotencyKey = o.Owner
	}
	switch x := u.Float64(); {
	case x < 0.1:
		o.LeavesAfter = u.Between(time.Millisecond, 15*time.Millisecond)
	case x < 0.35 && o.IdempotencyKey != "":
		o.WithdrawsAfter = u.Between(time.Millisecond, 15*time.Millisecond)
	case x < 0.6 && o.IdempotencyKey != "":
		o.Owner, o.HasTwin = o.Owner+duplicatedSuffix, true
	}
	return o
}

// sendDuplicate sends a keyed acquire once more at about the same time, as a proxy may. Nobody uses the response.
func (c *simulatedClient) sendDuplicate(l users.Lease, locks []history.Operation, o users.AcquireOptions) {
	c.sim.startExtraUser(c.sim.randomDuration(0, 10*time.Millisecond), func(proxy *simulatedClient) {
		proxy.user.ID = c.user.ID // keys are unique for one client
		proxy.user.Acquire(&l, locks, o)
	})
}

// startExtraUser runs the script of one more user after a while.
func (s *Sim) startExtraUser(after time.Duration, script func(*simulatedClient)) {
	c := &simulatedClient{sim: s}
	c.user = &users.User{Cluster: c, Rand: s.rng, World: s.world, ID: firstExtraUserID + s.extraUserCount}
	s.extraUserCount++
	c.startScript(script, after)
}
