//go:build slow

package e2e

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"lockd/internal/testing/proc"
)

// Idle connections of clients or strangers must not use up the open files, because the
// store would end the process. They must not prevent connections of other nodes either.
func TestIdleConnectionsLeaveFilesToTheStore(t *testing.T) {
	t.Parallel()
	const limit = 128
	c := proc.StartCluster(t, proc.Options{MaxOpenFiles: limit, NodeArgs: []string{"--snapshot-after", "1MiB"}})
	n := c.Nodes[0]
	linksOf := func(n *proc.Node) int { return len(n.OutputLines("link to peer is up")) }
	for _, other := range c.OtherNodes(n) { // a node is ready with one link
		proc.Eventually(t, proc.Patience, other.Name+" has both links", func() bool { return linksOf(other) >= 2 })
	}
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
	other.AwaitReady(proc.Patience)
	proc.PostJSON(other.URL, acquirePath("jobs", "two"), m{"ttl": "60s"}).RequireStatus(t, 200)
	if n.HasExited() {
		t.Errorf("the node has ended: %s", n.OutputTail())
	}
}
