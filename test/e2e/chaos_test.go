//go:build chaos

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"lockd/internal/testing/proc"
)

// A node with a full disk must report this and exit, while the other nodes continue. With
// free space, it must start again.
func TestChaosDiskFull(t *testing.T) {
	parallelUnlessTimed(t)
	mount := t.TempDir()
	command(t, "mount", "-t", "tmpfs", "-o", "size=24m", "tmpfs", mount)
	t.Cleanup(func() { command(t, "umount", mount) })
	c := proc.StartCluster(t, proc.Options{DataDir: func(i int) string {
		if i == 2 {
			return filepath.Join(mount, "n3")
		}
		return filepath.Join(t.TempDir(), fmt.Sprint("n", i+1))
	}})
	l := startLoad(t, c, 8)
	l.awaitProgress(50)
	filler := filepath.Join(mount, "filler")
	if err := os.WriteFile(filler, make([]byte, 64<<20), 0o644); err == nil {
		t.Fatal("the disk did not fill")
	}
	full := c.Nodes[2]
	writeUntilExit(full, c.Nodes[0].URL)
	if code := full.AwaitExit(proc.Patience); code <= 0 {
		t.Errorf("the node with the full disk exited with %d", code)
	}
	if len(full.OutputLines("no space left")) == 0 {
		t.Errorf("the log does not give the reason: %s", full.OutputTail())
	}
	l.awaitProgress(100)
	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	command(t, "mount", "-o", "remount,size=400m", mount)
	full.Start()
	full.AwaitReady(proc.Patience)
	l.awaitProgress(50)
	l.stop(full.URL)
}
