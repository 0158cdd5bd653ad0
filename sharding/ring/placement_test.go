package ring

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cespare/xxhash/v2"
)

// loads counts the replicas on each node, and checks that no node has two replicas of one group.
func loads(t *testing.T, p Placement, nodes []uint64) map[uint64]int {
	t.Helper()
	load := make(map[uint64]int)
	for _, n := range nodes {
		load[n] = 0
	}
	for g, on := range p {
		if len(slices.Compact(slices.Sorted(slices.Values(on)))) != len(on) {
			t.Fatalf("group %d is twice on a node: %v", g, on)
		}
		for _, n := range on {
			if _, ok := load[n]; !ok {
				t.Fatalf("group %d has a replica on node %d, which takes none", g, n)
			}
			load[n]++
		}
	}
	return load
}

func even(load map[uint64]int) bool {
	least, most := 1<<30, 0
	for _, n := range load {
		least, most = min(least, n), max(most, n)
	}
	return most-least <= 1
}

// changed counts the replicas that are added to nodes.
func changed(before, after Placement) (n int) {
	for g, on := range after {
		for _, node := range on {
			if !slices.Contains(before[g], node) {
				n++
			}
		}
	}
	return n
}

func hostsUp(nodes ...uint64) (hosts []Host) {
	for _, n := range nodes {
		hosts = append(hosts, Host{Node: n, Weight: 1})
	}
	return hosts
}

func groupsOf(n int) Placement {
	p := make(Placement)
	for g := range uint64(n) {
		p[g+1] = nil
	}
	return p
}

func TestPlacementStaysEven(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		nodes := []uint64{1, 2, 3}
		p := Place(groupsOf(1+rng.IntN(40)), hostsUp(nodes...), 3)
		for next := uint64(4); next < 14; next++ {
			if len(nodes) > 1 && rng.IntN(3) == 0 {
				nodes = slices.Delete(slices.Clone(nodes), 0, 1)
			} else {
				nodes = append(slices.Clone(nodes), next)
			}
			p = Place(p, hostsUp(nodes...), 3)
			load := loads(t, p, nodes)
			if !even(load) {
				t.Fatalf("replicas per node: %v", load)
			}
			for g, on := range p {
				if len(on) != min(3, len(nodes)) {
					t.Fatalf("group %d has %d replicas on %d nodes", g, len(on), len(nodes))
				}
			}
		}
	}
}

func TestNewNodeGetsItsFairShareAndNothingElseMoves(t *testing.T) {
	nodes := []uint64{1, 2, 3}
	p := Place(groupsOf(64), hostsUp(nodes...), 3)
	for n := uint64(4); n < 10; n++ {
		nodes = append(nodes, n)
		next := Place(p, hostsUp(nodes...), 3)
		if got, share := changed(p, next), 64*3/len(nodes); got != loads(t, next, nodes)[n] || got > share+1 {
			t.Errorf("node %d of %d: %d replicas moved, %d of them to it; its share is %d", n, len(nodes), got, loads(t, next, nodes)[n], share)
		}
		p = next
	}
	if next := Place(p, hostsUp(nodes...), 3); changed(p, next) != 0 {
		t.Error("a Placement that is even changes")
	}
}

func TestRemovedNodeLeavesOnlyItsOwn(t *testing.T) {
	nodes := []uint64{1, 2, 3, 4, 5}
	p := Place(groupsOf(40), hostsUp(nodes...), 3)
	of2 := loads(t, p, nodes)[2]
	next := Place(p, hostsUp(1, 3, 4, 5), 3)
	if got := changed(p, next); got != of2 {
		t.Errorf("%d replicas moved, node 2 had %d", got, of2)
	}
}

