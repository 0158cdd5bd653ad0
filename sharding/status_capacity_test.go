package sharding

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"lockd/api"
	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

func TestMemoryUsageIsOneExactlyWhenGroupsAreLimited(t *testing.T) {
	const budget = memoryBudget(2100) // 1200 for records, and 600 for keys
	if empty := make([]int64, 4); budget.usage(empty, empty) != 0 || budget.usage(nil, nil) != 0 {
		t.Errorf("an empty node uses %v", budget.usage(empty, empty))
	}
	if got := budget.usage([]int64{300, 300}, []int64{0, 0}); got != 0.5 {
		t.Errorf("half of the room for records is %v", got)
	}
	rapid.Check(t, func(t *rapid.T) {
		groups := rapid.IntRange(1, 4).Draw(t, "groups")
		sizes := rapid.SliceOfN(rapid.Int64Range(0, 700), groups, groups)
		records, keys := sizes.Draw(t, "records"), sizes.Draw(t, "keys")
		usage, limits := budget.usage(records, keys), budget.groupLimits(records, keys)
		if usage > 1 || (usage == 1) != (limits != routing.GroupLimits{}) {
			t.Fatalf("usage %v, limits %+v", usage, limits)
		}
	})
}

func TestCensusIsBoundedByItsLabelsAndRanks(t *testing.T) {
	state := lease.New()
	claim := &leasepb.ClaimInitialRanges{Ranges: []*leasepb.HashRange{
		{First: 0, Last: lease.HashNamespace("foreign") - 1},
		{First: lease.HashNamespace("foreign") + 1, Last: math.MaxUint64},
	}}
	state.Apply(1, 1, &leasepb.Command{Op: &leasepb.Command_ClaimInitialRanges{ClaimInitialRanges: claim}})
	c := newCensus(state, []string{"ns1", "idle", "foreign"})
	for i := range int64(100) {
		n := i * 37 % 100 // ns0 has no holder
		c.add(lease.NamespaceSummary{Name: fmt.Sprint("ns", n), Bytes: n, OldestGrantUnixMs: n})
	}
	if want := map[string]int64{"": 2, "ns1": 1, "idle": 0}; !maps.Equal(c.oldestGrants, want) {
		t.Errorf("the oldest grants are %v, want %v", c.oldestGrants, want)
	}
	if len(c.largest) != rankedNamespaces || len(c.oldest) != rankedNamespaces {
		t.Fatalf("%+v", c)
	}
	for i := range int64(rankedNamespaces) {
		if c.largest[i].Bytes != 99-i || c.oldest[i].OldestGrantUnixMs != 1+i {
			t.Errorf("place %d has %+v and %+v", i, c.largest[i], c.oldest[i])
		}
	}
}

func TestTablesOfAGroupComeFromThisNodeOrTheNewestLeader(t *testing.T) {
	topology := &routing.Topology{
		Nodes: []*shardpb.Node{{Id: 1, Name: "n1"}, {Id: 2, Name: "n2"}, {Id: 3, Name: "n3"}, {Id: 4, Name: "silent"}},
		DataGroups: []*shardpb.Group{
			{Group: 1, Replicas: []uint64{1, 2}}, {Group: 2, Replicas: []uint64{2, 3}},
			{Group: 3, Replicas: []uint64{4}},
		},
	}
	locks := func(group uint64, ratio float64) *shardpb.TableUsage {
		return &shardpb.TableUsage{Name: "locks", Group: group, Ratio: ratio}
	}
	got := mergeTables(topology, nodeReports{
		1: {Tables: []*shardpb.TableUsage{locks(1, 0.1)}},
		2: {
			Tables:    []*shardpb.TableUsage{locks(1, 1), locks(2, 1), {Name: "waits", Ratio: 0.9}},
			LedGroups: []*shardpb.GroupTotals{{Group: 1, Term: 1}, {Group: 2, Term: 1}},
		},
		3: {Tables: []*shardpb.TableUsage{locks(2, 0.2)}, LedGroups: []*shardpb.GroupTotals{{Group: 2, Term: 2}}},
	}, 1)
	if want := []api.TableUsage{
		{Table: "waits", Node: "n2", Ratio: 0.9, State: api.TableNearlyFull},
		{Table: "locks", Group: 1, Ratio: 0.1, State: api.TableOK},
		{Table: "locks", Group: 2, Ratio: 0.2, State: api.TableOK},
	}; !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
