//go:build slow

package clientcmd_test

import (
	"net"
	"testing"

	"lockd/client/lockdtest"
)

func TestWatchLeavesANodeThatHangs(t *testing.T) {
	t.Parallel()
	node := lockdtest.Start(t)
	hanging, err := net.Listen("tcp", "127.0.0.1:0") // as the port of a process that stands still
	if err != nil {
		t.Fatal(err)
	}
	defer hanging.Close()
	checkPastEvents(t, node, hanging.Addr().String()+","+node.Addr())
}
