package main

import (
	"testing"

	"lockd/lease"
)

func TestDefaultMaxGroupBytes(t *testing.T) {
	for memory, want := range map[int64]int64{1 << 20: minMaxGroupBytes, 1 << 30: 64 << 20, 1 << 40: lease.MaxGroupBytes} {
		if got := defaultMaxGroupBytes(memory); got != want {
			t.Errorf("with %d bytes: %d, want %d", memory, got, want)
		}
	}
	if q := (Config{Quotas: QuotaConfig{GroupBytes: 1 << 30, CallerLeases: 7}}).groupQuotas(); q.GroupBytes != 1<<30 || q.LeasesPerCaller != 7 {
		t.Errorf("%+v", q)
	}
}

func TestMemoryBudget(t *testing.T) {
	for quotas, want := range map[QuotaConfig]int64{
		{}:                      448 << 20,
		{GroupBytes: 1 << 20}:   448 << 20,
		{GroupBytes: 100 << 20}: 700 << 20,
		{GroupBytes: 100 << 20, NodeBytes: 50 << 20}: 50 << 20,
	} {
		if got := (Config{Quotas: quotas}).memoryBudget(1 << 30); got != want {
			t.Errorf("%+v: %d, want %d", quotas, got, want)
		}
	}
}

// A restart replays up to this much of each group's log, however small the state is. 256 MiB took 8 s of CPU.
func TestDefaultsBoundTheReplayOfARestart(t *testing.T) {
	c := defaultConfig()
	if replayed := ByteSize(c.Cluster.GroupCount) * c.SnapshotBytes; replayed > 16<<20 {
		t.Errorf("a node with a small state replays up to %v", replayed)
	}
}
