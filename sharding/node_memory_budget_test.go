package sharding

import (
	"slices"
	"testing"

	"lockd/lease"
	"lockd/sharding/routing"
)

func TestGroupLimit(t *testing.T) {
	const budget = memoryBudget(2100) // 1200 for records
	for name, tt := range map[string]struct {
		sizes []int64
		want  int64
	}{
		"no replicas":               {nil, 0},
		"one busy group among many": {append(make([]int64, 29), 909), 0},
		"it fills the shared part":  {append(make([]int64, 29), 910), 10},
		"four groups with room":     {[]int64{300, 300, 300, 299}, 0},
		"four full groups":          {[]int64{300, 300, 300, 300}, 75},
		"thirty equal groups":       {slices.Repeat([]int64{40}, 30), 10},
		"stored data over it":       {[]int64{5000, 0}, 150},
	} {
		if got := budget.groupLimits(tt.sizes, nil).RecordBytes; got != tt.want {
			t.Errorf("%s: %d, want %d", name, got, tt.want)
		}
	}
}

func TestKeysHaveTheirOwnPartOfTheBudget(t *testing.T) {
	const budget = memoryBudget(2100) // 1200 for records, and 600 for keys
	for name, tt := range map[string]struct {
		records, keys int64
		want          routing.GroupLimits
	}{
		"room for both":                   {1199, 599, routing.GroupLimits{}},
		"full of keys":                    {1199, 600, routing.GroupLimits{KeyBytes: 150}},
		"full of locks":                   {1200, 599, routing.GroupLimits{RecordBytes: 300}},
		"releases keep the room of locks": {700, 1100, routing.GroupLimits{RecordBytes: 300, KeyBytes: 150, IsKeyReserveFull: true}},
		"the last of the reserve":         {0, 675, routing.GroupLimits{KeyBytes: 150}},
		"beyond the reserve":              {0, 676, routing.GroupLimits{KeyBytes: 150, IsKeyReserveFull: true}},
		"the reserve is room for locks":   {1190, 610, routing.GroupLimits{RecordBytes: 300, KeyBytes: 150}},
	} {
		if got := budget.groupLimits([]int64{tt.records}, []int64{tt.keys}); got != tt.want {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
	}
}

func TestEventsOfALargeNodeShareOneBudget(t *testing.T) {
	const budget, quiet = memoryBudget(64 << 30), 1000
	for _, busyGroups := range []int{1, 4, 64} {
		limit := budget.feedLimit(append(slices.Repeat([]int64{1 << 30}, busyGroups), quiet))
		if want := (maxEventBytes - quiet) / int64(busyGroups); limit != want {
			t.Errorf("%d busy groups may keep %d bytes each, want %d", busyGroups, limit, want)
		}
	}
}

func TestFeedLimit(t *testing.T) {
	const budget = memoryBudget(2800) // 300 for events
	for name, tt := range map[string]struct {
		sizes []int64
		want  int64
	}{
		"no replicas":        {nil, 300},
		"one busy feed":      {[]int64{10, 100, 0}, 290},
		"two over the rest":  {[]int64{500, 20, 200}, 140},
		"all over the share": {[]int64{500, 500, 500}, 100},
	} {
		if got := budget.feedLimit(tt.sizes); got != tt.want {
			t.Errorf("%s: %d, want %d", name, got, tt.want)
		}
	}
}

func TestOnlyLongRunsOfClosedLocksTakeMoreRoom(t *testing.T) {
	const locks, lockBytes = 1000, 812
	for runBytes, want := range map[int64]int64{0: lockBytes, 352 + 60: lockBytes, 352 + 160 + 40: lockBytes + 40} {
		stats := &lease.Stats{Bytes: locks * lockBytes, LockDelays: locks, KeptRunBytes: locks * runBytes}
		if got := recordBytes(stats) / locks; got != want {
			t.Errorf("with a run of %d bytes, a closed lock counts %d bytes, want %d", runBytes, got, want)
		}
	}
}
