package sharding

import (
	"strings"
	"testing"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/links"
	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func TestR46OnlyAnUnfinishedFoundingMayBeDiscarded(t *testing.T) {
	pair := []routing.Member{{ID: 1, Name: "n1"}, {ID: 2, Name: "n2"}}
	for name, c := range map[string]struct {
		members []routing.Member
		record  string
		group   uint64
		want    bool
	}{
		"waiting for its peers": {members: pair, want: true},
		"empty":                 {},
		"a founder alone":       {members: pair[:1]},
		"a member":              {members: pair, record: adoptedKey},
		"admitted":              {members: pair, record: joinedClusterKey},
		"removed":               {members: pair, record: retiredKey},
		"half restored":         {members: pair, record: restoringKey},
		"restored":              {members: pair, group: 1},
	} {
		store := memstore.New()
		write := storage.GroupWrite{Group: c.group}
		write.HardState.Term = 1
		if err := store.Write([]storage.GroupWrite{write}, true); err != nil {
			t.Fatal(err)
		}
		if err := PersistMembers(store, c.members); err != nil {
			t.Fatal(err)
		}
		if err := store.SetNodeRecord(c.record, []byte{1}); err != nil {
			t.Fatal(err)
		}
		if got, err := HasUnfinishedFounding(store); got != c.want || err != nil {
			t.Errorf("%s: got %t and %v", name, got, err)
		}
	}
}

// The node is ready only when it votes, and the others call it joining until then.
func TestR46EmptiedNodeRejoinsAndIsReadyWhenItVotes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		awaitTopologyThat(t, nodes, "one with n3's store", func(t *routing.Topology) bool { return t.Nodes[2].Store != "" })
		c := loseDisk(t, nodes[2])
		c.Join.RejoinIfEmpty, c.Zone = true, "c"
		var err error
		if c.Join.Addrs, err = FindRunningCluster(t.Context(), c); err != nil {
			t.Fatal(err)
		}
		c.Listener = hostOf(t).Listen(c.Hello.PeerListen)
		node, err := Open(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		defer stopNode(t, node)
		if !node.IsJoining() || nodes[0].IsJoining() {
			t.Errorf("joining: %t, and a founder: %t", node.IsJoining(), nodes[0].IsJoining())
		}
		within(t, time.Minute, "the node is ready", func() bool { return len(node.NotReadyGroups()) == 0 })
		view, err := node.DescribeCluster(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		own := view.Nodes[2]
		if view.ToleratedFailures() != 1 || node.IsJoining() || own.State != api.NodeActive || own.Zone != "c" {
			t.Errorf("ready with %+v", view)
		}
	})
}

func TestJoiningNodeSaysWhatItWaitsFor(t *testing.T) {
	const add, running = shardpb.ChangeKind_CHANGE_ADD_NODE, shardpb.ChangeState_CHANGE_RUNNING
	first := &shardpb.Change{Id: 7, Kind: add, Node: 4, Name: "n4", State: running, Done: 1, Total: 8, Detail: "waits for n1"}
	second := &shardpb.Change{Id: 9, Kind: add, Node: 5, Name: "n5"}
	topology := &routing.Topology{
		PendingChanges: []*shardpb.Change{first, second}, SystemGroup: &shardpb.Group{Replicas: []uint64{4, 5, 6}},
	}
	for id, want := range map[uint64]string{
		4: "change c7: 1 of 8 replicas; waits for n1", 5: "waits for change c7", 6: "reach it at there:7080",
	} {
		node := &shardpb.Node{Id: id, Nonce: []byte("key"), PeerListen: "there:7080", AwaitsShare: id == 6}
		topology.Nodes = append(topology.Nodes, node)
		got := describeJoin(topology, node)
		if !strings.Contains(got, want) || nodeState(topology, node) != api.NodeJoining {
			t.Errorf("node %d is %s: %q, want %q", id, nodeState(topology, node), got, want)
		}
	}
	if topology.Nodes = []*shardpb.Node{{Id: 4}}; topology.IsJoining(4) {
		t.Error("a founder is joining")
	}
}

// The disk of a displaced member is refused, and no command accepts its name.
func TestAdviceOmitsADisplacedVoter(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		isRegistered := func(t *routing.Topology) bool { return t.Nodes[2].Store != "" }
		awaitTopologyThat(t, nodes, "one with n3's store", isRegistered)
		c := loseDisk(t, nodes[2])
		c.Join = JoinConfig{Addrs: []string{nodes[0].cfg.Hello.PeerListen}, RejoinIfEmpty: true}
		stopNode(t, openAgain(t, c))
		stopNode(t, nodes[1])
		time.Sleep(leaderlessPatience + time.Second) // in virtual time
		advice := nodes[0].leaderlessAdvice(nodes[0].raftNode.Group(1))
		if !strings.Contains(advice, "cannot reach n2: start them") {
			t.Errorf("got %q", advice)
		}
	})
}

func TestStatusPromisesNoRepairThatNeedsALostGroup(t *testing.T) {
	const repair = "its replicas move to other nodes in 9m0s"
	c := api.Cluster{
		Nodes: []api.Node{
			{Name: "n1", Up: true}, {Name: "n2", Up: true}, {Name: "n3", NextStep: repair}, {Name: "n4", NextStep: repair},
		},
		Groups: []api.Group{
			{ID: 1, Replicas: []string{"n1", "n2", "n3"}}, // during an election
			{ID: 2, Replicas: []string{"n1", "n4", "n2 (displaced)"}},
		},
	}
	noteLostMajorities(&c)
	namesOnlyMembers := strings.Contains(c.Nodes[3].NextStep, "group 2 has no majority without n4, and")
	if c.Nodes[2].NextStep != repair || !namesOnlyMembers {
		t.Errorf("got %+v", c.Nodes)
	}
}

// If all nodes are ready, the cluster must not depend on one of them.
func TestLearnerIsNotReadyWhileItsVoteIsMissing(t *testing.T) {
	type ids = []consensus.NodeID
	both := links.View{1: 2, 3: 2}
	for name, c := range map[string]struct {
		voters, learners ids
		view             links.View
		change           shardpb.ChangeKind
		drained          uint64
		want             bool
	}{
		"all three are up":  {voters: ids{1}, learners: ids{2, 3}, view: both, want: true},
		"during the repair": {ids{1}, ids{2, 3}, both, shardpb.ChangeKind_CHANGE_REPAIR, 0, true},
		"during a join":     {ids{1}, ids{2, 3}, both, shardpb.ChangeKind_CHANGE_ADD_NODE, 0, false},
		"the third is down": {voters: ids{1}, learners: ids{2, 3}, view: links.View{1: 1}},
		"it is drained":     {voters: ids{1}, learners: ids{2, 3}, view: both, drained: 2},
		"two replicas":      {voters: ids{1}, learners: ids{2}, view: both},
		"the voter":         {voters: ids{2}, learners: ids{1, 3}, view: both},
		"a fourth replica":  {voters: ids{1, 3, 4}, learners: ids{2}, view: both},
	} {
		topology := &routing.Topology{}
		for id := range uint64(4) {
			topology.Nodes = append(topology.Nodes, &shardpb.Node{Id: id + 1, Draining: id+1 == c.drained})
		}
		if c.change != shardpb.ChangeKind_CHANGE_UNKNOWN {
			topology.PendingChanges = []*shardpb.Change{{Kind: c.change}}
		}
		status := consensus.ReplicaStatus{Voters: c.voters, Learners: c.learners}
		if got := isVoteMissing(topology, status, 2, c.view); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
