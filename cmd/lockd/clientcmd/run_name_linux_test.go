package clientcmd_test

import (
	"fmt"
	"os"
	"regexp"
	"syscall"
	"testing"
)

// pkill matches a process's name, or with -f its command line. Here, lockd has the name of the test binary.
func TestKillByNameLeavesTheSupervisor(t *testing.T) {
	t.Parallel()
	r := startStubbornRun(t, "--ttl=1h --grace=30m", "wait")
	names := regexp.MustCompile(`lockd|clientcmd\.test`)
	for _, file := range []string{"comm", "cmdline"} {
		for process, wantsMatch := range map[int]bool{r.watchdog.Process.Pid: true, r.supervisor: false} {
			text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", process, file))
			if err != nil || names.Match(text) != wantsMatch {
				t.Errorf("the %s of process %d is %q, %v; want a match: %v", file, process, text, err, wantsMatch)
			}
		}
	}
	signalTo(t, r.watchdog.Process.Pid, syscall.SIGKILL)
	r.wantGoneAtNextGrant()
	r.wantStatus(-1)
}
