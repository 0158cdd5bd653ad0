package sim

import (
	"slices"
	"testing"
	"time"

	"lockd/test/internal/history"
	"lockd/test/internal/users"
)

// roundsClient remembers the last acquire of its user, whose outcome package users does not return.
type roundsClient struct {
	*simulatedClient
	lastAcquire *users.Request
}

// Send implements users.Cluster.
func (c *roundsClient) Send(r *users.Request) {
	c.simulatedClient.Send(r)
	if r.Operations[0].Kind == history.KindAcquire {
		c.lastAcquire = r
	}
}

// drawLocks returns a lock in any mode, two of them, or two alternatives.
func (c *roundsClient) drawLocks(isOneShot bool) []history.Operation {
	u := c.user
	first, second := u.DrawLock(namespaces[0]), u.DrawLock(namespaces[0])
	if first.Lock == second.Lock || u.Chance(0.6) {
		return []history.Operation{first}
	}
	isExclusive := first.Requested.Mode == history.ModeExclusive && second.Requested.Mode == history.ModeExclusive
	if isOneShot && isExclusive && second.Lock != users.TryLock {
		first.IsAlternative, second.IsAlternative = true, true
	}
	return []history.Operation{first, second}
}

// waitInRounds acquires locks with one key and one short request at a time. It sometimes returns too late.
func (c *roundsClient) waitInRounds() {
	u := c.user
	l := users.Lease{Home: namespaces[0], TTL: users.MaxTTL}
	if u.Chance(0.4) {
		if l.Home = c.sim.randomNamespace(); !u.Create(&l) {
			return
		}
		defer u.Revoke(l)
		defer u.KeepAlive(l)()
	}
	locks, owner := c.drawLocks(l.ID == ""), u.NewOwner()
	options := users.AcquireOptions{Owner: owner, IdempotencyKey: owner}
	options.Wait = u.Between(20*time.Millisecond, 200*time.Millisecond)
	for range 20 {
		if held := u.Acquire(&l, locks, options); held != nil {
			c.Sleep(u.Between(0, 500*time.Millisecond))
			isPassedOver := func(op history.Operation) bool { return op.Outcome != history.OutcomeGranted }
			u.Release(l, slices.DeleteFunc(held, isPassedOver))
			return
		}
		last := c.lastAcquire
		isRefused := last.Outcome == history.OutcomeRefused || last.Outcome == history.OutcomeBlocked
		if !isRefused || last.IsRepeated || c.sim.clientsEnding {
			return
		}
		longestPause := 100 * time.Millisecond
		if u.Chance(0.05) {
			longestPause = lateReturn + 2*time.Second
		}
		c.Sleep(u.Between(0, longestPause))
	}
}

func runRounds(c *simulatedClient) {
	rounds := &roundsClient{simulatedClient: c}
	c.user.Cluster = rounds
	for !c.sim.clientsEnding {
		rounds.waitInRounds()
		if c.user.Chance(0.3) {
			c.user.Step()
		}
	}
}

func TestR43RoundsKeepTheirPlaces(t *testing.T) {
	runUntilExercised(t, Config{
		Seed: 4300, FaultDuration: 20 * time.Second, WithoutFaults: true, GroupCount: 3, ClientCount: 12,
		clientScript: runRounds,
	}, "returns ahead of other waiters", "returns that were granted immediately", "returns to the back")
}

// Leaders change, namespaces move and responses are lost.
func TestR43RoundsUnderFaults(t *testing.T) {
	runUntilExercised(t, Config{
		Seed: 4350, FaultDuration: 20 * time.Second, GroupCount: 3, ClientCount: 10, changesGroups: true,
		clientScript: runRounds,
	}, "returns ahead of other waiters", "returns to the back", "moved: queue entries")
}
