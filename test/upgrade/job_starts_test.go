//go:build upgrade

package upgrade

import (
	"testing"

	"lockd/internal/testing/proc"
	"lockd/lease"
)

// R49, R50: a replica of v0.11.0 knows neither due times nor repeats, so no node may act on them while it is a member.
func TestDueTimesAndRepeatsAwaitTheLastUpgrade(t *testing.T) {
	t.Parallel()
	c, current := newCluster(t, 3, "--groups", "1"), proc.BuildBinary(t)
	old := c.Nodes[2]
	c.start(v0110.binary(t), c.Nodes...)
	c.awaitFormat(v0110.format)
	c.restart(current, c.Nodes[0])
	c.restart(current, c.Nodes[1])

	acquire := func(n *proc.Node, lock string, body object) proc.Response {
		return c.sendTo(n, post(lockPath("jobs", lock)+"/acquire", body))
	}
	release := func(lock string, grant proc.Response, status int, hold string) {
		t.Helper()
		secret := grant.RequireStatus(t, 200).StringField("lease")
		c.must(post(lockPath("jobs", lock)+"/release", object{"lease": secret, "exit_status": status, "lock_delay": hold}))
	}
	due, again := object{"metadata": object{"lockd_due": "2027-01-05 03:00"}}, object{"again": true}
	release("failed", acquire(old, "failed", object{}), 3, "2h")
	for _, n := range c.Nodes {
		release("daily", acquire(n, "daily", due), 0, "0s")
		if field := acquire(n, "failed", again).RequireStatus(t, 400).StringField("field"); field != "again" {
			t.Errorf("%s refuses the field %q", n.Name, field)
		}
	}

	c.restart(current, old)
	c.awaitFormat(lease.Format)
	// The repeat also raises the format of the group, which may lag behind that of the cluster.
	release("failed", acquire(old, "failed", again), 0, "2h")
	release("daily", acquire(old, "daily", due), 0, "0s") // the history has no due times from before the upgrade
	for _, n := range c.Nodes {
		acquire(n, "daily", due).RequireStatus(t, 409)
		acquire(n, "failed", again).RequireStatus(t, 409)
	}
}
