//go:build slow

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
	"lockd/internal/testing/soak"
)

// After a single bit flip in the newest WAL, at different offsets, the node must
// refuse to start and name the file. It may start only if the flip is in the last block.
func TestChaosBitFlipsInTheWAL(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeCount: 1})
	n := c.Nodes[0]
	for i := range 400 {
		proc.PostJSON(n.URL, acquirePath("jobs", fmt.Sprint("lock-", i)), m{"ttl": "10m"}).RequireStatus(t, 200)
	}
	n.Kill()
	kept := filepath.Join(t.TempDir(), "kept")
	command(t, "cp", "-a", n.DataDir, kept)
	restore := func() {
		command(t, "rm", "-rf", n.DataDir)
		command(t, "cp", "-a", kept, n.DataDir)
	}
	wal := newest(t, filepath.Join(n.DataDir, "wal"))
	good, err := os.ReadFile(wal)
	if err != nil {
		t.Fatal(err)
	}
	used := len(strings.TrimRight(string(good), "\x00"))
	refused, last := 0, 0
	flips := soak.Size(10, 50)
	for i := range flips {
		at := used * i / flips
		bad := slices.Clone(good)
		bad[at] ^= 1 << (i % 8)
		restore()
		if err := os.WriteFile(wal, bad, 0o644); err != nil {
			t.Fatal(err)
		}
		n.Start()
		if started(n) {
			n.Kill()
			if at < used-32<<10 {
				t.Errorf("a flip at %d of %d went unnoticed", at, used)
			}
			last++
			continue
		}
		refused++
		if code := n.AwaitExit(proc.Patience); code <= 0 {
			t.Errorf("flip at %d: exit code %d", at, code)
		}
		if len(n.OutputLines(filepath.Base(wal))) == 0 {
			t.Errorf("flip at %d: the refusal does not name %s: %s", at, wal, n.OutputTail())
		}
	}
	t.Logf("%d bytes of WAL: %d flips refused, %d in the last block", used, refused, last)
	if refused == 0 {
		t.Error("no flip was refused: the test exercised nothing")
	}
	restore()
	n.Start()
	n.AwaitReady(proc.Patience)
}

// started waits until the node is ready or has exited, and reports whether it is ready.
func started(n *proc.Node) bool {
	for {
		if proc.GetJSON(n.URL, "/readyz").StatusCode == 200 {
			return true
		}
		if n.HasExited() {
			return false
		}
		time.Sleep(5 * time.Millisecond) // between two checks
	}
}

func newest(t *testing.T, dir string) string {
	t.Helper()
	var path string
	var at time.Time
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		info, err := e.Info()
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(e.Name(), ".log") && (path == "" || e.Name() > filepath.Base(path)) {
			path, at = filepath.Join(dir, e.Name()), info.ModTime()
		}
	}
	if at.IsZero() {
		t.Fatalf("no WAL in %s", dir)
	}
	return path
}
