//go:build slow

package e2e

import (
	"slices"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
)

// In these tests, a node's list of members is out of date: that in its flags, or that in its data.

// setClusterList gives a node a --cluster of some nodes, in place of its own or of --join.
func setClusterList(n *proc.Node, listed []*proc.Node) {
	var list []string
	for _, l := range listed {
		list = append(list, l.Name+"="+l.PeerAddr())
	}
	n.Args = append(slices.Clone(n.Args[:len(n.Args)-2]), "--cluster", strings.Join(list, ","))
}

// rejoinEmptied gives a node an empty disk, and returns the old one when the node is ready.
func rejoinEmptied(t *testing.T, n *proc.Node) (disk string) {
	t.Helper()
	disk = takeDisk(t, n)
	n.Start()
	n.AwaitReady(proc.Patience)
	return disk
}

func TestR34NewNodeThatStartsBeforeTheMembersJoinsThem(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	members := slices.Clone(c.Nodes)
	requireHeld := holdInEachGroup(t, "", members[0])
	killTogether(members)
	early := c.PrepareNewNode()
	setClusterList(early, c.Nodes)
	early.Start()
	awaitReadyzReason(t, early, "creates one only with all nodes")
	startTogether(members)
	early.AwaitReady(proc.Patience)
	requireHeld(early)
}

func TestR34MajorityCreatesAClusterOnlyIfItIsToldTo(t *testing.T) {
	t.Parallel()
	patient := proc.NewCluster(t, proc.Options{}).Nodes[:2]
	for _, n := range patient {
		n.Start()
	}
	startTogether(proc.NewCluster(t, proc.Options{NodeArgs: []string{"--await-all-nodes=false"}}).Nodes[:2])
	for _, n := range patient {
		awaitReadyzReason(t, n, "waiting for n3")
	}
}

// The two members that are left keep calling the three founders, whose list lacks them.
func TestR34EmptiedFoundersGiveWayToMembersOutsideTheirList(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeCount: 5})
	founders := c.Nodes[:3]
	for _, n := range founders {
		takeDisk(t, n)
		setClusterList(n, founders)
	}
	for _, n := range founders {
		n.Start()
	}
	for _, n := range founders {
		requireRefusal(t, n, "with another data directory, and this one is empty")
	}
}

// None of the members that the old disk knows is left.
func TestR46DisplacedDiskExitsAfterAllItsPeersHaveRejoined(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, rejoiningNodes)
	displaced := c.Nodes[2]
	disk := rejoinEmptied(t, displaced)
	rejoinEmptied(t, c.Nodes[1])
	rejoinEmptied(t, c.Nodes[0])
	swapDisk(t, displaced, disk)
	displaced.Start()
	requireRefusal(t, displaced, "was removed from the cluster")
}

func TestR46EmptiedNodeAndTheStatusNameTheGroupWithoutAMajority(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeCount: 5, NodeArgs: rejoiningNodes.NodeArgs})
	voters := observer{t: t, node: c.Nodes[0]}.cluster().Groups[1].Replicas
	down, emptied, survivor := c.Node(voters[0]), c.Node(voters[1]), c.Node(voters[2])
	down.Kill()
	takeDisk(t, emptied)
	emptied.Start()
	proc.Eventually(t, proc.Patience, "the emptied node names the group", func() bool {
		return len(emptied.OutputLines("has no working majority without the member")) > 0
	})
	if status := lockd(t, "cluster", "status", "--addr", survivor.URL); !strings.Contains(status, "has no majority") {
		t.Errorf("the status is %s", status)
	}
}
