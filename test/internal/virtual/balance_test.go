package virtual

import (
	"context"
	"fmt"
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

// awaitGathering waits until one running node leads all groups, and returns it.
func (c *virtualCluster) awaitGathering(limit time.Duration) (leader *virtualNode) {
	c.t.Helper()
	c.awaitCondition(limit, "the leaders gather", func() bool {
		for _, leader = range c.nodes {
			if leader.currentProcess() != nil && len(leader.ledGroups()) == len(leader.service().GroupSamples()) {
				return true
			}
		}
		return false
	})
	return leader
}

// chooseLeader transfers a group as an operator does.
func (c *virtualCluster) chooseLeader(group uint64, n *virtualNode) {
	c.t.Helper()
	c.awaitCondition(time.Minute, fmt.Sprint(n.name, " leads group ", group), func() bool {
		return n.service().TransferLeadership(c.t.Context(), group, n.name) == nil
	})
}

// holdInAllGroups takes locks with a TTL of 10 s, and returns a function that checks that none was lost.
func (c *virtualCluster) holdInAllGroups(pick func() *virtualNode) (check func()) {
	user := c.newBalancedClient(pick)
	var locks []*client.Lock
	for i := range 20 {
		lock, err := user.TryLock(c.t.Context(), client.Exclusive(fmt.Sprintf("team-%d/a", i)))
		if err != nil {
			c.t.Fatal(err)
		}
		locks = append(locks, lock)
	}
	return func() {
		c.t.Helper()
		defer user.Close()
		for _, lock := range locks {
			if err := context.Cause(lock.Context()); err != nil {
				c.t.Error(err)
			}
		}
	}
}

// The leaders gather after a start, and again after the failure of their node. That costs no holder its lock.
func TestLeadersGatherAgainAfterAFailure(t *testing.T) {
	for name, isSilent := range map[string]bool{"kill": false, "power loss": true} {
		t.Run(name, func(t *testing.T) {
			on(t, 5, func(t *testing.T, c *virtualCluster) {
				first := c.awaitGathering(20 * time.Second)
				check := c.holdInAllGroups(func() *virtualNode { return c.otherNodes(first)[0] })
				defer check()
				first.crashProcess(isSilent)
				second := c.awaitGathering(30 * time.Second)
				first.startProcess()
				time.Sleep(25 * time.Second)
				if c.awaitGathering(0) != second {
					t.Error("the leaders have moved once more")
				}
			})
		})
	}
}

func TestStoppingNodeHandsAllGroupsToOneSuccessor(t *testing.T) {
	on(t, 5, func(t *testing.T, c *virtualCluster) {
		first := c.awaitGathering(20 * time.Second)
		time.Sleep(time.Second) // a new leader does not know yet which followers can take over
		if err := first.service().HandOverLeadership(t.Context()); err != nil {
			t.Fatal(err)
		}
		if c.awaitGathering(electionTimeout) == first {
			t.Error("the node still leads")
		}
	})
}

// The leaders spread under load, and stay so while each node restarts, although one node could now take the load.
func TestLeadersSpreadUnderLoad(t *testing.T) {
	const groups = 5 // and the system group
	inBubble(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 3, func(c *sharding.Config) { c.Cluster.GroupCount = groups })
		isBalanced := func() bool {
			return !slices.ContainsFunc(c.nodes, func(n *virtualNode) bool { return len(n.ledGroups()) != 2 })
		}
		busy := c.awaitGathering(20 * time.Second)
		check := c.holdInAllGroups(func() *virtualNode { return busy })
		busy.currentProcess().meter.useCores(1)
		c.awaitCondition(10*time.Second, "the leaders spread", isBalanced)
		check()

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
		if lines := c.clusterLogs.messageCount("spreading the Raft leaders over the nodes"); lines != 1 {
			t.Errorf("%d lines in the logs say that the leaders spread", lines)
		}

		chosen := c.nodes[0]
		for g := range uint64(groups + 1) {
			c.chooseLeader(g, chosen)
		}
		time.Sleep(25 * time.Second)
		if led := chosen.ledGroups(); len(led) != groups+1 {
			t.Errorf("the chosen node leads only %v", led)
		}
	})
}

// The leaders are on two nodes, and the time to gather them comes while no disk completes a write.
func TestR21NoTransferWhileAllDisksHang(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newConfiguredCluster(t, 1, 3, func(c *sharding.Config) { c.Cluster.GroupCount = 5 })
		restarted := c.awaitGathering(20 * time.Second)
		restarted.crashProcess(false) // the other two each take some groups
		time.Sleep(2 * time.Second)
		restarted.startProcess()
		c.awaitReady(10 * time.Second)
		check := c.holdInAllGroups(func() *virtualNode { return restarted })
		time.Sleep(6 * time.Second) // so that the transfers are due before the nodes count as down for their disks
		if slices.ContainsFunc(c.otherNodes(restarted), func(n *virtualNode) bool { return n.ledGroups() == nil }) {
			t.Fatal("the leaders have already gathered: the test exercises nothing")
		}

		for _, n := range c.nodes {
			n.disk.hangSyncs()
		}
		time.Sleep(20 * time.Second) // twice the TTL
		for _, n := range c.nodes {
			n.disk.resumeSyncs()
		}
		check()
		c.awaitGathering(20 * time.Second)
	})
}
