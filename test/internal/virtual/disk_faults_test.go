package virtual

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/metrics"
)

// All disks are slow, and the leader dies. The others must elect a new one, which grants locks.
func TestElectionOnSlowDisks(t *testing.T) {
	syncTimes := []time.Duration{500 * time.Millisecond, 200 * time.Millisecond, time.Second}
	for _, syncTime := range syncTimes[:size(1, len(syncTimes))] {
		t.Run(syncTime.String(), func(t *testing.T) {
			on(t, 5, func(t *testing.T, c *virtualCluster) {
				client := c.newClient("client")
				expect(t, client.acquireLock(t.Context(), c.nodes[0], nightly, "", requestBody{"ttl": "1m"}), 200)
				leader, _ := c.awaitLeader("alpha")
				for _, n := range c.nodes {
					n.disk.delaySyncs(syncTime)
				}
				leader.crashProcess(false)
				others := c.otherNodes(leader)
				took := c.awaitCondition(time.Minute, "a new leader", func() bool {
					return others[0].leadingTerm("alpha")+others[1].leadingTerm("alpha") > 0
				})
				t.Logf("a new leader after %v", took)
				attempt := 0
				c.awaitCondition(time.Minute, "a grant", func() bool {
					attempt++
					lock := lockName("alpha", fmt.Sprint("lock-", attempt))
					got := client.acquireLock(t.Context(), others[0], lock, "", requestBody{"ttl": "1m"})
					return got.StatusCode == 200
				})
			})
		})
	}
}

// A node whose disk hangs is unready, gives up even the groups that write nothing, and recovers
// with its disk.
func TestHungDiskIsNoticed(t *testing.T) {
	on(t, 3, func(t *testing.T, c *virtualCluster) {
		client := c.newClient("client")
		expect(t, client.acquireLock(t.Context(), c.nodes[0], nightly, "", requestBody{"ttl": "1m"}), 200)
		leads := func(n *virtualNode, isChosen func(group uint64) bool) bool {
			return slices.ContainsFunc(n.currentProcess().clusterNode.GroupSamples(), func(s metrics.GroupSample) bool {
				return s.IsLeading && isChosen(s.Group)
			})
		}
		isSystemGroup := func(group uint64) bool { return group == 0 }
		hung := c.nodes[slices.IndexFunc(c.nodes, func(n *virtualNode) bool { return leads(n, isSystemGroup) })]
		other := c.otherNodes(hung)[0]
		hung.disk.hangSyncs()
		client.acquireLock(t.Context(), other, lockName("alpha", "first"), "", requestBody{"ttl": "1m"})

		c.awaitCondition(time.Minute, "the node is unready and leads nothing", func() bool {
			return !hung.isReady() && !leads(hung, func(uint64) bool { return true })
		})
		for _, namespace := range namespaces {
			c.awaitLeader(namespace)
			expect(t, client.acquireLock(t.Context(), other, lockName(namespace, "second"), "", requestBody{}), 200)
		}
		awaitStalled := func(want ...string) {
			t.Helper()
			for _, n := range c.nodes {
				c.awaitCondition(time.Minute, fmt.Sprint(n.name, " reports stalled disks at ", want), func() bool {
					view, err := n.currentProcess().clusterNode.DescribeCluster(t.Context())
					var stalled []string
					for _, member := range view.Nodes {
						if member.DiskStalled {
							stalled = append(stalled, member.Name)
						}
					}
					return err == nil && slices.Equal(stalled, want) && view.ToleratedFailures() == 1-len(want)
				})
			}
		}
		awaitStalled(hung.name)
		c.repair()
		awaitStalled()
	})
}
