package links

import (
	"context"
	"net/http"
	"slices"
	"testing"
)

func observe(m *Monitor, times int, view View, needed ...uint64) {
	for range times {
		m.Observe(Observation{Self: 1, View: view, NeededPeers: needed})
	}
}

func TestR39OnlyACutOffNodeClosesConnections(t *testing.T) {
	for name, tt := range map[string]struct {
		view   View
		needed []uint64
		times  int
		want   string
	}{
		"single node":        {nil, nil, 100, ""},
		"one of two peers":   {View{2: 2}, []uint64{2, 3}, 100, ""},
		"two of four peers":  {View{2: 2, 3: 2}, []uint64{2, 3, 4, 5}, 100, ""},
		"no report yet":      {View{2: Unreported}, []uint64{2, 3}, 100, ""},
		"links are reopened": {nil, []uint64{2, 3}, cutOffAfter - 1, ""},
		"no peer":            {nil, []uint64{2, 3}, cutOffAfter, "close"},
		"one of four peers":  {View{2: 4}, []uint64{2, 3, 4, 5}, cutOffAfter, "close"},
	} {
		m, header := new(Monitor), http.Header{}
		observe(m, tt.times, tt.view, tt.needed...)
		m.CloseIfCutOff(context.Background(), header)
		if got := header.Get("Connection"); got != tt.want {
			t.Errorf("%s: Connection is %q, want %q", name, got, tt.want)
		}
	}
}

// Nodes 1 and 2 have failed together, and node 3 reaches only 4.
func TestR39TwoOfFourNodesWithAllMajoritiesAreNotCutOff(t *testing.T) {
	for _, tt := range []struct {
		voters   []uint64
		isCutOff bool
	}{{[]uint64{2, 3, 4}, false}, {[]uint64{1, 2, 3, 4}, false}, {[]uint64{1, 2, 3}, true}} {
		m, header := new(Monitor), http.Header{}
		groups := []Group{{Voters: []uint64{1, 3, 4}, IsOnAllNodes: true}, {ID: 1, Voters: tt.voters}}
		for range 100 {
			m.Observe(Observation{Self: 3, View: View{4: 1}, NeededPeers: []uint64{1, 2, 4}, Groups: groups})
		}
		m.CloseIfCutOff(context.Background(), header)
		if closes := header.Get("Connection") != ""; closes != tt.isCutOff || m.IsCutOffFrom(0) != tt.isCutOff {
			t.Errorf("group on %v: closes connections: %t, cut off: %t", tt.voters, closes, m.IsCutOffFrom(0))
		}
	}
}

// Node 3 reaches 4 and 5, but not 1 and 2.
func TestR39NodeIsCutOffFromOneGroup(t *testing.T) {
	type nodes = []uint64
	all := nodes{1, 2, 3, 4, 5}
	for name, tt := range map[string]struct {
		systemVoters nodes
		voters       []nodes // of the groups from 1
		stopped      nodes
		times        int
		isCutOff     bool // from group 1
		want         string
	}{
		"majority on this side": {all, []nodes{{1, 3, 4}}, nil, 100, false, ""},
		"links are reopened":    {all, []nodes{{1, 2, 3}}, nil, cutOffAfter - 1, false, ""},
		"a peer is ready":       {all, []nodes{{1, 2, 3}, {1, 2, 4}}, nil, cutOffAfter, true, "close"},
		"this node is ready":    {all, []nodes{{1, 2, 4}, {1, 2, 5}}, nil, cutOffAfter, true, "close"},
		"no node is ready":      {all, []nodes{{1, 2, 3}, {1, 2, 4}, {1, 2, 5}}, nil, 100, true, ""},
		"no system group":       {nodes{1, 2, 3}, []nodes{{1, 2, 3}}, nil, 100, true, ""},
		"no majority anywhere":  {all, []nodes{{1, 2, 3}}, nodes{2}, 100, false, ""},
	} {
		o := Observation{Self: 3, View: View{4: 2, 5: 2}, NeededPeers: nodes{1, 2, 4, 5}, StoppedPeers: tt.stopped}
		o.Groups = []Group{{Voters: tt.systemVoters, IsOnAllNodes: true}, {ID: 9, Voters: nodes{3, 4, 5}}}
		for i, voters := range tt.voters {
			o.Groups = append(o.Groups, Group{ID: uint64(i + 1), Voters: voters})
		}
		m, header := new(Monitor), http.Header{}
		for range tt.times {
			m.Observe(o)
		}
		m.CloseIfCutOff(context.Background(), header)
		if got := header.Get("Connection"); got != tt.want || m.IsCutOffFrom(1) != tt.isCutOff {
			t.Errorf("%s: Connection is %q, and cut off: %v", name, got, m.IsCutOffFrom(1))
		}
		if m.IsCutOffFrom(9) || m.beginSweep(new(http.Server)) {
			t.Errorf("%s: the holders in a group on this side are disturbed", name)
		}
	}
}

