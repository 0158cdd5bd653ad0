package sharding

import (
	"testing"
	"time"

	"lockd/sharding/routing"
)

func TestTransfersDoNotLowerTheTolerance(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startConfigured(t, 3, func(*Config) {})
		tolerance := func() int {
			view, err := nodes[0].DescribeCluster(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return *view.Tolerance
		}
		eventually(t, "the cluster tolerates a failure", func() bool { return tolerance() == 1 })
		system := nodes[0].raftNode.Group(routing.SystemGroup)
		firstTerm := system.Status().Term
		eventually(t, "five transfers", func() bool {
			for i, n := range nodes {
				if g := n.raftNode.Group(routing.SystemGroup); g.Status().IsLeading {
					_ = g.TransferLeader(nodes[(i+1)%3].core.Self) // the next round tries again
				}
			}
			if got := tolerance(); got != 1 {
				t.Fatalf("in term %d, the cluster tolerates %d failures", system.Status().Term, got)
			}
			return system.Status().Term >= firstTerm+5
		})
	})
}

func TestVotersAndClocksOfAHealthyCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startConfigured(t, 3, func(*Config) {})
		eventually(t, "each group has its three voters", func() bool {
			groups := 0
			for _, n := range nodes {
				for _, s := range n.VoterSamples() {
					if s.Voters == 3 && s.Possible == 3 {
						groups++
					}
				}
			}
			return groups == nodes[0].GroupCount()
		})
		eventually(t, "the clocks agree", func() bool {
			offset, ok := nodes[0].ClockOffset()
			return ok && offset.Abs() < time.Second
		})
		stopNode(t, nodes[1])
		stopNode(t, nodes[2])
		eventually(t, "the majority's time is unknown", func() bool {
			_, ok := nodes[0].ClockOffset()
			return !ok
		})
	})
}
