package main

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// dataGroups returns the groups that hold locks, as the first node knows them.
func dataGroups(h *harness, s measuredServer) []api.Group {
	return slices.DeleteFunc(allGroups(h, s), func(g api.Group) bool { return g.ID == 0 })
}

// balanceLeaders spreads the leaders of the data groups evenly. The cluster does that too, but only after a quiet
// time, and so perhaps during a measurement.
func balanceLeaders(ctx context.Context, h *harness, s measuredServer) {
	var failure proc.Response
	for deadline := time.Now().Add(proc.Patience); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		groups := dataGroups(h, s)
		if isBalanced(groups, len(s.addrs)) {
			return
		}
		for i, leader := range evenLeaders(groups) {
			if leader == groups[i].Leader {
				continue
			}
			path := fmt.Sprintf("/v1/cluster/groups/%d/leader", groups[i].ID)
			// A node that has just started refuses, so the next pass retries.
			r := s.send(ctx, 0, http.MethodPost, path, map[string]string{"node": leader})
			if r.StatusCode != http.StatusOK {
				failure = r
			}
		}
	}
	h.Fatalf("%s: the leaders stay uneven: %+v; last failed transfer: %+v", s.name, dataGroups(h, s), failure)
}

func leaderCounts(groups []api.Group) map[string]int {
	counts := map[string]int{}
	for _, g := range groups {
		counts[g.Leader]++
	}
	return counts
}

// isBalanced reports whether each group has a leader, and no node leads two groups more than another.
func isBalanced(groups []api.Group, nodes int) bool {
	byNode := leaderCounts(groups)
	counts := slices.Collect(maps.Values(byNode))
	if len(counts) < nodes {
		counts = append(counts, 0)
	}
	return byNode[""] == 0 && slices.Max(counts)-slices.Min(counts) <= 1
}

// evenLeaders chooses a leader among the replicas of each group. In each pass, every node gets one more group: a free
// one, or one from a node that can get another in its place. A greedy choice could leave a node without any.
func evenLeaders(groups []api.Group) []string {
	leaders := make([]string, len(groups))
	var take func(node string, tried map[int]bool) bool
	take = func(node string, tried map[int]bool) bool {
		for i, g := range groups {
			if tried[i] || leaders[i] == node || !slices.Contains(g.Replicas, node) {
				continue
			}
			tried[i] = true
			if leaders[i] == "" || take(leaders[i], tried) {
				leaders[i] = node
				return true
			}
		}
		return false
	}
	var nodes []string
	for _, g := range groups {
		nodes = append(nodes, g.Replicas...)
	}
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	for range groups {
		for _, node := range nodes {
			take(node, map[int]bool{})
		}
	}
	return leaders
}