// A newcomer gets the replicas of the nodes that are down, and no replica leaves a node that is up
// while another one of its group is down.
func TestNewcomerReplacesTheDead(t *testing.T) {
	before := Place(groupsOf(12), hostsUp(1, 2, 3, 4), 3)
	hosts := hostsUp(1, 2, 3, 4, 5)
	hosts[3].State = HostReplaceable
	after := Place(before, hosts, 3)
	for g, on := range after {
		if slices.Contains(on, 4) {
			t.Errorf("group %d is on %v, and node 4 is down", g, on)
		}
	}
	if load := loads(t, after, []uint64{1, 2, 3, 5}); !even(load) {
		t.Errorf("replicas per node: %v", load)
	}
	hosts[3].State = HostDown // since a moment only
	for g, on := range Place(before, hosts, 3) {
		if was := before[g]; slices.Contains(was, 4) && !slices.Equal(on, was) {
			t.Errorf("group %d moves from %v to %v, and node 4 is down", g, was, on)
		}
	}
	hosts = hosts[:4]
	for g := range before {
		before[g] = []uint64{1, 2, 4}
	}
	hosts[2].State, hosts[3].State = HostDown, HostReplaceable
	for g, on := range Place(before, hosts, 3) {
		if !slices.Equal(on, before[g]) {
			t.Errorf("group %d moves from %v to %v, where nobody is up", g, before[g], on)
		}
	}
}

func TestWeightsOfNodes(t *testing.T) {
	hosts := hostsUp(1, 2, 3, 4)
	hosts[3].Weight = 3
	load := loads(t, Place(groupsOf(48), hosts, 1), []uint64{1, 2, 3, 4})
	if load[4] < 23 || load[4] > 25 || load[1] < 7 || load[1] > 9 {
		t.Errorf("replicas per node: %v", load)
	}
}

