package sharding

import (
	"maps"
	"slices"
	"time"

	"lockd/api"
	"lockd/metrics"
	"lockd/sharding/shardpb"
)

// activitySpan is how far back the history reaches.
const activitySpan = 10 * time.Minute

// nodeReports has reports by the id of their node.
type nodeReports map[uint64]*shardpb.NodeReport

// leaderReport is the report of a group's leader, and the group's part of it.
type leaderReport struct {
	report *shardpb.NodeReport
	totals *shardpb.GroupTotals
}

// newestLeaders returns one report for each group, even if a deposed leader still reports it.
func (reports nodeReports) newestLeaders() map[uint64]leaderReport {
	newest := make(map[uint64]leaderReport)
	for _, r := range reports {
		for _, g := range r.LedGroups {
			if g.Term >= newest[g.Group].totals.GetTerm() {
				newest[g.Group] = leaderReport{r, g}
			}
		}
	}
	return newest
}

// sumGroups returns a sample without rates.
func sumGroups(now time.Time, groups []*shardpb.Group, reports nodeReports) api.ActivitySample {
	newest := reports.newestLeaders()
	sample := api.ActivitySample{At: api.Time{Time: now}}
	for _, g := range groups {
		totals := newest[g.Group].totals
		if totals == nil {
			sample.MissingGroups = append(sample.MissingGroups, g.Group)
			continue
		}
		sample.HeldLocks += totals.HeldLocks
		sample.Leases += totals.Leases
		sample.Waiters += totals.Waiters
	}
	return sample
}

// activityHistory turns the counters of nodes into rates, and keeps the samples of the last activitySpan.
type activityHistory struct {
	samples  []api.ActivitySample
	previous map[uint64]datedReport // by node
}

type datedReport struct {
	*shardpb.NodeReport
	at time.Time
}

// add completes a sample with the rates since each node's previous report, and appends it.
func (h *activityHistory) add(sample api.ActivitySample, reports nodeReports) {
	now := sample.At.Time
	if h.previous == nil {
		h.previous = make(map[uint64]datedReport)
	}
	var grantRate float64
	var latencies metrics.Latencies
	for node, r := range reports {
		before, isKnown := h.previous[node]
		h.previous[node] = datedReport{r, now}
		if !isKnown || before.StartedUnixMs != r.StartedUnixMs || !now.After(before.at) {
			continue
		}
		grantRate += float64(increase(before.Grants, r.Grants)) / now.Sub(before.at).Seconds()
		sample.GrantsPerSecond = &grantRate
		for i := range min(len(before.Latencies), len(r.Latencies)) {
			if i == len(latencies) {
				latencies = append(latencies, 0)
			}
			latencies[i] += increase(before.Latencies[i], r.Latencies[i])
		}
	}
	if p99, ok := latencies.Quantile(0.99); ok {
		sample.LatencyP99Millis = new(float64(p99.Microseconds()) / 1000)
	}
	isOld := func(at time.Time) bool { return now.Sub(at) > activitySpan }
	h.samples = slices.DeleteFunc(append(h.samples, sample), func(s api.ActivitySample) bool { return isOld(s.At.Time) })
	maps.DeleteFunc(h.previous, func(_ uint64, r datedReport) bool { return isOld(r.at) })
}

// increase returns 0 for a counter that has shrunk, as a node's grants do when it gives a replica away.
func increase(before, after uint64) uint64 { return after - min(before, after) }
