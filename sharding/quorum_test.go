package sharding

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"lockd/api"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func TestRemovalKeepsAMajorityUp(t *testing.T) {
	of := func(group uint64, on ...uint64) *shardpb.Group { return &shardpb.Group{Group: group, Replicas: on} }
	topology := func(nodes ...string) *routing.Topology {
		p := &routing.Topology{SystemGroup: of(0), DataGroups: []*shardpb.Group{of(1, 1, 2, 3)}}
		for i, n := range nodes {
			p.Nodes = append(p.Nodes, &shardpb.Node{Id: uint64(i + 1), Name: n})
			p.SystemGroup.Replicas = append(p.SystemGroup.Replicas, uint64(i+1))
		}
		return p
	}
	for name, c := range map[string]struct {
		nodes   []string
		down    []uint64
		removed string
		says    string // empty: the removal is allowed
	}{
		"all are up":                    {[]string{"a", "b", "c"}, nil, "a", ""},
		"the dead one":                  {[]string{"a", "b", "c"}, []uint64{1}, "a", ""},
		"one of two that are up":        {[]string{"a", "b", "c"}, []uint64{1}, "b", "group 0 has 2 of 3 voters up; removing b leaves 1 of 2, and 2 are needed"},
		"the dead one, another is here": {[]string{"a", "b", "c", "d"}, []uint64{1}, "a", ""},
		"two of four are down":          {[]string{"a", "b", "c", "d"}, []uint64{1, 2}, "a", "group 0 has 2 of 4 voters up; removing a leaves 2 of 3, and 2 are needed"},
		"of five, two are down":         {[]string{"a", "b", "c", "d", "e"}, []uint64{1, 2}, "a", "group 1 has 1 of 3 voters up; removing a leaves 2 of 3, and 2 are needed"},
		"a node without a replica":      {[]string{"a", "b", "c"}, nil, "z", ""},
	} {
		err := quorumLossError(topology(c.nodes...), c.removed, (*shardpb.Group).GetReplicas, func(id uint64) bool { return !slices.Contains(c.down, id) })
		var refused *api.RefusedError
		switch {
		case c.says == "" && err != nil:
			t.Errorf("%s: %v", name, err)
		case c.says != "" && (!errors.As(err, &refused) || refused.Code != api.WouldLoseQuorum || !strings.Contains(refused.Detail, c.says)):
			t.Errorf("%s: %v, want %q", name, err, c.says)
		}
	}
}

func TestRemovalCountsOnlyNodesThatAreUp(t *testing.T) {
	for name, c := range map[string]struct {
		nodes  int
		down   []uint64
		lost   uint64 // a node that runs without its data
		queued uint64 // a node whose removal is queued
		says   string // empty: the receiving node allows the removal of node 1
	}{
		"a spare":              {nodes: 4},
		"no spare":             {nodes: 3}, // the system group refuses
		"a dead spare":         {nodes: 4, down: []uint64{4}, says: "d is down; each group is to have 3 replicas, and 2"},
		"a spare without data": {nodes: 4, lost: 4, says: "d has lost its data; each group"},
		"the one without data": {nodes: 4, down: []uint64{4}, lost: 1},
		"one of two spares":    {nodes: 5, down: []uint64{5}},
		"the dead one":         {nodes: 4, down: []uint64{1}},
		"one of two dead ones": {nodes: 4, down: []uint64{1, 4}},
		"the spare is leaving": {nodes: 5, down: []uint64{5}, queued: 2, says: "b is about to be removed"},
	} {
		topology := &routing.Topology{ReplicationFactor: 3, PendingChanges: []*shardpb.Change{
			{Kind: shardpb.ChangeKind_CHANGE_REMOVE_NODE, Node: c.queued},
		}}
		for i := range c.nodes {
			topology.Nodes = append(topology.Nodes, &shardpb.Node{Id: uint64(i + 1), Name: "abcde"[i : i+1]})
		}
		isUp := func(id uint64) bool { return !slices.Contains(c.down, id) }
		err := deadSpareError(topology, "a", isUp, func(id uint64) bool { return id == c.lost })
		refused, isRefused := errors.AsType[*api.RefusedError](err)
		if c.says == "" && err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if c.says != "" && (!isRefused || refused.Code != api.TooFewNodes || !strings.Contains(refused.Detail, c.says)) {
			t.Errorf("%s: %v, want %q", name, err, c.says)
		}
	}
}
