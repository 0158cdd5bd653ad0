package main

import (
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/procfs"
)

func TestCPULimitOfCgroups(t *testing.T) {
	const unknown = 0
	none := math.Inf(1)
	type files = map[string]string
	v1 := func(quota string) files {
		return files{"v1/a/cpu.cfs_quota_us": quota, "v1/a/cpu.cfs_period_us": "100000\n", "v2/a/cpu.max": "1 1000"}
	}
	for _, c := range []struct {
		name, path, mountRoot string
		isV1                  bool
		files                 files
		want                  float64
	}{
		{"version 1", "/a", "/", true, v1("25000\n"), 0.25},
		{"version 1 without a limit", "/a", "/", true, v1("-1\n"), none},
		{"a container sees only its part", "/docker/a", "/docker", true, v1("150000\n"), 1.5},
		{"version 2", "/", "/", false, files{"v2/cpu.max": "5000 50000\n"}, 0.1},
		{"version 2 without a limit", "/a", "/", false, files{"v2/a/cpu.max": "max 100000\n"}, none},
		{"no controller", "/a", "/", false, files{"v2/a/cgroup.procs": ""}, none},
		{"a slice", "/a/b", "/", false, files{"v2/a/cpu.max": "50 100", "v2/a/b/cpu.max": "200 100"}, 0.5},
		{"malformed", "/a", "/", false, files{"v2/a/cpu.max": "25000"}, unknown},
		{"a missing directory", "/a", "/", false, files{"v2/cpu.max": "max 100000"}, unknown},
		{"outside the mount", "/a", "/b", false, files{"v2/cpu.max": "max 100000"}, unknown},
		{"outside the namespace", "/../a", "/", false, files{"v2/a/cpu.max": "max 100000"}, unknown},
	} {
		dir := t.TempDir()
		for name, text := range c.files {
			path := filepath.Join(dir, name)
			if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		cgroups := []procfs.Cgroup{{HierarchyID: 2, Controllers: []string{"cpuset"}, Path: "/other"}, {Path: c.path}}
		if c.isV1 {
			cpu := procfs.Cgroup{HierarchyID: 1, Controllers: []string{"cpu", "cpuacct"}, Path: c.path}
			cgroups = append(cgroups, cpu)
		}
		mounts := []*procfs.MountInfo{
			{FSType: "cgroup", Root: c.mountRoot, MountPoint: dir + "/v1", SuperOptions: files{"cpu": ""}},
			{FSType: "cgroup", Root: "/", MountPoint: dir + "/cpuset", SuperOptions: files{"cpuset": ""}},
			{FSType: "cgroup2", Root: c.mountRoot, MountPoint: dir + "/v2"},
		}
		if got, err := readCPULimit(cgroups, mounts); got != c.want || (err != nil) != (c.want == unknown) {
			t.Errorf("%s: %v cores, %v; want %v", c.name, got, err, c.want)
		}
	}
}
