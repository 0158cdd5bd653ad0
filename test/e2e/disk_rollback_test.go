//go:build slow

package e2e

import (
	"encoding/binary"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"lockd/internal/testing/proc"
)

func copyDir(t *testing.T, from string) (to string) {
	t.Helper()
	to = filepath.Join(t.TempDir(), "copy")
	if output, err := exec.Command("cp", "-r", from, to).CombinedOutput(); err != nil { // os.CopyFS refuses the admin socket
		t.Fatalf("%v: %s", err, output)
	}
	return to
}

// acknowledged returns the number of the last commit that a data directory records as
// acknowledged.
func acknowledged(t *testing.T, dir string) uint64 {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(dir, "acknowledged"))
	if err != nil {
		t.Fatal(err)
	}
	return binary.BigEndian.Uint64(raw)
}

// heard returns the number of a node's last commit that another node has recorded.
func heard(t *testing.T, by *proc.Node, of uint64) uint64 {
	t.Helper()
	raw, err := os.ReadFile(filepath.Join(by.DataDir, "peers"))
	if err != nil {
		t.Fatal(err)
	}
	// The file begins with the number of records and ends with a checksum.
	for record := range slices.Chunk(raw[min(8, len(raw)):], 24) {
		if len(record) == 24 && binary.BigEndian.Uint64(record) == of {
			return binary.BigEndian.Uint64(record[8:])
		}
	}
	return 0
}

// A second process starts with a copy of a running node's data directory. It must exit,
// and the node must continue.
func TestSecondProcessOnACopyIsRefused(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	n := c.Nodes[1]
	twin := c.PrepareTwin(n, copyDir(t, n.DataDir))
	twin.Start()
	if code := twin.AwaitExit(proc.Patience); code <= 0 {
		t.Errorf("exit code %d", code)
	}
	c.Nodes[0].Kill() // now the quorum needs n
	retry(t, func() proc.Response { return proc.PostJSON(n.URL, acquirePath("jobs", "one"), m{"ttl": "60s"}) })
	if n.HasExited() {
		t.Error("the node itself ended")
	}
	t.Log(twin.OutputTail())
}
