//go:build slow

package e2e

import (
	"os"
	"testing"

	"lockd/internal/testing/proc"
)

// A node that returns with an empty disk has lost entries that it had acknowledged. It
// must exit with an explanation, and the other nodes must continue.
func TestNodeWithAnEmptyDiskIsRefused(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	held := proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "one"), m{"ttl": "10m"}).RequireStatus(t, 200)
	lost := c.Nodes[2]
	lost.Kill()
	if err := os.RemoveAll(lost.DataDir); err != nil {
		t.Fatal(err)
	}
	lost.Start()
	if code := lost.AwaitExit(proc.Patience); code <= 0 {
		t.Errorf("exit code %d", code)
	}
	// The other nodes refuse the new data directory, and know of commits that it does not have.
	// The node names what it hears first.
	if len(lost.OutputLines("another data directory"))+len(lost.OutputLines("went back to an earlier state")) == 0 {
		t.Errorf("the log does not give the reason: %s", lost.OutputTail())
	}
	a := retry(t, func() proc.Response { return proc.GetJSON(c.Nodes[1].URL, lockPath("jobs", "one")) })
	if h := holders(a); len(h) != 1 || h[0] != held.NumberField("token") {
		t.Errorf("the lock is held by %v, not by %d", h, held.NumberField("token"))
	}
}

// The data of a one-node cluster must not be used in a larger cluster, because both would
// grant the same locks.
func TestDataOfAnotherClusterIsRefused(t *testing.T) {
	t.Parallel()
	alone := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	alone.Kill()
	c := proc.NewCluster(t, proc.Options{DataDir: func(i int) string {
		if i == 0 {
			return alone.DataDir
		}
		return t.TempDir()
	}})
	c.Nodes[0].Start()
	if code := c.Nodes[0].AwaitExit(proc.Patience); code <= 0 {
		t.Errorf("exit code %d", code)
	}
	if len(c.Nodes[0].OutputLines("give it another --data-dir")) == 0 {
		t.Errorf("the log does not say what to do: %s", c.Nodes[0].OutputTail())
	}
}

// Only one process may use a data directory, and only under one node name.
func TestDataDirectoryInUse(t *testing.T) {
	t.Parallel()
	first := proc.StartCluster(t, proc.Options{NodeCount: 1}).Nodes[0]
	second := proc.NewCluster(t, proc.Options{NodeCount: 1, DataDir: func(int) string { return first.DataDir }}).Nodes[0]
	second.Start()
	if code := second.AwaitExit(proc.Patience); code <= 0 {
		t.Errorf("exit code %d", code)
	}
	if len(second.OutputLines("in use by another lockd")) == 0 {
		t.Errorf("the log does not give the reason: %s", second.OutputTail())
	}
}
