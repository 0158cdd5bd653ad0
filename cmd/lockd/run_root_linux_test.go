//go:build root

package main

import (
	"strings"
	"syscall"
	"testing"

	"lockd/client/lockdtest"
)

// TestRunNeedsTheListOfProcesses tests that no command is started if /proc is that of
// another PID namespace: nobody could find the processes that have to be ended.
func TestRunNeedsTheListOfProcesses(t *testing.T) {
	cmd := lockdProcess(lockdtest.Start(t), "run", "a", "--", "echo", "no")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	output, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 125 || !strings.Contains(string(output), "/proc") {
		t.Errorf("%v: %s", err, output)
	}
}
