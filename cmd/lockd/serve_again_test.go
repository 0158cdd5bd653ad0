package main

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/testing/proc"
)

// A member that is starting may refuse a founder several times before it can report its cluster. Here it never does.
func TestR34RefusedFounderTriesSeveralTimesAndThenExits(t *testing.T) {
	t.Parallel()
	peers := PeerAddrs{"n1": proc.FreeAddress(t), "n2": proc.FreeAddress(t), "n3": proc.RefusingAddress(t)}
	var nodes []*declaredNode
	for _, name := range []string{"n1", "n2"} {
		n := newDeclaredNode(t, fmt.Sprintf("name: %s\npeer-listen: %s\ncluster: %s\n", name, peers[name], &peers))
		n.start()
		nodes = append(nodes, n)
	}
	nodes[0].awaitHealth("waiting for n3")
	emptied := nodes[1]
	emptied.stop()
	if err := os.RemoveAll(emptied.config.DataDir); err != nil {
		t.Fatal(err)
	}
	status, _, stderr := lockd(t, "serve", "--config", emptied.file)
	if status != cli.ExitFailed || strings.Count(stderr, "starting again") <= len(refusalPauses) {
		t.Errorf("status %d: %s", status, stderr)
	}
}