func TestIdleConnectionsStayWhileAGroupWorks(t *testing.T) {
	m, server := new(Monitor), new(http.Server)
	for _, servesData := range []bool{false, true, false} {
		for range cutOffAfter {
			m.Observe(Observation{NeededPeers: []uint64{2, 3}, ServesData: servesData})
		}
		if first, second := m.beginSweep(server), m.beginSweep(server); first == servesData || second {
			t.Errorf("serves data: %v: sweeps are %v and %v", servesData, first, second)
		}
	}
}

func TestR39SuccessorHasMoreLinks(t *testing.T) {
	for name, tt := range map[string]struct {
		view View
		want uint64
	}{
		"all links":                 {View{2: 2, 3: 2}, 0},
		"dead node":                 {View{2: 1}, 0},
		"broken link":               {View{2: 2}, 2},
		"broken link and no report": {View{2: Unreported}, 0},
		"link of two others":        {View{2: 1, 3: 1}, 0},
		"two better nodes":          {View{2: 3, 3: 4}, 3},
		"better one is no voter":    {View{2: 2, 4: 3}, 0},
	} {
		m := new(Monitor)
		var got []uint64
		for range moveAfter {
			observe(m, 1, tt.view)
			got = append(got, m.Successor(1, 2, []uint64{2, 3}))
		}
		if want := append(make([]uint64, moveAfter-1), tt.want); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

func TestGroupThatKeepsReturningBacksOff(t *testing.T) {
	m, term := new(Monitor), uint64(2)
	transfersIn := func(observations int) (transfers int) {
		for range observations {
			observe(m, 1, View{2: 2})
			if m.Successor(1, term, []uint64{2}) != 0 {
				transfers++
				term += 2
			}
		}
		return transfers
	}
	if got := transfersIn(31 * moveAfter); got != 5 {
		t.Errorf("%d transfers, want 5", got)
	}
	observe(m, 1, View{2: 2, 3: 2})
	if got := transfersIn(moveAfter); got != 1 {
		t.Errorf("%d transfers after the link broke again, want 1", got)
	}
}

func TestRepairedLinkIsNotTrustedImmediately(t *testing.T) {
	m, whole, broken := new(Monitor), View{2: 2, 3: 2}, View{2: 1, 3: 1}
	for i, step := range []struct {
		times int
		view  View
		want  bool
	}{
		{1, broken, true}, {1, whole, false}, // as while a node starts
		{moveAfter, broken, true}, {trustAfter - 1, whole, true}, {1, whole, false},
		{1, View{3: 1}, true},
	} {
		observe(m, step.times, step.view)
		if m.LacksLinks(2) != step.want || m.LacksLinks(1) {
			t.Errorf("step %d: node 1 lacks links: %v, node 2: %v", i, m.LacksLinks(1), m.LacksLinks(2))
		}
	}
}
