package systemgroup

import (
	"testing"

	"lockd/sharding/routing"
)

// R16: a group reset reads the counter of a restore from the topology, because the node may have no replica.
func TestRestoredGroupsRecordTheirCounter(t *testing.T) {
	c := Config{InitialMembers: []routing.Member{{ID: 1, Name: "n1"}}, GroupCount: 2, Restored: &RestoredCluster{Counter: 1 << 50}}
	groups := c.newBootstrap().Groups
	if len(groups) != 2 || groups[0].FirstCounter != 1<<50 || groups[1].FirstCounter != 1<<50 {
		t.Errorf("the groups are %v", groups)
	}
}
