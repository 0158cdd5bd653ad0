package sharding

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/metrics"
	"lockd/sharding/shardpb"
)

func TestEachGroupCountsOnceInTheTotals(t *testing.T) {
	got := sumGroups(time.Time{}, []*shardpb.Group{{Group: 1}, {Group: 2}, {Group: 3}}, nodeReports{
		1: {LedGroups: []*shardpb.GroupTotals{{Group: 1, Term: 2, HeldLocks: 100}, {Group: 9, HeldLocks: 100}}},
		2: {LedGroups: []*shardpb.GroupTotals{{Group: 1, Term: 3, HeldLocks: 5, Leases: 2, Waiters: 1}}},
		3: {LedGroups: []*shardpb.GroupTotals{{Group: 3, Term: 1, HeldLocks: 2, Leases: 1}}},
	})
	if got.HeldLocks != 7 || got.Leases != 3 || got.Waiters != 1 || !slices.Equal(got.MissingGroups, []uint64{2}) {
		t.Errorf("got %+v", got)
	}
}

func TestActivityRates(t *testing.T) {
	const none = -1
	var h activityHistory
	now := time.Unix(1000, 0)
	orNone := func(value *float64) float64 {
		if value == nil {
			return none
		}
		return *value
	}
	for _, step := range []struct {
		name        string
		reports     nodeReports
		grants, p99 float64
	}{
		{"first", nodeReports{1: {Grants: 500, Latencies: []uint64{0, 9}}, 2: {Grants: 500}}, none, none},
		{"both", nodeReports{1: {Grants: 550, Latencies: []uint64{100, 9}}, 2: {Grants: 510}}, 12, 0.099},
		{"one is missing", nodeReports{1: {Grants: 555, Latencies: []uint64{100, 9}}}, 1, none},
		{"it is back", nodeReports{1: {Grants: 555}, 2: {Grants: 610}}, 10, none},
		{"restart, lost replica", nodeReports{1: {Grants: 900, StartedUnixMs: 1}, 2: {Grants: 3}}, 0, none},
	} {
		now = now.Add(5 * time.Second)
		h.add(api.ActivitySample{At: api.Time{Time: now}}, step.reports)
		last := h.samples[len(h.samples)-1]
		if grants, p99 := orNone(last.GrantsPerSecond), orNone(last.LatencyP99Millis); grants != step.grants || p99 != step.p99 {
			t.Errorf("%s: %v grants a second, p99 %v ms, want %v and %v", step.name, grants, p99, step.grants, step.p99)
		}
	}
	for range 1000 {
		now = now.Add(activityInterval)
		h.add(api.ActivitySample{At: api.Time{Time: now}}, nodeReports{1: {}})
	}
	if len(h.samples) != 121 || len(h.previous) != 1 {
		t.Errorf("the history has %d samples and %d nodes", len(h.samples), len(h.previous))
	}
}

func TestActivityComesFromAllNodes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		nodes := startNodes(t, 3)
		backupAt := time.UnixMilli(1_700_000_000_000)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		var monitors []*ActivityMonitor
		for i, n := range nodes {
			m := NewActivityMonitor(n, func() metrics.Latencies { return nil })
			storage := api.NodeStorage{DiskBytes: 100, DiskFreeBytes: 10}
			if i == 2 {
				storage.LastBackupAt.Time = backupAt
			}
			running.Go(func() { m.Run(ctx, func() api.NodeStorage { return storage }) })
			monitors = append(monitors, m)
		}
		var a api.Activity
		await := func(nodes int) {
			within(t, time.Minute, "the running nodes report all groups", func() bool {
				var err error
				a, err = monitors[0].Read(ctx)
				return err == nil && len(a.Nodes) == nodes && a.Current.MissingGroups == nil && len(a.History) > 1
			})
		}
		await(3)
		if n := a.Nodes[2]; !n.LastBackupAt.Equal(backupAt) || n.DiskFreeBytes != 10 || !a.Nodes[0].LastBackupAt.IsZero() {
			t.Errorf("the nodes are %+v", a.Nodes)
		}
		nodes[1].Close()
		await(2)
	})
}
