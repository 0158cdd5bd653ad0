package main

import (
	"errors"
	"os"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestMemorySize(t *testing.T) {
	failing := func(err error) memlimit.Provider { return func() (uint64, error) { return 0, err } }
	machine := memlimit.Limit(16 << 30)
	for name, tt := range map[string]struct {
		machine, cgroup memlimit.Provider
		want            int64
		wantErr         error
	}{
		"machine":           {machine, failing(memlimit.ErrNoLimit), 16 << 30, nil},
		"container":         {machine, memlimit.Limit(1 << 30), 1 << 30, nil},
		"huge container":    {machine, memlimit.Limit(1 << 63), 16 << 30, nil},
		"without cgroups":   {machine, failing(memlimit.ErrNoCgroup), 16 << 30, nil},
		"unreadable cgroup": {machine, failing(os.ErrPermission), 16 << 30, os.ErrPermission},
		"unknown system":    {failing(memlimit.ErrNoLimit), failing(memlimit.ErrCgroupsNotSupported), 0, nil},
	} {
		if got, err := readMemorySize(tt.machine, tt.cgroup); got != tt.want || !errors.Is(err, tt.wantErr) {
			t.Errorf("%s: %d, %v; want %d, %v", name, got, err, tt.want, tt.wantErr)
		}
	}
}

func TestConnectionsFollowMemoryAndFiles(t *testing.T) {
	for name, tt := range map[string]struct {
		memory              int64
		nodeBytes           ByteSize
		files, conns, waits int
	}{
		"container":            {256 << 20, 0, assumedMaxFiles, 1365, 1109},
		"explicit budget":      {16 << 30, 112 << 20, assumedMaxFiles, 1365, 1109},
		"budget beyond memory": {256 << 20, 1 << 62, assumedMaxFiles, 1365, 1109},
		"tiny budget":          {16 << 30, 1 << 20, assumedMaxFiles, 682, 512},
		"few files":            {16 << 30, 0, 24_000, 10_976, 10_290},
	} {
		c := Config{Quotas: QuotaConfig{NodeBytes: tt.nodeBytes}}
		conns := c.maxClientConns(tt.memory, divideFileLimit(tt.files))
		if waits := c.callerQuotas(conns).AllWaits; conns != tt.conns || waits != tt.waits {
			t.Errorf("%s: %d connections and %d waits, want %d and %d", name, conns, waits, tt.conns, tt.waits)
		}
	}
}
