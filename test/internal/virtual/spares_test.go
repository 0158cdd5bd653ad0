package virtual

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/api"
)

// The slow node responds to pings and heartbeats, and its disk never counts as stalled.
func TestVoterThatIsBehindIsNoSpare(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		leader, _ := c.awaitLeader("alpha")
		slow, client, grants := c.otherNodes(leader)[0], c.newClient("client"), 0
		describe := func(n *virtualNode) api.Cluster {
			grants++
			client.acquireLock(t.Context(), leader, lockName("alpha", fmt.Sprint("lock-", grants)), "", requestBody{})
			view, err := n.currentProcess().clusterNode.DescribeCluster(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return view
		}
		awaitTolerance := func(want int) {
			t.Helper()
			for _, n := range c.nodes {
				c.awaitCondition(time.Minute, fmt.Sprint(n.name, " reports a tolerance of ", want), func() bool {
					time.Sleep(200 * time.Millisecond)
					view := describe(n)
					gauge, ok := n.currentProcess().clusterNode.ToleratedFailures()
					isNamed := slices.ContainsFunc(view.Groups, func(g api.Group) bool {
						return slices.Equal(g.Behind, []string{slow.name})
					})
					return *view.Tolerance == want && ok && gauge == want && isNamed == (want == 0)
				})
			}
		}
		awaitTolerance(1)
		slow.disk.delaySyncs(8 * time.Second)
		awaitTolerance(0)
		slow.disk.delaySyncs(0)
		awaitTolerance(1)
	})
}
