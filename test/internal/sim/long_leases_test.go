package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// In these scenarios, the reference model and the history's checker report a lock that opens too early. The scenarios
// themselves report one that stays closed for too long.

const longTTL = 25 * time.Hour

// skipTime lets all clocks advance while nothing runs, as in a pause of all machines. Simulating the heartbeats of a
// day would take minutes. Leaders measure the time, so it first waits until each group has one.
func (c *simulatedClient) skipTime(d time.Duration) {
	s := c.sim
	for !s.canLoseVoter() {
		c.Sleep(100 * time.Millisecond)
	}
	s.now += d
	for _, e := range s.eventQueue {
		e.dueAt = max(e.dueAt, s.now)
	}
	c.Sleep(2 * time.Second) // timers do not fire immediately after a pause (R-time)
}

// freeze is a set of long leases and their locks.
type freeze struct {
	leases []users.Lease
	locks  []history.Operation
}

// freezeEverywhere creates a long lease in each namespace, and gives each lease a lock in every namespace.
func (c *simulatedClient) freezeEverywhere() (f freeze) {
	for _, home := range namespaces {
		l := users.Lease{Home: home, TTL: longTTL}
		if !c.user.Create(&l) {
			c.sim.reportViolation("no long lease is created in %s", home)
		}
		for _, namespace := range namespaces {
			lock := users.ExclusiveLock(namespace, "freeze-of-"+home)
			if c.tryLock(&l, lock) == nil {
				c.sim.reportViolation("a long lease is refused the free lock %s/%s", namespace, lock.Lock)
			}
			f.locks = append(f.locks, lock)
		}
		f.leases = append(f.leases, l)
	}
	return f
}

func (c *simulatedClient) tryLock(l *users.Lease, lock history.Operation) []history.Operation {
	return c.user.Acquire(l, []history.Operation{lock}, users.AcquireOptions{Owner: c.user.NewOwner()})
}

// contend tries the locks after each step of time, until it has had them all or the time is over. It returns those
// that it was never granted.
func (c *simulatedClient) contend(locks []history.Operation, step, total time.Duration) []history.Operation {
	locks = slices.Clone(locks)
	for end := c.Now() + total; len(locks) > 0 && c.Now() < end; {
		c.skipTime(step)
		locks = slices.DeleteFunc(locks, func(lock history.Operation) bool {
			return c.tryLock(&users.Lease{Home: lock.Namespace, TTL: time.Second}, lock) != nil
		})
	}
	return locks
}

func (c *simulatedClient) expectOpenWithin(locks []history.Operation, step, limit time.Duration) {
	if closed := c.contend(locks, step, limit); len(closed) > 0 {
		c.sim.reportViolation("%s/%s is still closed after %s", closed[0].Namespace, closed[0].Lock, limit)
	}
}

// runFreezeStory runs a story with one client, which causes all faults itself.
func runFreezeStory(t *testing.T, nodes int, story func(*simulatedClient, freeze), mustExercise ...string) {
	total := make(history.Counts)
	for seed := range max(2, seedCount(20)) {
		isOver := false
		r, err := simulate(t, Config{
			Seed: seed, NodeCount: nodes, GroupCount: 3, ReplicationFactor: 3, ClientCount: 1,
			FaultDuration: 2 * longTTL, WithoutFaults: true,
			startFaults: func(*Sim) {}, endsFaultsEarly: func() bool { return isOver },
			clientScript: func(c *simulatedClient) {
				c.Sleep(5 * time.Second) // the groups have leaders by then
				story(c, c.freezeEverywhere())
				isOver = true
				c.lookUntilHealed()
			},
		})
		if err != nil {
			report(t, r, err)
			return
		}
		total.Add(r.EventCounts)
	}
	for _, counter := range mustExercise {
		if total[counter] == 0 {
			t.Errorf("no run had: %s", counter)
		}
	}
}

