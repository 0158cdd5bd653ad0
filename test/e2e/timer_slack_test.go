//go:build chaos

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
)

// timerSlacks returns the timer slacks of all threads of a node. The node must still have
// the process id with which it was started.
func timerSlacks(t *testing.T, n *proc.Node) map[string]bool {
	t.Helper()
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", n.ProcessID()))
	if err != nil || len(threads) == 0 {
		t.Fatalf("threads %v, %v", threads, err)
	}
	seen := map[string]bool{}
	for _, thread := range threads {
		raw, err := os.ReadFile("/proc/" + filepath.Base(thread) + "/timerslack_ns")
		if os.IsNotExist(err) {
			continue // the thread has ended
		}
		if err != nil {
			t.Fatal(err)
		}
		seen[strings.TrimSpace(string(raw))] = true
	}
	return seen
}

// Only root may read the timer slack of another process.
func TestTimerSlack(t *testing.T) {
	own, err := os.ReadFile("/proc/self/timerslack_ns")
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		cores string
		args  []string
		want  string
	}{
		{"2", []string{"--heartbeat=100ms", "--election=1s"}, "5000000"},
		{"2", []string{"--heartbeat=20ms", "--election=1s"}, "2000000"},
		{"3", nil, "1000000"},
		{"2", []string{"--timer-slack=false"}, strings.TrimSpace(string(own))},
	} {
		t.Setenv("GOMAXPROCS", tt.cores)
		n := proc.StartCluster(t, proc.Options{NodeCount: 1, NodeArgs: tt.args}).Nodes[0]
		if seen := timerSlacks(t, n); len(seen) != 1 || !seen[tt.want] {
			t.Errorf("%v: timer slack %v, want %s", tt.args, seen, tt.want)
		}
		if name, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", n.ProcessID())); err != nil || string(name) != "lockd\n" {
			t.Errorf("the process is called %q, %v", name, err)
		}
		n.Signal(syscall.SIGTERM)
		if code := n.AwaitExit(proc.Patience); code != 0 {
			t.Errorf("%v: exit code %d: %s", tt.args, code, n.OutputTail())
		}
	}
}
