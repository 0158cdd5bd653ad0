package sharding

import (
	"slices"
	"testing"
	"time"

	"lockd/consensus"
	"lockd/consensus/storage/memstore"
	"lockd/sharding/datagroup"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
	"lockd/sharding/systemgroup"
)

// A restarted node refuses removed nodes. Its stored members do not contain them, so it
// must learn them from the topology.
func TestRemovedNodesAreKnownAfterARestart(t *testing.T) {
	c := NewCore(CoreConfig{
		Requests:    routing.Config{Self: 1, Now: func() time.Duration { return 0 }, WallClock: time.Now, RandomSource: zeros{}},
		DataGroups:  datagroup.Config{ElectionTimeout: time.Second},
		SystemGroup: systemgroup.Config{InitialMembers: []routing.Member{{ID: 1}}},
	})
	topology := aTopology(1, []uint64{1, 2, 3}, 0)
	topology.RemovedNodes = []*shardpb.Node{{Id: 5, Name: "n5"}}
	told := 0
	host := recordingHost(new([]string))
	host.SetMembers = func(members []routing.Member, removed map[consensus.NodeID]string) error {
		if told++; members != nil || removed[5] != "n5" {
			t.Errorf("members %v, removed %v; addresses from the start must be kept", members, removed)
		}
		return nil
	}
	for range 2 {
		if err := c.AdoptTopology(topology, host); err != nil {
			t.Fatal(err)
		}
	}
	if told != 1 {
		t.Errorf("told %d times", told)
	}
}

// A node that is started with its original flags finds its cluster, even if all other
// original members were removed.
func TestNodeStartsWithChangedMembers(t *testing.T) {
	store, first := memstore.New(), []routing.Member{{Name: "n3"}, {Name: "n1"}, {Name: "n2"}}
	if _, _, err := LoadMembership(store, first, false); err != nil {
		t.Fatal(err)
	}
	now := []routing.Member{{ID: 1, Name: "n1"}, {ID: 4, Name: "n4"}, {ID: 5, Name: "n5"}}
	if err := PersistMembers(store, now); err != nil {
		t.Fatal(err)
	}
	if _, members, err := LoadMembership(store, first, false); err != nil || !slices.Equal(members, now) {
		t.Errorf("%v, %v", members, err)
	}
	if _, _, err := LoadMembership(store, []routing.Member{{Name: "n1"}, {Name: "m2"}, {Name: "m3"}}, false); err == nil {
		t.Error("the node starts on the data of another cluster")
	}
}

// A node that has served alone does not join another cluster: both would grant the same locks.
func TestLoneNodeCannotJoinWithItsData(t *testing.T) {
	store, me := memstore.New(), []routing.Member{{Name: "n1"}}
	if _, _, err := LoadMembership(store, me, false); err != nil {
		t.Fatal(err)
	}
	if _, members, err := LoadMembership(store, me, true); err == nil {
		t.Errorf("the node ignores that it should join, and serves as %v", members)
	}
	if err := PersistMembers(store, []routing.Member{{ID: 1, Name: "n1"}, {ID: 2, Name: "n2"}}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := LoadMembership(store, me, true); err != nil {
		t.Errorf("the first node of a cluster that has grown: %v", err)
	}
}
