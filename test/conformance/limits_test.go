//go:build conformance

package conformance

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"lockd/internal/testing/cgroup"
	"lockd/test/internal/adapter"
)

// These troubles are limits that the kernel sets for a running process, so they need Linux.

// useUpDescriptors lets the client's processes open no further file, unless they close one.
func (s *scene) useUpDescriptors(c *adapter.Process) (end func()) {
	return s.lowerLimit(c, "nofile", func(pid int) (free int) {
		for ; ; free++ {
			if _, err := os.Lstat(fmt.Sprintf("/proc/%d/fd/%d", pid, free)); err != nil {
				return free
			}
		}
	})
}

// forbidThreads lets the client's processes start no further thread.
func (s *scene) forbidThreads(c *adapter.Process) (end func()) {
	if os.Geteuid() != 0 { // root ignores this limit
		return s.lowerLimit(c, "nproc", func(int) int { return 0 })
	}
	group, err := cgroup.New(cgroup.Tasks)
	s.must(err)
	end = sync.OnceFunc(func() {
		if err := group.Remove(); err != nil {
			s.t.Errorf("end the limit of threads: %v", err)
		}
	})
	s.t.Cleanup(end)
	for _, pid := range s.holdingProcesses(c) {
		s.must(group.Add(pid))
	}
	s.must(group.ForbidNewTasks())
	return end
}

func (s *scene) lowerLimit(c *adapter.Process, resource string, limitOf func(pid int) int) (end func()) {
	previous := make(map[int]string)
	for _, pid := range s.holdingProcesses(c) {
		previous[pid] = s.setSoftLimit(pid, resource, fmt.Sprint(limitOf(pid)))
	}
	return func() {
		if limit, ok := previous[c.ID()]; ok { // a command exits with its lock
			s.setSoftLimit(c.ID(), resource, limit)
		}
	}
}

// holdingProcesses returns the processes of lockd below an adapter, or else the adapter itself.
func (s *scene) holdingProcesses(c *adapter.Process) []int {
	if pids := s.lockdProcessesBelow(c.ID()); len(pids) > 0 {
		return pids
	}
	return []int{c.ID()}
}

func (s *scene) lockdProcessesBelow(parent int) (pids []int) {
	output, err := exec.Command("pgrep", "--parent", fmt.Sprint(parent)).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 {
		return nil
	}
	s.must(err)
	for field := range strings.FieldsSeq(string(output)) {
		pid, err := strconv.Atoi(field)
		s.must(err)
		program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
		s.must(err)
		if filepath.Base(program) == "lockd" {
			pids = append(append(pids, pid), s.lockdProcessesBelow(pid)...)
		}
	}
	return pids
}

// setSoftLimit returns the previous limit.
func (s *scene) setSoftLimit(pid int, resource, limit string) string {
	prlimit := func(args ...string) string {
		output, err := exec.Command("prlimit", append(args, "--pid", fmt.Sprint(pid))...).CombinedOutput()
		if err != nil {
			s.t.Fatalf("prlimit %q: %v: %s", args, err, output)
		}
		return strings.TrimSpace(string(output))
	}
	previous := prlimit("--"+resource, "--noheadings", "--output", "SOFT")
	prlimit("--" + resource + "=" + limit + ":")
	return previous
}

func (s *scene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}
