package virtual

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"lockd/client"
	"lockd/sharding"
)

// ledGroups returns the groups that a node leads.
func (n *virtualNode) ledGroups() (groups []uint64) {
	for _, s := range n.currentProcess().clusterNode.GroupSamples() {
		if s.IsLeading {
			groups = append(groups, s.Group)
		}
	}
	return groups
}

// Leaders are spread evenly soon after a start and after a rolling restart, but not at the cost of those that an
// operator has chosen.
func TestLeadersAreBalanced(t *testing.T) {
	const groups = 5 // and the system group
	inBubble(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 3, func(c *sharding.Config) { c.Cluster.GroupCount = groups })
		isBalanced := func() bool {
			return !slices.ContainsFunc(c.nodes, func(n *virtualNode) bool { return len(n.ledGroups()) != 2 })
		}
		c.awaitCondition(20*time.Second, "balance after the start", isBalanced)
		for _, n := range c.nodes {
			n.crashProcess(false)
			time.Sleep(2 * time.Second)
			n.startProcess()
			c.awaitReady(10 * time.Second)
		}
		if isBalanced() {
			t.Fatal("the restarts have left the leaders balanced: the test exercised nothing")
		}
		c.awaitCondition(20*time.Second, "balance after the restarts", isBalanced)

		operator, chosen := c.newClient("operator"), c.nodes[0]
		for g := range groups + 1 {
			path, body := fmt.Sprintf("/v1/cluster/groups/%d/leader", g), requestBody{"node": chosen.name}
			expect(t, operator.sendRequest(t.Context(), http.MethodPost, c.nodes[1], path, "", body), http.StatusOK)
		}
		time.Sleep(25 * time.Second)
		if led := chosen.ledGroups(); len(led) != groups+1 {
			t.Errorf("the chosen node leads only %v", led)
		}
	})
}

// The leaders are uneven, and the time to balance them comes while no disk completes a write.
func TestR21NoTransferWhileAllDisksHang(t *testing.T) {
	const groups = 5
	inBubble(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 3, func(c *sharding.Config) { c.Cluster.GroupCount = groups })
		restarted := c.nodes[0]
		restarted.crashProcess(false)
		time.Sleep(2 * time.Second)
		restarted.startProcess()
		c.awaitReady(10 * time.Second)
		user := c.newBalancedClient(func() *virtualNode { return restarted })
		defer user.Close()
		var locks []*client.Lock
		for i := range 4 * groups {
			lock, err := user.TryLock(t.Context(), client.Exclusive(fmt.Sprintf("team-%d/a", i)))
			if err != nil {
				t.Fatal(err)
			}
			locks = append(locks, lock)
		}
		time.Sleep(6 * time.Second) // so that the transfers are due before the nodes count as down for their disks
		if led := restarted.ledGroups(); len(led) > 0 {
			t.Fatalf("the restarted node already leads %v: the test exercises nothing", led)
		}

		for _, n := range c.nodes {
			n.disk.hangSyncs()
		}
		time.Sleep(2 * user.TTL)
		for _, n := range c.nodes {
			n.disk.resumeSyncs()
		}
		for _, lock := range locks {
			if err := context.Cause(lock.Context()); err != nil {
				t.Error(err)
			}
		}
		c.awaitCondition(20*time.Second, "balance afterwards", func() bool { return len(restarted.ledGroups()) == 2 })
	})
}
