package virtual

import (
	"slices"
	"testing"
	"time"

	"lockd/sharding"
)

// tolerance returns how many failures a node's status promises, and the nodes that it shows with a broken link.
func (n *virtualNode) tolerance(t *testing.T) (failures int, broken []string) {
	t.Helper()
	status, err := n.service().DescribeCluster(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, node := range status.Nodes {
		if node.LinkBroken {
			broken = append(broken, node.Name)
		}
	}
	return *status.Tolerance, broken
}

// Without n1, the other two have no majority.
func TestR39BrokenLinkTakesTheToleranceAway(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newVirtualCluster(t, 1)
		first := c.nodes[0]
		c.breakLink(c.nodes[1], c.nodes[2])
		time.Sleep(10 * time.Second) // until n1 leads all groups, and nobody is behind
		for i, want := range [][]string{{"n2", "n3"}, {"n2"}, {"n3"}} {
			if failures, broken := c.nodes[i].tolerance(t); failures != 0 || !slices.Equal(broken, want) {
				t.Errorf("n%d tolerates %d failures, and %v lack links; want 0 and %v", i+1, failures, broken, want)
			}
		}
		if failures, ok := first.service().ToleratedFailures(); failures != 0 || !ok {
			t.Errorf("the metric is %d, and known: %v", failures, ok)
		}

		// An upgrade reads the status as soon as the node has restarted.
		first.crashProcess(false)
		first.startProcess()
		for began := time.Now(); time.Since(began) < 10*time.Second; time.Sleep(10 * time.Millisecond) {
			if failures, _ := first.tolerance(t); failures > 0 {
				t.Fatalf("%v after its restart, n1 tolerates %d failures", time.Since(began), failures)
			}
		}

		c.network.HealRoutes()
		c.awaitCondition(5*time.Second, "the tolerance returns", func() bool {
			failures, broken := first.tolerance(t)
			return failures == 1 && len(broken) == 0
		})
	})
}

func TestR39RestartsOfFiveNodesShowNoBrokenLink(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newFiveNodes(t, func(c *sharding.Config) { c.Cluster.ReplicationFactor = 5 })
		awaitTolerance := func(n *virtualNode, want int) {
			t.Helper()
			c.awaitCondition(5*time.Second, "the tolerance at "+n.name, func() bool {
				failures, broken := n.tolerance(t)
				if len(broken) > 0 {
					t.Errorf("%s says that %v lack links", n.name, broken)
				}
				return failures == want
			})
		}
		for _, n := range c.nodes {
			other := c.otherNodes(n)[0]
			awaitTolerance(other, 2)
			n.crashProcess(false)
			awaitTolerance(other, 1)
			n.startProcess()
			c.awaitCondition(5*time.Second, n.name+" is ready", n.isReady)
			awaitTolerance(n, 2)
		}
	})
}
