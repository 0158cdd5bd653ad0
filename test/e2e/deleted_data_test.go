//go:build slow

package e2e

import (
	"bytes"
	"os"
	"os/exec"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
)

// The memory of the nodes has the last copy of the locks.
func TestNodesWithDeletedDataAreUnreadyButServeABackup(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	url := c.Nodes[0].URL
	proc.PostJSON(url, acquirePath("jobs", "nightly"), m{"ttl": "10m"}).RequireStatus(t, 200)
	for _, n := range c.Nodes {
		if err := os.RemoveAll(n.DataDir); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range c.Nodes {
		proc.Eventually(t, proc.Patience, n.Name+" is unready, and says why", func() bool {
			return proc.GetJSON(n.URL, "/readyz").StatusCode == 503 && len(n.OutputLines("was deleted")) > 0
		})
	}
	proc.Eventually(t, proc.Patience, "the status names all nodes", func() bool {
		status := lockd(t, "cluster", "status", "--addr", url)
		return strings.Count(status, "DATA LOST") == 3 && strings.Contains(status, "TOLERATES NO FURTHER FAILURE")
	})
	backup, err := exec.Command("curl", "-fsS", url+"/v1/cluster/backup").Output()
	if err != nil {
		t.Fatal(err)
	}
	restore := exec.Command(proc.BuildBinary(t), "restore", "--data-dir", t.TempDir()+"/data", "--from", "-")
	restore.Stdin = bytes.NewReader(backup)
	if output, err := restore.CombinedOutput(); err != nil || !bytes.Contains(output, []byte("1 lock")) {
		t.Errorf("restore: %v\n%s", err, output)
	}
}
