package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
)

// pkill matches a process's name, or with -f its command line. The test binary is called lockd.test.
func TestKillByNameLeavesTheSupervisor(t *testing.T) {
	t.Parallel()
	r := startStubbornRun(t, "--ttl=1h --grace=30m", "wait")
	for _, file := range []string{"comm", "cmdline"} {
		for process, wantsMatch := range map[int]bool{r.watchdog.Process.Pid: true, r.supervisor: false} {
			text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", process, file))
			if err != nil || strings.Contains(string(text), "lockd") != wantsMatch {
				t.Errorf("the %s of process %d is %q (error: %v), want lockd in it: %v", file, process, text, err, wantsMatch)
			}
		}
	}
	signalTo(t, r.watchdog.Process.Pid, syscall.SIGKILL)
	r.wantGoneAtNextGrant()
	r.wantStatus(-1)
}
