//go:build chaos

package e2e

import (
	"net"
	"path/filepath"
	"testing"

	"lockd/internal/testing/proc"
)

// withOwnHosts runs $BINARY in a mount namespace in which $HOSTS is /etc/hosts. It needs root.
const withOwnHosts = `#!/bin/sh
exec unshare --mount --propagation private sh -c 'mount --bind "$HOSTS" /etc/hosts && exec "$BINARY" "$@"' sh "$@"
`

// All machines of a group are behind one DNS name. It lists the new node itself and a hung one before the member.
func TestJoinByANameThatListsTheNodeItself(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeCount: 1})
	_, port, err := net.SplitHostPort(c.Nodes[0].PeerAddr())
	if err != nil {
		t.Fatal(err)
	}
	hung, err := net.Listen("tcp", "127.0.0.3:"+port) // the kernel accepts connections, and nobody reads them
	if err != nil {
		t.Fatal(err)
	}
	defer hung.Close()
	hosts, wrapper := filepath.Join(t.TempDir(), "hosts"), filepath.Join(t.TempDir(), "lockd")
	for path, content := range map[string]string{
		hosts: "127.0.0.2 locks.test\n127.0.0.3 locks.test\n127.0.0.1 locks.test\n", wrapper: withOwnHosts,
	} {
		// A file that this process has open for writing could leak into a parallel test's fork, and not be executable.
		command(t, "sh", "-c", `printf %s "$1" >"$0" && chmod +x "$0"`, path, content)
	}

	n := c.PrepareNewNode()
	n.Args[len(n.Args)-1] = "locks.test:" + port // the value of --join
	n.Args = append(n.Args, "--peer-listen", "127.0.0.2:"+port)
	n.Env = []string{"HOSTS=" + hosts, "BINARY=" + proc.BuildBinary(t)}
	n.SetBinary(wrapper)
	n.Start()
	n.AwaitReady(proc.Patience)
	if len(n.OutputLines(`"addr":"127.0.0.3:`+port)) == 0 {
		t.Error("the node has not tried the hung address: the test exercised too little")
	}
	if calls := n.OutputLines(`"addr":"127.0.0.2:` + port); len(calls) > 0 {
		t.Errorf("the node has called itself: %s", calls)
	}
	clusterOf := func(n *proc.Node) string {
		return proc.GetJSON(n.URL, "/v1/cluster").RequireStatus(t, 200).StringField("id")
	}
	if got, want := clusterOf(n), clusterOf(c.Nodes[0]); got != want {
		t.Errorf("the node is in the cluster %s, want %s", got, want)
	}
}
