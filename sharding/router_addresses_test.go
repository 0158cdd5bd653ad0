package sharding

import (
	"reflect"
	"testing"

	"lockd/api"
	"lockd/consensus/links"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func TestOnlyAConnectedMemberReportsTheAddresses(t *testing.T) {
	w := newWorld(t)
	publish := func(nodes ...*shardpb.Node) {
		w.router.core.AdoptedTopology.Publish(&routing.Topology{ClusterID: "c", SystemLogIndex: 9, Nodes: nodes})
	}
	wantNone := func(situation string) {
		t.Helper()
		if got := w.router.NodeAddresses(); got != nil {
			t.Errorf("%s reports %+v", situation, got)
		}
	}
	self, peer := &shardpb.Node{Id: uint64(here), Listen: "b:1"}, &shardpb.Node{Id: uint64(there), Listen: "a:1"}

	publish(peer)
	wantNone("a removed node")
	publish(&shardpb.Node{Id: uint64(here), Listen: "b:1", Retired: true}, peer)
	wantNone("a retired node")

	publish(self, peer, &shardpb.Node{Id: 3}, &shardpb.Node{Id: 4, Listen: "retired:1", Retired: true})
	want := &api.NodeAddresses{Cluster: "c", Version: 9, Addresses: []string{"b:1", "a:1"}}
	if got := w.router.NodeAddresses(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}

	w.leads(0, 6)
	wantNone("a node without a leader")
	w.leads(there, 6)
	for range 100 {
		w.router.core.Links.Observe(links.Observation{Self: uint64(here), NeededPeers: []uint64{uint64(there)}})
	}
	wantNone("a node without links")
}
