package main

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/prometheus/procfs"
)

// newCPULimitReader returns a function that reads the CPU limit of this process's cgroup, which is infinite if there is
// none. The mounts are read once, because a host can have thousands.
func newCPULimitReader() func() (cores float64, err error) {
	readMounts := sync.OnceValues(procfs.GetMounts)
	return func() (float64, error) {
		self, err := procfs.Self()
		if err != nil {
			return 0, err
		}
		cgroups, err := self.Cgroups()
		if errors.Is(err, fs.ErrNotExist) { // the kernel has no cgroups
			return math.Inf(1), nil
		}
		mounts, mountsErr := readMounts()
		if err := errors.Join(err, mountsErr); err != nil {
			return 0, err
		}
		return readCPULimit(cgroups, mounts)
	}
}

// readCPULimit returns the limit of a process with these cgroups. If a hierarchy of version 1 has the CPU controller,
// that of version 2 does not.
func readCPULimit(cgroups []procfs.Cgroup, mounts []*procfs.MountInfo) (cores float64, err error) {
	i := slices.IndexFunc(cgroups, func(c procfs.Cgroup) bool { return slices.Contains(c.Controllers, "cpu") })
	isV1 := i >= 0
	if !isV1 {
		i = slices.IndexFunc(cgroups, func(c procfs.Cgroup) bool { return c.HierarchyID == 0 })
	}
	if i < 0 {
		return math.Inf(1), nil
	}
	path := cgroups[i].Path
	for _, m := range slices.Backward(mounts) { // a later mount may hide an earlier one
		_, hasCPU := m.SuperOptions["cpu"]
		isHierarchy := isV1 && m.FSType == "cgroup" && hasCPU || !isV1 && m.FSType == "cgroup2"
		below, err := filepath.Rel(m.Root, path)
		if isHierarchy && err == nil && filepath.IsLocal(below) && !strings.HasPrefix(path, "/..") {
			return readSmallestQuota(m.MountPoint, below, isV1)
		}
	}
	if path == "/" { // the machine does not use cgroups
		return math.Inf(1), nil
	}
	return 0, fmt.Errorf("the cgroup %s is not mounted", path)
}

// readSmallestQuota returns the smallest limit of a cgroup and its visible ancestors, such as a pod or a slice.
func readSmallestQuota(mountPoint, cgroup string, isV1 bool) (cores float64, err error) {
	if _, err := os.Stat(filepath.Join(mountPoint, cgroup)); err != nil {
		return 0, err
	}
	files := []string{"cpu.max"}
	if isV1 {
		files = []string{"cpu.cfs_quota_us", "cpu.cfs_period_us"}
	}
	for cores = math.Inf(1); ; cgroup = filepath.Dir(cgroup) {
		quota, err := readQuota(filepath.Join(mountPoint, cgroup), files)
		if err != nil {
			return 0, err
		}
		cores = min(cores, quota)
		if cgroup == "." {
			return cores, nil
		}
	}
}

// readQuota returns the limit of one cgroup, whose files together have a quota and a period.
func readQuota(dir string, files []string) (cores float64, err error) {
	var fields []string
	for _, name := range files {
		text, err := os.ReadFile(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) { // the controller is not enabled here
			return math.Inf(1), nil
		}
		if err != nil {
			return 0, err
		}
		fields = append(fields, strings.Fields(string(text))...)
	}
	if len(fields) == 2 {
		if fields[0] == "max" || fields[0] == "-1" {
			return math.Inf(1), nil
		}
		quota, quotaErr := strconv.ParseUint(fields[0], 10, 64)
		period, periodErr := strconv.ParseUint(fields[1], 10, 64)
		if quotaErr == nil && periodErr == nil && quota > 0 && period > 0 {
			return float64(quota) / float64(period), nil
		}
	}
	return 0, fmt.Errorf("%s has the malformed CPU limit %q", dir, fields)
}
