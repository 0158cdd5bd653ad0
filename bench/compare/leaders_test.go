package main

import (
	"testing"

	"lockd/api"
)

func TestEvenLeaders(t *testing.T) {
	for name, replicas := range map[string][][]string{
		"a greedy choice leaves c out": {{"a", "c"}, {"a", "b"}, {"b", "a"}},
		"more groups than nodes":       {{"a", "b", "c"}, {"a", "b", "c"}, {"a", "b", "c"}, {"a", "b", "c"}},
	} {
		var groups []api.Group
		for _, nodes := range replicas {
			groups = append(groups, api.Group{Leader: "a", Replicas: nodes})
		}
		if isBalanced(groups, 3) {
			t.Errorf("%s: one leader of all groups counts as balanced", name)
		}
		for i, leader := range evenLeaders(groups) {
			groups[i].Leader = leader
		}
		if counts := leaderCounts(groups); !isBalanced(groups, 3) || len(counts) != 3 {
			t.Errorf("%s: %+v", name, groups)
		}
	}
}