func TestGroupsHaveAnOddNumberOfVoters(t *testing.T) {
	host := func(n uint64, state HostState) Host { return Host{Node: n, Weight: 1, State: state} }
	for name, c := range map[string]struct {
		voters   []uint64
		replicas []Host
		want     []uint64
	}{
		"the second node learns":                {[]uint64{1}, hostsUp(1, 2), []uint64{1}},
		"the third one lets both vote":          {[]uint64{1}, hostsUp(1, 2, 3), []uint64{1, 2, 3}},
		"unless it is down":                     {[]uint64{1}, []Host{host(1, HostUp), host(2, HostUp), host(3, HostDown)}, []uint64{1}},
		"a voter that is down keeps its vote":   {[]uint64{1, 2, 3}, []Host{host(1, HostUp), host(2, HostUp), host(3, HostReplaceable)}, []uint64{1, 2, 3}},
		"until another node can have it":        {[]uint64{1, 2, 3}, []Host{host(1, HostUp), host(2, HostUp), host(3, HostReplaceable), host(4, HostUp)}, []uint64{1, 2, 4}},
		"for a moment it keeps it all the same": {[]uint64{1, 2, 3}, []Host{host(1, HostUp), host(2, HostUp), host(3, HostDown), host(4, HostUp)}, []uint64{1, 2, 3}},
		"two of three are left":                 {[]uint64{1, 2, 3}, []Host{host(1, HostUp), host(2, HostUp), host(3, HostLeaving)}, []uint64{1}},
		"three of five are up":                  {[]uint64{1, 2, 3, 4, 5}, []Host{host(1, HostUp), host(2, HostReplaceable), host(3, HostUp), host(4, HostReplaceable), host(5, HostUp)}, []uint64{1, 3, 5}},
		"all will be removed":                   {[]uint64{1, 2, 3}, []Host{host(1, HostReplaceable), host(2, HostReplaceable), host(3, HostReplaceable)}, []uint64{1, 2, 3}},
		"a drained voter hands its vote over":   {[]uint64{1, 2, 3}, []Host{host(1, HostDraining), host(2, HostUp), host(3, HostUp), host(4, HostUp)}, []uint64{2, 3, 4}},
		"but not to a drained learner":          {[]uint64{2, 3, 4}, []Host{host(1, HostDraining), host(2, HostDraining), host(3, HostUp), host(4, HostUp)}, []uint64{2, 3, 4}},
		"which votes if it is the third node":   {[]uint64{1}, []Host{host(1, HostUp), host(2, HostUp), host(3, HostDraining)}, []uint64{1, 2, 3}},
		"four of five are up":                   {[]uint64{1, 2, 3, 4, 5}, []Host{host(1, HostUp), host(2, HostReplaceable), host(3, HostUp), host(4, HostUp), host(5, HostUp)}, []uint64{1, 2, 3, 4, 5}},
		"no node can vote":                      {[]uint64{1}, []Host{host(1, HostLeaving), host(2, HostDown)}, nil},
		"at most five":                          {[]uint64{1, 2, 3}, hostsUp(1, 2, 3, 4, 5, 6, 7), []uint64{1, 2, 3, 4, 5}},
	} {
		if got := ChooseVoters(c.voters, c.replicas); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// A drained node keeps or gets a replica only if no node that is up can have it.
func TestDrainedNodeIsTheLastChoice(t *testing.T) {
	for name, c := range map[string]struct {
		states        []HostState // of the nodes 1, 2, ...
		present, want []uint64
	}{
		"its replica goes to a node that is up": {[]HostState{HostDraining, HostUp, HostUp, HostUp}, []uint64{1, 2, 3}, []uint64{2, 3, 4}},
		"and not to one that is down":           {[]HostState{HostDraining, HostUp, HostUp, HostDown}, []uint64{1, 2, 3}, []uint64{1, 2, 3}},
		"nor to another drained one":            {[]HostState{HostDraining, HostUp, HostUp, HostDraining}, []uint64{1, 2, 3}, []uint64{1, 2, 3}},
		"in either direction":                   {[]HostState{HostDraining, HostUp, HostUp, HostDraining}, []uint64{2, 3, 4}, []uint64{2, 3, 4}},
		"it fills a group that is too small":    {[]HostState{HostDraining, HostUp, HostUp}, []uint64{2, 3}, []uint64{1, 2, 3}},
		"a replaceable node does not":           {[]HostState{HostReplaceable, HostUp, HostUp}, []uint64{2, 3}, []uint64{2, 3}},
		"but keeps its replica from it":         {[]HostState{HostReplaceable, HostUp, HostUp, HostDraining}, []uint64{1, 2, 3}, []uint64{1, 2, 3}},
		"unless both have one":                  {[]HostState{HostReplaceable, HostUp, HostUp, HostDraining}, []uint64{1, 2, 3, 4}, []uint64{2, 3, 4}},
	} {
		var hosts []Host
		for i, state := range c.states {
			hosts = append(hosts, Host{Node: uint64(i) + 1, Weight: 1, State: state})
		}
		if got := Place(Placement{1: c.present}, hosts, 3)[1]; !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// Rendezvous hashing decides between equal choices, so the next leader of the system group continues
// with the same goal, whatever the order of its hosts.
func TestEqualChoicesFollowTheScore(t *testing.T) {
	for g := range uint64(20) {
		best := slices.MaxFunc([]uint64{1, 2, 3}, func(a, b uint64) int { return cmp.Compare(rendezvousScore(g, a), rendezvousScore(g, b)) })
		for _, hosts := range [][]Host{hostsUp(1, 2, 3), hostsUp(3, 2, 1)} {
			if got := Place(Placement{g: nil}, hosts, 1)[g]; !slices.Equal(got, []uint64{best}) {
				t.Errorf("group %d is on %v, and node %d has the best score", g, got, best)
			}
		}
		moves := slices.MaxFunc([]uint64{g, g + 1}, func(a, b uint64) int { return cmp.Compare(rendezvousScore(a, 2), rendezvousScore(b, 2)) })
		if got := Place(Placement{g: {1}, g + 1: {1}}, hostsUp(3, 2, 1), 1); !slices.Equal(got[moves], []uint64{2}) {
			t.Errorf("the placement is %v, and group %d has the best score on node 2", got, moves)
		}
	}
	if got, want := rendezvousScore(1, 2), xxhash.Sum64([]byte{7: 1, 15: 2}); got != want {
		t.Errorf("the score of node 2 for group 1 is %d, want %d", got, want)
	}
}

func TestDescribeTolerance(t *testing.T) {
	for _, c := range []struct {
		nodes, replicas int
		want            string
	}{
		{0, 3, "no failure of a node"},
		{2, 3, "no failure of a node"},
		{5, 1, "no failure of a node"},
		{3, 5, "the failure of one node"},
		{5, 4, "the failure of one node"},
		{7, 7, "the failure of 2 nodes"},
	} {
		if got := DescribeTolerance(c.nodes, c.replicas); got != "the cluster tolerates "+c.want {
			t.Errorf("%d nodes, %d replicas: %s", c.nodes, c.replicas, got)
		}
	}
}
