package main

import (
	"os"
	"path/filepath"
	"testing"

	"lockd/lease"
)

func TestMemorySize(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	machine, missing := file("meminfo", "MemTotal:       16384000 kB\nMemFree:         1 kB\n"), filepath.Join(dir, "missing")
	for name, tt := range map[string]struct {
		machineFile, containerFile string
		want                       int64
	}{
		"machine":                   {machine, file("max", "max\n"), 16384000 << 10},
		"container":                 {machine, file("1G", "1073741824\n"), 1 << 30},
		"without control groups":    {machine, missing, 16384000 << 10},
		"a system other than Linux": {missing, missing, assumedMemory},
	} {
		if got := readMemorySize(tt.machineFile, tt.containerFile); got != tt.want {
			t.Errorf("%s: %d, want %d", name, got, tt.want)
		}
	}
}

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
