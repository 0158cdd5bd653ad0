package e2e

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

// Idle connections of clients or strangers must not use up the open files, because the
// store would end the process. They must not prevent connections of other nodes either.
func TestIdleConnectionsLeaveFilesToTheStore(t *testing.T) {
	t.Parallel()
	const limit = 128
	limited := filepath.Join(t.TempDir(), "lockd")
	script := fmt.Sprintf("#!/bin/sh\nulimit -n %d\nexec %s \"$@\"\n", limit, proc.BuildBinary(t))
	if err := os.WriteFile(limited, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	c := proc.NewCluster(t, proc.Options{NodeArgs: []string{"--snapshot-after", "1MiB"}})
	n := c.Nodes[0]
	n.SetBinary(limited)
	for _, n := range c.Nodes {
		n.Start()
	}
	for _, n := range c.Nodes {
		n.AwaitReady(20 * time.Second)
	}
	linksOf := func(n *proc.Node) int { return len(n.OutputLines("link to peer is up")) }
	before := linksOf(c.Nodes[1]) + linksOf(c.Nodes[2])
	for _, addr := range []string{strings.TrimPrefix(n.URL, "http://"), n.PeerAddr()} {
		for range 2 * limit {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
	}
	proc.PostJSON(n.URL, acquirePath("jobs", "one"), m{"ttl": "60s"}).RequireStatus(t, 200)
	if after := linksOf(c.Nodes[1]) + linksOf(c.Nodes[2]); after != before {
		t.Errorf("other nodes had to connect again %d times", after-before)
	}
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.ProcessID()))
	if err != nil || len(files) > limit*7/8 {
		t.Errorf("%d of %d files are open, %v", len(files), limit, err)
	}
	// Other nodes must be able to connect again.
	other := c.Nodes[1]
	other.Kill()
	other.Start()
	other.AwaitReady(20 * time.Second)
	proc.PostJSON(other.URL, acquirePath("jobs", "two"), m{"ttl": "60s"}).RequireStatus(t, 200)
	if n.HasExited() {
		t.Errorf("the node has ended: %s", n.OutputTail())
	}
}