// A long lease lasts for its TTL from its last keepalive (S3), and not much longer, whoever measures it.
func TestR25LongLeasesEndInTime(t *testing.T) {
	const step, maxLateness = 50 * time.Minute, 3 * time.Hour
	runFreezeStory(t, 3, func(c *simulatedClient, f freeze) {
		s := c.sim
		c.contend(f.locks, step, 2*time.Hour)
		for _, l := range f.leases {
			if o := c.user.Renew(l); o != history.OutcomeDone {
				s.reportViolation("the keepalive of a long lease has the outcome %s", o)
			}
		}
		deadline := c.Now() + longTTL + maxLateness
		crashAll := func() { s.CrashNodes(func(*simulatedNode) bool { return true }) }
		crashLeader := func() { s.crashAndRestart(s.randomLeader()) }
		for _, disturb := range []func(){crashAll, s.changeGroupsOnce, crashLeader, s.changeGroupsOnce, crashAll} {
			c.contend(f.locks, step, 4*time.Hour)
			disturb()
			c.Sleep(8 * time.Second)
		}
		c.expectOpenWithin(f.locks, step, deadline-c.Now())
	}, "crashes", "moved: leases")
}

func TestR26ForcedEndOfLongLeasesTakesAnHour(t *testing.T) {
	runFreezeStory(t, 3, func(c *simulatedClient, f freeze) {
		c.contend(f.locks, time.Hour, 2*time.Hour)
		for _, l := range f.leases {
			c.user.Renew(l)
			c.user.EndByForce(l)
		}
		c.expectOpenWithin(f.locks, 11*time.Minute, 70*time.Minute)
	}, "renewals", "lock-delays after EVENT_FORCED")
}

// Each lease has its home or a lock in the lost group, so the reset ends them all.
func TestR26ResetWithLongLeasesTakesAnHour(t *testing.T) {
	runFreezeStory(t, 5, func(c *simulatedClient, f freeze) {
		isReset := false
		loss := &groupLoss{sim: c.sim, closedFor: history.LongLeaseValidity, afterReset: func() { isReset = true }}
		loss.begin(c.sim.randomNamespace())
		for !isReset {
			c.Sleep(time.Second)
		}
		c.Sleep(5 * time.Second) // the pause begins when all groups have ended the leases
		// One entry shortens the pause by a minute at most, however much time has been skipped.
		for range 55 {
			c.skipTime(time.Minute)
		}
		c.expectOpenWithin(f.locks, time.Minute, 10*time.Minute)
	}, "holders in lost groups", "leases ended by a reset")
}

// Half of the clients book locks with long leases, under the usual faults and beside the usual clients.
func TestLongLeasesUnderFaults(t *testing.T) {
	bookings := 0
	script := func(c *simulatedClient) {
		if c.user.ID%2 == 0 {
			c.runScript()
			return
		}
		for !c.sim.clientsEnding {
			c.bookLocks()
		}
		c.revokeLongLeases()
	}
	for seed := range max(2, seedCount(60)) {
		r, err := simulate(t, Config{Seed: seed, FaultDuration: 20 * time.Second, clientScript: script})
		if err != nil {
			report(t, r, err)
		}
		bookings += r.EventCounts["bookings"]
	}
	if bookings == 0 {
		t.Error("no long lease was granted a lock: the test exercised nothing")
	}
}

// bookLocks holds a lock in one or more namespaces for a moment, under a new long lease.
func (c *simulatedClient) bookLocks() {
	u := c.user
	var locks []history.Operation
	for _, i := range u.Perm(len(namespaces))[:1+u.IntN(2)] {
		locks = append(locks, users.ExclusiveLock(namespaces[i], fmt.Sprint("booked-", u.IntN(2))))
	}
	l, owner := users.Lease{Home: locks[0].Namespace, TTL: u.Between(longTTL, 90*24*time.Hour)}, u.NewOwner()
	held := u.Acquire(&l, locks, users.AcquireOptions{Owner: owner, IdempotencyKey: owner, Wait: time.Second})
	if held == nil {
		return
	}
	c.sim.eventCounts["bookings"]++
	u.Work(held)
	u.Renew(l)
	u.Release(l, held)
}

// revokeLongLeases ends the long leases whose grants or releases were lost. They would outlast the run.
func (c *simulatedClient) revokeLongLeases() {
	for _, id := range c.sim.sortedLeases() {
		if l := c.sim.reference.leaseLifetime(id); l.ttl > history.MaxOrdinaryTTL && l.endedAt == 0 {
			c.user.Revoke(users.Lease{ID: id.String()})
		}
	}
}
