package consensus

import (
	"strings"
	"testing"

	"lockd/consensus/transport"
)

func TestOldestPeerFormat(t *testing.T) {
	hello := transport.Hello{OldestFormat: 4, NewestFormat: 6}
	for cluster, want := range map[uint64]uint64{0: 4, 1: 6, 3: 6, 4: 4, 5: 5, 6: 6} {
		if got := oldestPeerFormat(hello, cluster); got != want {
			t.Errorf("in a cluster of format %d, peers need format %d, want %d", cluster, got, want)
		}
	}
}

// The advice is the same whether this node refuses an old one or is refused by it.
func TestStopAllAdvice(t *testing.T) {
	const fromRelease = `node "n2" runs lockd v0.1.0, which speaks formats up to 1, ` +
		`and node "n1" (lockd v9) speaks none before 6: upgrade node "n2"`
	n := &Node{cfg: Config{Name: "n1", Hello: transport.Hello{NewestFormat: 6, Version: "v9"}}, oldestFormat: 6}
	err := n.checkFormat(transport.Hello{Name: "n2", Version: "v0.1.0", OldestFormat: 1, NewestFormat: 1})
	if err == nil || !strings.Contains(err.Error(), "stop all nodes once") {
		t.Fatalf("the old node is told %v", err)
	}
	const other = `node "n1" (raft id 1) was removed from the cluster`
	for reason, want := range map[string]string{fromRelease: err.Error(), err.Error(): err.Error(), other: other} {
		if got := withStopAllAdvice(reason); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
