// Package cgroup limits processes as a container would. It needs root on Linux, with cgroups of version 1 or 2.
package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	root = "/sys/fs/cgroup"
	// cpuPeriod is the kernel's default.
	cpuPeriod = 100 * time.Millisecond
	// exitPatience only guards against hanging.
	exitPatience = time.Minute
)

// Controller is the resource that a Group limits.
type Controller string

// The controllers.
const (
	CPU   Controller = "cpu"
	Tasks Controller = "pids"
)

// Group is a control group, which has no limit at first.
type Group struct {
	dir  string
	isV1 bool
}

// New creates a group. The caller must call Remove.
func New(controller Controller) (*Group, error) {
	parent := filepath.Join(root, string(controller))
	_, err := os.Stat(filepath.Join(parent, "tasks"))
	isV1 := err == nil
	if !isV1 {
		parent = root
	}
	dir, err := os.MkdirTemp(parent, "lockd-test-")
	if err != nil {
		return nil, fmt.Errorf("create a cgroup: %w", err)
	}
	return &Group{dir, isV1}, nil
}

// Add moves a process into the group. Its later children start there.
func (g *Group) Add(pid int) error { return write(g.dir, "cgroup.procs", pid) }

// LimitCPU gives the group a share of one processor.
func (g *Group) LimitCPU(cores float64) error {
	quota := int(cores * float64(cpuPeriod.Microseconds()))
	if g.isV1 {
		return write(g.dir, "cpu.cfs_quota_us", quota)
	}
	return write(g.dir, "cpu.max", quota)
}

// RaiseCPUWeight lets the group's processes run ahead of others, so that a busy machine hardly slows them down.
func (g *Group) RaiseCPUWeight() error {
	if g.isV1 {
		return write(g.dir, "cpu.shares", 100*1024)
	}
	return write(g.dir, "cpu.weight", 100*100)
}

// ForbidNewTasks lets the group's processes start no further thread or process.
func (g *Group) ForbidNewTasks() error { return write(g.dir, "pids.max", 0) }

// Remove frees the processes from their limits, and removes the group.
func (g *Group) Remove() error {
	err := g.tryRemove()
	// A process that is exiting cannot be moved, and keeps the group busy for a moment.
	for deadline := time.Now().Add(exitPatience); errors.Is(err, syscall.EBUSY) && time.Now().Before(deadline); {
		time.Sleep(10 * time.Millisecond)
		err = g.tryRemove()
	}
	return err
}

func (g *Group) tryRemove() error {
	pids, err := os.ReadFile(filepath.Join(g.dir, "cgroup.procs"))
	if err != nil {
		return err
	}
	for pid := range strings.FieldsSeq(string(pids)) {
		if err := write(filepath.Dir(g.dir), "cgroup.procs", pid); err != nil && !errors.Is(err, syscall.ESRCH) {
			return err
		}
	}
	return os.Remove(g.dir)
}

func write(dir, file string, value any) error {
	return os.WriteFile(filepath.Join(dir, file), fmt.Append(nil, value), 0o644)
}
