package load

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"lockd/internal/platform"
)

// resourceUsage is the resource usage of processes from their start to measuredAt.
type resourceUsage struct {
	measuredAt   time.Time
	ownCPUTime   time.Duration // of this process, which runs the clients
	serverUsages []ServerReport
}

func readUsage(pids []int) (resourceUsage, error) {
	u := resourceUsage{measuredAt: time.Now()}
	var err error
	if u.ownCPUTime, err = platform.CPUTime(); err != nil {
		return u, fmt.Errorf("own CPU time: %w", err)
	}
	for _, pid := range pids {
		s, err := readServerUsage(pid)
		if err != nil {
			return u, fmt.Errorf("usage of process %d: %w", pid, err)
		}
		u.serverUsages = append(u.serverUsages, s)
	}
	return u, nil
}

func readServerUsage(pid int) (s ServerReport, err error) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return s, err
	}
	stat, err := process.Stat()
	if err != nil {
		return s, err
	}
	io, err := process.IO()
	if err != nil {
		return s, err
	}
	threads, err := procfs.AllThreads(pid)
	s = ServerReport{PID: pid, CPUSeconds: stat.CPUTime(), WrittenBytes: io.WriteBytes}
	for _, thread := range threads { // Go seldom ends a thread, so the sum of their context switches grows
		status, err := thread.NewStatus()
		if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, syscall.ESRCH) {
			return s, err
		}
		s.ContextSwitches += status.TotalCtxtSwitches()
	}
	return s, err
}
