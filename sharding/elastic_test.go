package sharding

import (
	"context"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/api"
	"lockd/consensus"
	"lockd/consensus/storage"
	"lockd/consensus/storage/memstore"
	"lockd/internal/formats"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/datagroup"
	"lockd/sharding/ring"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func adoptingCore() *Core {
	return NewCore(CoreConfig{
		Requests:   routing.Config{Self: 1, Now: func() time.Duration { return 0 }, WallClock: time.Now, RandomSource: zeros{}},
		DataGroups: datagroup.Config{ElectionTimeout: time.Second},
	})
}

func aTopology(i uint64, replicas []uint64, to consensus.GroupID) *routing.Topology {
	r := ring.New([]ring.GroupWeight{{Group: 1, Weight: 1}})
	if to != 0 {
		h := lease.HashNamespace("x")
		r = r.WithRanges([]*leasepb.HashRange{{First: h, Last: h}}, to)
	}
	return &routing.Topology{
		ClusterFormat: lease.Format, SystemLogIndex: i, LastGroupID: 2, Ring: r, Nodes: []*shardpb.Node{{Id: 1}},
		DataGroups: []*shardpb.Group{{Group: 1, Replicas: replicas, Founders: []uint64{2, 3, 4}}, {Group: 2, Replicas: []uint64{2}, Founders: []uint64{2}}},
	}
}

func TestReplicaWithoutAnEntryIsRemoved(t *testing.T) {
	c := adoptingCore()
	var did []string
	host := recordingHost(&did) // the log has no entry yet
	if err := c.AdoptTopology(aTopology(1, []uint64{1, 2, 3}, 0), host); err != nil {
		t.Fatal(err)
	}
	if err := c.AdoptTopology(aTopology(2, []uint64{2, 3}, 0), host); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(did, []string{"keep 1", "start 1/0", "keep 2", "stop 1"}) || c.FindShard(1) != nil {
		t.Errorf("did %v, shard kept: %v", did, c.FindShard(1) != nil)
	}
}

func TestNodeThatAppliesItsDisplacementRetires(t *testing.T) {
	topology, isRetired := aTopology(1, []uint64{1, 2, 3}, 0), false
	topology.Nodes, topology.RemovedNodes = []*shardpb.Node{{Id: 2}}, topology.Nodes
	err := adoptingCore().AdoptTopology(topology, ReplicaHost{OnRetired: func() { isRetired = true }})
	if err != nil || !isRetired {
		t.Errorf("retired: %t, %v", isRetired, err)
	}
}

func TestEventStreamSurvivesRemovalOfTheReplica(t *testing.T) {
	c := adoptingCore()
	host := recordingHost(new([]string), 1)
	if err := c.AdoptTopology(aTopology(1, []uint64{1, 2, 3}, 0), host); err != nil {
		t.Fatal(err)
	}
	r := newRouter(c, zerolog.Nop())
	f := &namespaceFollower{router: r, namespace: "jobs"}
	if f.subscribe(); f.subscription == nil {
		t.Fatal("not followed")
	}
	old := c.FindShard(1)
	if err := c.AdoptTopology(aTopology(2, []uint64{2, 3}, 0), host); err != nil {
		t.Fatal(err)
	}
	if c.FindShard(1) != nil || old == nil {
		t.Fatal("still there")
	}
	if f.subscribe(); f.subscription != nil {
		t.Error("the stream still reads the feed of a replica that was removed")
	}
}

func TestR8ReplayIsCheckedWhereverNamespacesAre(t *testing.T) {
	c := adoptingCore()
	t1, t2 := aTopology(1, []uint64{1}, 0), aTopology(2, []uint64{1}, 2)
	c.AdoptedTopology.Publish(t1)
	cmd := oneShot("home", "a", time.Minute, 0)
	cmd.GetAcquire().Locks = append(cmd.GetAcquire().Locks, &leasepb.LockRequest{Namespace: "x", Lock: "l", Permits: 1})
	cmd.Key = &leasepb.IdempotencyKey{Hash: make([]byte, 16), BodyHash: make([]byte, 16)}
	e, _, err := c.NewCommand(cmd)
	if err != nil {
		t.Fatal(err)
	}
	c.AdoptedTopology.Publish(t2) // x has moved meanwhile
	w := e.Step(0, consensus.ReplicaStatus{IsLeading: true, Term: 5}, routing.RequestEvent{})
	// The home group replays: the lease is alive, and lists x as a remote namespace.
	var id lease.ID
	w = e.Step(0, consensus.ReplicaStatus{IsLeading: true, Term: 5}, routing.RequestEvent{HasResponse: true, Response: &leasepb.Result{
		Replayed: true, HasIdempotencyKey: true, Lease: id[:], Grants: []*leasepb.Grant{{Namespace: "home", Lock: "a", Token: 3}, {Namespace: "x", Lock: "l", Token: 4}},
	}})
	if w.Done {
		t.Error("200 for a hold in x that no group was asked about")
	}
}

// R21: the topology that a node adopts may be out of date. The node deletes the data of a replica only
// if no later topology can have that replica again.
func TestR21DeletedReplicaNeverRunsAgain(t *testing.T) {
	c := adoptingCore()
	for i, step := range []struct {
		format  uint64
		replica consensus.ReplicaID // the only one of the group
		want    []string
	}{
		{4, 1, nil}, // no replica starts before the cluster's format is raised
		{4, 2, nil},
		{4, 1, nil},
		{formats.Oldest, 1, []string{"start 1/0"}},
		{formats.Oldest, consensus.NewReplicaID(1, 2), []string{"stop 1", "start 1/2"}},
		{formats.Oldest, consensus.NewReplicaID(2, 3), []string{"stop 1", "delete 1"}},
	} {
		topology := aTopology(uint64(i+1), []uint64{uint64(consensus.NodeOf(step.replica))}, 0)
		topology.ClusterFormat, topology.DataGroups[0].ReplicaIds = step.format, []uint64{uint64(step.replica)}
		var did []string
		if err := c.AdoptTopology(topology, recordingHost(&did, 1)); err != nil || !slices.Equal(did[1:], step.want) {
			t.Errorf("step %d: did %v, want %v: %v", i, did, step.want, err)
		}
	}
}

type keptStore struct{ *memstore.Store }

func (keptStore) Close() error { return nil }

// A node that was down while another node joined must accept that node as a leader,
// although its own topology does not have it. It can, as raft ids only grow, and learns
// the new topology from it.
func TestNodeThatWasDownWhileAnotherJoined(t *testing.T) {
	inBubble(t, testNodeThatWasDownWhileAnotherJoined)
}

func testNodeThatWasDownWhileAnotherJoined(t *testing.T) {
	var members []routing.Member
	var ls []net.Listener
	for i := range 4 {
		l := listen(t)
		ls = append(ls, l)
		if i < 3 {
			members = append(members, routing.Member{Name: fmt.Sprintf("n%d", i+1), PeerAddr: l.Addr().String()})
		}
	}
	open := func(name string, l net.Listener, st storage.Store, join bool) *Node {
		c := testConfig(t, name, l, st)
		if join {
			c.Join.Addrs = []string{members[0].PeerAddr}
		} else {
			c.Cluster.InitialMembers = members
		}
		n, err := Open(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	st3 := keptStore{memstore.New()}
	n1 := open("n1", ls[0], memstore.New(), false)
	defer n1.Close()
	n2 := open("n2", ls[1], memstore.New(), false)
	defer n2.Close()
	n3 := open("n3", ls[2], st3, false)
	eventually(t, "ready", func() bool { return len(n1.NotReadyGroups())+len(n2.NotReadyGroups())+len(n3.NotReadyGroups()) == 0 })
	n3.Close()
	n4 := open("n4", ls[3], memstore.New(), true)
	defer n4.Close()
	within(t, 30*time.Second, "n4 has joined", func() bool {
		c, err := n1.ListChanges(context.Background())
		return err == nil && len(c) > 0 && c[len(c)-1].State == "done"
	})
	if err := n1.TransferLeadership(context.Background(), 0, "n4"); err != nil {
		t.Fatal(err)
	}
	n3 = open("n3", hostOf(t).Listen(members[2].PeerAddr), st3, false)
	defer n3.Close()
	within(t, 15*time.Second, "n3 accepts the leader that it does not know yet", func() bool {
		known := n3.core.Topology()
		return known != nil && known.Node(4) != nil
	})
}

// A drained node leads no group afterwards, and the plan names the next leaders.
func TestPlanOfADrainNamesTheNextLeaders(t *testing.T) {
	inBubble(t, testPlanOfADrainNamesTheNextLeaders)
}

func testPlanOfADrainNamesTheNextLeaders(t *testing.T) {
	nodes := startNodes(t, 3)
	if err := nodes[0].TransferLeadership(t.Context(), 1, "n2"); err != nil {
		t.Fatal(err)
	}
	plan, err := nodes[0].PlanChange(t.Context(), api.ChangeRequest{Kind: api.DrainNode, Node: "n2"})
	if err != nil {
		t.Fatal(err)
	}
	hasFirst := false
	for _, l := range plan.Leaders {
		hasFirst = hasFirst || l.Group == 1
		if l.From != "n2" || l.To != "n1" && l.To != "n3" {
			t.Errorf("planned %+v", l)
		}
	}
	if !hasFirst {
		t.Errorf("group 1 keeps its leader: %+v", plan)
	}
}
