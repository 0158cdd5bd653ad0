package clientcmd_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/prometheus/procfs"

	"lockd/internal/testing/proc"
)

// startRevocableRun is startStubbornRunWith for a command that waits. It returns when the innermost supervisor has
// finished starting that command. The command's output does not show that, and until then a kill does not spare the
// supervisor, so nobody would release the lock. A forwarded signal does show it.
func startRevocableRun(t *testing.T, args []string) *stubbornRun {
	t.Helper()
	forwarded := filepath.Join(t.TempDir(), "forwarded")
	r := startStubbornRunWith(t, args, fmt.Sprintf(`trap ': >"%s"' WINCH
		kill -WINCH $(cut -d" " -f4 /proc/$PPID/stat)
		wait; wait # the signal can interrupt the first`, forwarded))
	proc.Eventually(t, hangTimeout, "the forwarded signal", func() bool {
		_, err := os.Stat(forwarded)
		return err == nil
	})
	return r
}

// The innermost run has the lock "nightly" for an hour, so only a release can pass it on.
func TestNestedRunReleasesAfterAKill(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		between []string // what the outer command puts before the innermost run
		kill    func(outer *stubbornRun)
	}{
		"the outer lock is lost": {nil, func(r *stubbornRun) { r.node.Expire("default/outer") }},
		"the outer watchdog is killed, through a third run and without the lease": {
			[]string{os.Args[0], "run", "middle", "--", "env", "-u", "LOCKD_LEASE", "-u", "_LOCKD_OUTER_RUNS"},
			func(r *stubbornRun) { signalTo(r.t, r.watchdog.Process.Pid, syscall.SIGKILL) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startRevocableRun(t, slices.Concat(strings.Fields("run outer --ttl=6s --grace=100ms --"), tt.between,
				[]string{os.Args[0]}, strings.Fields("run nightly --ttl=1h --grace=30m")))
			tt.kill(r)
			r.wantGoneAtNextGrant()
			if got := describeHistory(t, r.node, "nightly"); !strings.HasPrefix(got, "137 stopped because lockd run") {
				t.Errorf("the history is %q, want the kill", got)
			}
			_ = r.watchdog.Wait() // other tests compare its status
		})
	}
}

// The supervisor has told the watchdog that the command's time is over, as it does when one of two locks is taken
// away, and stalls before it can kill the command.
func TestSupervisorReleasesAfterTheWatchdogsKill(t *testing.T) {
	t.Parallel()
	r := startRevocableRun(t, strings.Fields("run nightly --ttl=1h --grace=30m"))
	signalTo(t, r.supervisor, syscall.SIGSTOP)
	proc.Eventually(t, hangTimeout, "the stop of the supervisor", func() bool {
		threads, err := procfs.AllThreads(r.supervisor)
		return err == nil && !slices.ContainsFunc(threads, func(thread procfs.Proc) bool {
			stat, err := thread.Stat()
			return err != nil || stat.State != "T"
		})
	})
	endPermission(t, r.supervisor)
	r.wantGoneAtNextGrant()
	r.wantStatus(124)
	if got := describeHistory(t, r.node, "nightly"); !strings.HasPrefix(got, "124 ") {
		t.Errorf("the history is %q, want the status 124", got)
	}
}

// endPermission clears the deadline at the start of the memory that a supervisor shares with its watchdog.
func endPermission(t *testing.T, supervisor int) {
	t.Helper()
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", supervisor))
	i := slices.IndexFunc(files, func(file string) bool {
		target, err := os.Readlink(file)
		return err == nil && strings.HasPrefix(target, "/memfd:lockd-run")
	})
	if i < 0 {
		t.Fatalf("no shared memory among %q (error: %v)", files, err)
	}
	memory, err := os.OpenFile(files[i], os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer memory.Close()
	if _, err := memory.Write(make([]byte, 8)); err != nil {
		t.Fatal(err)
	}
}
