package clientcmd_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"lockd/client"
	"lockd/client/lockdtest"
	"lockd/internal/testing/proc"
)

// childOfWatchdog returns the idle process of a lockd run, or else its supervisor.
func childOfWatchdog(t *testing.T, watchdog int, wantsIdle bool) int {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		stat, err := os.ReadFile(file)
		if err != nil {
			continue // the process has exited
		}
		name, rest, _ := strings.Cut(string(stat), ") ")
		fields := strings.Fields(rest)
		if len(fields) < 2 || fields[1] != strconv.Itoa(watchdog) || strings.HasSuffix(name, "(cat") != wantsIdle {
			continue
		}
		var child int
		if _, err := fmt.Sscan(name, &child); err != nil {
			t.Fatal(err)
		}
		return child
	}
	t.Fatalf("process %d has no such child", watchdog)
	return 0
}

// GitLab and Jenkins cancel a job by signalling its processes one by one, children first, and wait for each to exit.
// The lock can become free before the watchdog's turn has come.
func TestRunCancelledChildrenFirstDoesNotStart(t *testing.T) {
	t.Parallel()
	for name, isIdleFirst := range map[string]bool{"the supervisor": false, "the idle process": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := lockdtest.Start(t)
			c := patientClient(node)
			awaitQueue := func(length int) {
				proc.Eventually(t, hangTimeout, fmt.Sprintf("%d waiters", length), func() bool {
					for state, err := range c.Watch(t.Context(), "production") {
						return err == nil && state.QueueLength == length
					}
					return false
				})
			}
			holder, err := c.TryLock(t.Context(), client.Exclusive("production"))
			if err != nil {
				t.Fatal(err)
			}
			deployed := filepath.Join(t.TempDir(), "deployed")
			run := lockdProcess(node, "run", "production", "--", "touch", deployed)
			startWithOutput(t, run)
			t.Cleanup(func() { _ = run.Process.Kill() }) // only a failed test leaves it running
			awaitQueue(1)

			signalTo(t, childOfWatchdog(t, run.Process.Pid, isIdleFirst), syscall.SIGTERM)
			if !isIdleFirst {
				awaitQueue(0)
			}
			if err := holder.Unlock(); err != nil {
				t.Fatal(err)
			}
			if err := run.Wait(); run.ProcessState.ExitCode() != 143 {
				t.Errorf("the run exited with %v, want status 143", err)
			}
			if _, err := os.Stat(deployed); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("the command has started: %v", err)
			}
			next, err := c.TryLock(t.Context(), client.Exclusive("production"))
			if err != nil {
				t.Fatalf("the run has kept the lock: %v", err)
			}
			if err := next.Unlock(); err != nil {
				t.Error(err)
			}
		})
	}
}
