package main

import (
	"slices"
	"time"

	"lockd/api"
	"lockd/internal/testing/proc"
)

// A cluster places its own leaders, but only after a calm time, and so perhaps during a measurement. The benchmarks
// wait for that. Moving the leaders here would measure a placement that no user gets.

// leaderSettleTime is how long leaders must have stayed where they are, before the cluster counts as content with them.
// The controller waits for 8 s (systemgroup.DefaultBalanceAfter), and then needs a few more.
const leaderSettleTime = 12 * time.Second

// leaderWatch notices when the leaders of a cluster have stopped moving.
type leaderWatch struct {
	leaders   []string // by group
	changedAt time.Time
}

// isSettled records the current leaders, and reports whether they have been the same for leaderSettleTime.
func (w *leaderWatch) isSettled(groups []api.Group, now time.Time) bool {
	var leaders []string
	for _, g := range groups {
		leaders = append(leaders, g.Leader)
	}
	if slices.Contains(leaders, "") || !slices.Equal(leaders, w.leaders) {
		w.leaders, w.changedAt = leaders, now
	}
	return now.Sub(w.changedAt) >= leaderSettleTime
}

// awaitLeaders returns when the cluster has placed its leaders.
func awaitLeaders(h *harness, s measuredServer) {
	for deadline := time.Now().Add(2 * proc.Patience); time.Now().Before(deadline); time.Sleep(250 * time.Millisecond) {
		groups := allGroups(h, s)
		// Gathered leaders have nowhere to go, unless the baseline is a release that spreads them.
		isGathered := groups[0].Leader != "" && len(leaderCounts(groups)) == 1 && s.name == lockdName
		if s.leaders.isSettled(groups, time.Now()) || isGathered {
			return
		}
	}
	h.Fatalf("%s: the leaders keep moving: %+v", s.name, allGroups(h, s))
}

// dataGroups returns the groups that hold locks, as the first node knows them.
func dataGroups(h *harness, s measuredServer) []api.Group {
	return slices.DeleteFunc(allGroups(h, s), func(g api.Group) bool { return g.ID == 0 })
}

// nodesByLeaderships returns the nodes in ascending order of the data groups that they lead.
func nodesByLeaderships(h *harness, s measuredServer) []*proc.Node {
	counts := leaderCounts(dataGroups(h, s))
	return slices.SortedFunc(slices.Values(s.cluster.Nodes), func(a, b *proc.Node) int {
		return counts[a.Name] - counts[b.Name]
	})
}

func leaderCounts(groups []api.Group) map[string]int {
	counts := map[string]int{}
	for _, g := range groups {
		counts[g.Leader]++
	}
	return counts
}
