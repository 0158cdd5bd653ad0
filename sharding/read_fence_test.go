package sharding

import (
	"testing"

	"lockd/lease"
	"lockd/lease/leasepb"
	"lockd/sharding/routing"
	"lockd/sharding/shardpb"
)

// R26: only a token that may be from before a restore makes a verify depend on another group.
func TestNeedsFenceCheck(t *testing.T) {
	const restored, reset = 1 << 50, 1 << 51
	for _, c := range []struct {
		name          string
		firstCounters []uint64
		index         uint64
		holder        *leasepb.Holder
		want          bool
	}{
		{"no holder", []uint64{restored}, restored, nil, false},
		{"restored token", []uint64{restored, 0}, restored, &leasepb.Holder{Token: 7}, true},
		{"at home", []uint64{restored}, restored, &leasepb.Holder{Token: 7, RenewalMark: lease.RenewalNotHeard}, false},
		{"new token", []uint64{0, reset, restored}, restored + 1, &leasepb.Holder{Token: restored + 1}, false},
		{"only added groups are left", []uint64{0}, restored, &leasepb.Holder{Token: 7}, true},
		{"cluster that began at 1", []uint64{0}, 9, &leasepb.Holder{Token: 7}, false},
	} {
		topology := new(routing.Topology)
		for _, counter := range c.firstCounters {
			topology.DataGroups = append(topology.DataGroups, &shardpb.Group{FirstCounter: counter})
		}
		if got := needsFenceCheck(topology, &leasepb.LockView{Index: c.index, FoundHolder: c.holder}); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}
