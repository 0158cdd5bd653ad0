//go:build slow

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// startLocking lets eight clients take and release locks until stop is called. They may repeat
// requests, but no Lock and no Unlock may fail.
func startLocking(t *testing.T, newLocker func(i int) *lockclient.Client) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	var locked atomic.Int64
	for i := range 8 {
		clients.Go(func() {
			locker := newLocker(i)
			for ctx.Err() == nil {
				l, err := locker.Lock(ctx, lockclient.Exclusive(fmt.Sprintf("busy/%d", i%4)))
				if err != nil && ctx.Err() == nil {
					t.Error(err)
				}
				if err != nil {
					return
				}
				if err := l.Unlock(); err != nil {
					t.Error(err)
				}
				locked.Add(1)
				throttle(200 * time.Millisecond)
			}
		})
	}
	return sync.OnceFunc(func() {
		cancel()
		clients.Wait()
		if t.Logf("%d locks", locked.Load()); locked.Load() == 0 {
			t.Error("no locks were taken")
		}
	})
}

// TestOpenClusterIsSecured secures three running nodes while clients use them, and restarts one
// after the other with --secure. A lock is held all the time.
func TestOpenClusterIsSecured(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	lockd := func(args ...string) (output string, ok bool) {
		cmd := exec.Command(proc.BuildBinary(t), args...)
		cmd.Env = append(cmd.Environ(), "LOCKD_DATA_DIR="+c.Nodes[0].DataDir)
		out, err := cmd.CombinedOutput()
		return string(out), err == nil
	}
	must := func(args ...string) string {
		t.Helper()
		output, ok := lockd(args...)
		if !ok {
			t.Fatalf("lockd %s: %s", strings.Join(args, " "), output)
		}
		return output
	}
	addr := func(n *proc.Node) string { return strings.TrimPrefix(n.URL, "http://") }
	first := c.Nodes[0]
	lease := strings.TrimSpace(must("acquire", "--ttl", "10m", "--addr", addr(first), "jobs/migration"))

	stopLocking := startLocking(t, func(i int) *lockclient.Client { return lockclient.New(c.Nodes[i%3].URL, c.Nodes[(i+1)%3].URL) })
	defer stopLocking()
	must("access", "enable", "--yes")
	authorities := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(authorities, []byte(must("access", "ca", "--data-dir", first.DataDir)), 0o600); err != nil {
		t.Fatal(err)
	}
	ask := func(n *proc.Node, args ...string) []string {
		return append(args, "--addr", "https://"+addr(n), "--cacert", authorities, "--token-file", first.DataDir+"/admin.token")
	}
	for _, n := range c.Nodes { // clients change one after the other, without a restart
		if a := proc.GetJSON(n.URL, "/v1/namespaces/jobs/locks/migration"); a.StatusCode != 200 {
			t.Errorf("%s, without a token: %d", n.Name, a.StatusCode)
		}
		must(ask(n, "status", "jobs/migration")...)
	}
	stopLocking()
	must(ask(first, "access", "allow", "anyone")...)
	if a := proc.GetJSON(c.Nodes[2].URL, "/v1/cluster"); a.StatusCode != 401 {
		t.Errorf("without a token: %d", a.StatusCode)
	}
	for _, n := range c.Nodes {
		n.Signal(syscall.SIGTERM)
		n.AwaitExit(proc.Patience)
		n.Args = append(n.Args, "--secure")
		n.Start()
		proc.Eventually(t, proc.Patience, n.Name+" shows the lock over HTTPS", func() bool {
			output, ok := lockd(ask(n, "status", "jobs/migration")...)
			return ok && strings.Contains(output, "exclusive")
		})
	}
	if output, ok := lockd(ask(first, "access", "allow", "anyone", "lock")...); ok || !strings.Contains(output, "--secure") {
		t.Errorf("a node with --secure lets anyone take every lock again: %s", output)
	}
	cmd := exec.Command(proc.BuildBinary(t), ask(c.Nodes[1], "release")...)
	cmd.Env = append(cmd.Environ(), "LOCKD_LEASE="+lease)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("release: %v: %s", err, output)
	}
}
