package sharding

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"lockd/api"
	"lockd/consensus"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func TestFoundersOfAResetGroup(t *testing.T) {
	topology := &routing.Topology{ReplicationFactor: 3, DataGroups: []*shardpb.Group{{Group: 1, Replicas: []uint64{1, 2, 3}}, {Group: 2, Replicas: []uint64{1, 4, 5}}}}
	for id := range uint64(5) {
		topology.Nodes = append(topology.Nodes, &shardpb.Node{Id: id + 1, Name: fmt.Sprint("n", id+1), Draining: id == 2})
	}
	for _, tt := range []struct {
		lost     []string
		up, want []uint64
	}{
		{[]string{"n3"}, []uint64{1, 2, 4, 5}, []uint64{1, 2, 4}}, // node 2 has no other replica
		{[]string{"n2"}, []uint64{1, 4}, []uint64{1, 4, 5}},       // node 5 has only missed the question
		{[]string{"n2", "n5"}, []uint64{1, 4}, []uint64{1}},       // an odd number
		{[]string{"n2"}, []uint64{3}, nil},                        // is being drained
	} {
		if got := chooseFounders(topology, api.GroupReset{Group: 1, Lost: tt.lost}, tt.up); !slices.Equal(got, tt.want) {
			t.Errorf("%v are lost and %v are up, and %v are chosen", tt.lost, tt.up, got)
		}
	}
}

// R26: the new group is closed for the longest TTL, also if this node has not heard of that yet.
func TestResetCountsTheNewestTTL(t *testing.T) { inBubble(t, testResetCountsTheNewestTTL) }

func testResetCountsTheNewestTTL(t *testing.T) {
	nodes := startReplicas(t, 3, 1)
	lost := nodes[0].core.Topology().Group(1).Replicas[0]
	n := nodes[lost%3] // another one
	old := n.core.Topology()
	if err := n.ensureTTLBound(t.Context(), time.Hour); err != nil {
		t.Fatal(err)
	}
	within(t, 5*time.Second, "the node adopts the bound", func() bool { return n.core.Topology().LongestTTL == time.Hour })
	newest := n.core.Topology()
	if err := nodes[lost-1].Close(); err != nil {
		t.Fatal(err)
	}
	reset := api.GroupReset{Group: 1, Lost: []string{old.NodeName(consensus.NodeID(lost))}}
	n.core.AdoptedTopology.Publish(old)
	if id, err := n.ResetGroup(t.Context(), reset, nil); err == nil {
		t.Errorf("change %s began with a topology that is out of date", id)
	}
	n.core.AdoptedTopology.Publish(newest)
	if _, err := n.ResetGroup(t.Context(), reset, nil); err != nil {
		t.Fatal(err)
	}
	within(t, 5*time.Second, "the node adopts the reset", func() bool { return len(n.core.Topology().GrantPauses.Open) > 0 })
	if p := n.core.Topology().GrantPauses.Open[0]; p.LeftMs != time.Hour.Milliseconds() {
		t.Errorf("the new group is closed for %d ms", p.LeftMs)
	}
}

// S1: until all groups have ended the leases that had locks in a lost group, a cluster that is restored
// from data directories must not continue them.
func TestLeasesAreNotRestoredDuringAReset(t *testing.T) {
	for _, waits := range []bool{true, false} {
		c := &survivingCluster{}
		pauses := []*shardpb.GrantPause{{Number: 7, Group: 3, LeftMs: 60_000, Waits: waits}}
		system := &routing.Topology{GrantPauses: routing.GrantPauses{Open: pauses}}
		if err := c.combineGroups(system, nil, counterSource{now: time.Now()}); err != nil || c.mayLackEntries != waits {
			t.Errorf("the reset waits for other groups: %v; the leases may lack locks: %v, %v", waits, c.mayLackEntries, err)
		}
	}
}
