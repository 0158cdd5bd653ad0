package lease

import (
	"fmt"
	"testing"

	"lockd/lease/leasepb"
)

// Operators rely on a usage of 1 meaning refusals, and on any smaller one meaning none.
func TestUsageIsOneExactlyWhenATableRefuses(t *testing.T) {
	id := numberedLease(0)
	isLaneRefused := func(g smallGroup, n int) bool {
		acquires, _ := batchPair(fmt.Sprint(n), 1)
		return g.apply("", acquires).Outcomes[0].Code != leasepb.Code_OK
	}
	for name, tt := range map[string]struct {
		prepare   func(g smallGroup)
		usage     func(Usage) float64
		isRefused func(g smallGroup, n int) bool
	}{
		"locks": {
			usage: func(u Usage) float64 { return u.Locks },
			isRefused: func(g smallGroup, n int) bool {
				return g.apply("", acquireCommand(id, fmt.Sprint(n), 0)).Code != leasepb.Code_OK
			},
		},
		"keys": {
			usage: func(u Usage) float64 { return u.Keys },
			isRefused: func(g smallGroup, n int) bool {
				return g.apply(fmt.Sprint(n), createCommand(id)).Code != leasepb.Code_OK
			},
		},
		"keys with inherited room": {
			prepare: func(g smallGroup) { g.inheritedRoom = keyRoom{bytes: g.quota} },
			usage:   func(u Usage) float64 { return u.Keys },
			isRefused: func(g smallGroup, n int) bool {
				return g.apply(fmt.Sprint(n), createCommand(id)).Code != leasepb.Code_OK
			},
		},
		"keys by their number": {
			prepare: func(g smallGroup) { g.inheritedRoom = keyRoom{count: 20 - maxRememberedKeys} },
			usage:   func(u Usage) float64 { return u.Keys },
			isRefused: func(g smallGroup, n int) bool {
				return g.apply(fmt.Sprint(n), createCommand(id)).Code != leasepb.Code_OK
			},
		},
		"lanes": {
			prepare:   func(g smallGroup) { g.SetLaneBudget(5000) },
			usage:     func(u Usage) float64 { return u.Lanes },
			isRefused: isLaneRefused,
		},
		"lanes that fill their budget exactly": {
			prepare:   func(g smallGroup) { g.SetLaneBudget(20 * (laneRecordBytes + laneOutcomeBytes)) },
			usage:     func(u Usage) float64 { return u.Lanes },
			isRefused: isLaneRefused,
		},
	} {
		t.Run(name, func(t *testing.T) {
			g := newSmallGroup(1, 0)
			if tt.prepare != nil {
				tt.prepare(g)
			}
			for n := 0; ; n++ {
				usage := tt.usage(g.Usage(g.quota))
				isRefused := tt.isRefused(g, n)
				if isRefused != (usage >= 1) || isRefused && n < 10 || n > 1000 {
					t.Fatalf("request %d at a usage of %v is refused: %v", n, usage, isRefused)
				}
				if isRefused {
					return
				}
			}
		})
	}
}

// The keys of releases beyond their budget stop new grants, although the locks themselves are gone (R8).
func TestUsageOfLocksIncludesTheKeysInTheirRoom(t *testing.T) {
	g, id := newSmallGroup(1, 0), numberedLease(0)
	g.fillBudget(t)
	for n := 0; g.Usage(g.quota).Locks < 1; n++ {
		if r := g.apply("", acquireCommand(id, "x", 0)); r.Code != leasepb.Code_OK || n > 1000 {
			t.Fatalf("acquire %d at %+v: %v", n, g.Usage(g.quota), r)
		}
		g.apply(fmt.Sprint("release", n), releaseCommand(id, "x"))
	}
	requireFullOfKeys(t, g.apply("", acquireCommand(id, "x", 0)))
}

func TestUsageWithoutAQuotaIsThatOfTheLargestGroup(t *testing.T) {
	g := newSmallGroup(1, 0)
	g.apply("key", acquireCommand(numberedLease(0), "x", 0))
	if got, want := g.Usage(0), g.Usage(MaxGroupBytes); got != want || got.Locks == 0 {
		t.Errorf("usage %+v, want %+v", got, want)
	}
}

func TestMetadataAddsToTheSizeOfEachRecord(t *testing.T) {
	metadata := []metadataPair{{key: "host", value: "worker-1"}}
	pending := pendingAcquire{metadata: metadata}
	type record interface{ sizeBytes() int64 }
	for _, tt := range []struct{ without, with record }{
		{&lease{}, &lease{metadata: metadata}},
		{&lockEntry{}, &lockEntry{metadata: metadata}},
		{&queuedRequest{}, &queuedRequest{pendingAcquire: pending}},
		{&transaction{}, &transaction{pendingAcquire: pending}},
	} {
		if got, want := tt.with.sizeBytes()-tt.without.sizeBytes(), metadataBytes(metadata); got != want {
			t.Errorf("%T grows by %d bytes, want %d", tt.with, got, want)
		}
	}
}
