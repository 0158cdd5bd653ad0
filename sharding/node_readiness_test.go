package sharding

import (
	"slices"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/consensus/storage/memstore"
	"lockd/sharding/routing"
)

// A replica that its group has removed runs until the system group removes it too. After a restart it
// never learns of a leader. Other nodes serve the group, so its node is ready and reports no lost majority.
func TestRemovedReplicaDoesNotDelayReadiness(t *testing.T) {
	inBubble(t, testRemovedReplicaDoesNotDelayReadiness)
}

func testRemovedReplicaDoesNotDelayReadiness(t *testing.T) {
	const group = 1
	nodes := startConfigured(t, 3, func(c *Config) { c.Store = keptStore{memstore.New()} })
	first := slices.IndexFunc(nodes, func(n *Node) bool { return n.raftNode.Group(group).Status().IsLeading })
	leader, other, n := nodes[first], nodes[(first+1)%3], nodes[(first+2)%3]
	isRemoved := func() bool {
		g := n.raftNode.Group(group)
		return g != nil && len(g.Status().Voters) == 2 && !slices.Contains(g.Status().Voters, n.core.Self)
	}
	done := make(chan error, 1)
	leader.raftNode.Group(group).ChangeMember(consensus.MemberChangeRequest{
		MemberChange: consensus.MemberChange{Remove: []consensus.NodeID{n.core.Self}},
		Done:         func(err error) { done <- err },
	})
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	eventually(t, "the replica learns of its removal", isRemoved)

	config := testConfig(t, n.cfg.Name, n.cfg.Listener, n.cfg.Store)
	config.Cluster.InitialMembers = n.cfg.Cluster.InitialMembers
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	config.Listener = hostOf(t).Listen(config.Hello.PeerListen)
	n, err := Open(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	eventually(t, "the node is ready with its removed replica", func() bool {
		return isRemoved() && len(n.NotReadyGroups()) == 0
	})
	if st := n.raftNode.Group(group).Status(); st.Leader != 0 {
		t.Fatalf("the removed replica knows a leader, so the test exercises nothing: %+v", st)
	}

	for _, peer := range []*Node{leader, other} {
		if err := peer.Close(); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(leaderlessPatience + time.Second)
	if n.leaderlessAdvice(n.raftNode.Group(routing.SystemGroup)) == "" {
		t.Error("no advice for a group of which the node is a member")
	}
	if advice := n.leaderlessAdvice(n.raftNode.Group(group)); advice != "" {
		t.Errorf("advice for a group that has removed the node: %s", advice)
	}
}

// A new replica has never heard from a leader. Its group gets a whole leaderlessPatience, however old the process is.
func TestNewReplicaGetsTimeToFindALeader(t *testing.T) {
	inBubble(t, testNewReplicaGetsTimeToFindALeader)
}

func testNewReplicaGetsTimeToFindALeader(t *testing.T) {
	n := startConfigured(t, 1, func(*Config) {})[0]
	time.Sleep(leaderlessPatience + time.Second)

	const group = 99
	voters := []consensus.NodeID{n.core.Self, n.core.Self + 1} // the second one does not exist
	g, err := n.raftNode.StartReplica(group, consensus.NewReplicaID(n.core.Self, 0), voters, n.core.NewSystemMachine())
	if err != nil {
		t.Fatal(err)
	}
	if advice := n.leaderlessAdvice(g); advice != "" {
		t.Errorf("advice for a replica that has just started: %s", advice)
	}
	time.Sleep(leaderlessPatience)
	if n.leaderlessAdvice(g) == "" {
		t.Error("no advice for a replica that has found no leader")
	}
}
