//go:build slow

package e2e

import (
	"testing"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// A response names the leader of another node, and package client then asks that node.
func TestClientsFindTheLeader(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	leader := c.AwaitLeader(c.Nodes[0].URL, "jobs")
	named := func(n *proc.Node) string {
		return proc.GetJSON(n.URL, lockPath("jobs", "a")).RequireStatus(t, 200).Header.Get("Lockd-Leader")
	}
	if got := named(leader); got != "" {
		t.Errorf("the leader names %q", got)
	}
	other := c.OtherNodes(leader)[0]
	proc.Eventually(t, proc.Patience, "another node names the leader", func() bool { return "http://"+named(other) == leader.URL })

	asked := make(chan string, 10)
	locker := lockclient.New(other.URL)
	locker.ObserveCall = func(call lockclient.Call) { asked <- call.Addr }
	lockOnce := func() (addr string) {
		l, err := locker.TryLock(t.Context(), lockclient.Exclusive("jobs/a"))
		if err != nil {
			t.Fatal(err)
		}
		addr = <-asked
		if err := l.Unlock(); err != nil {
			t.Fatal(err)
		}
		<-asked
		return addr
	}
	if got := lockOnce(); got != other.URL {
		t.Errorf("the client began at %s, want %s", got, other.URL)
	}
	// The client first confirms, in the background, that the hint leads to the same cluster.
	proc.Eventually(t, proc.Patience, "the client follows the hint", func() bool { return lockOnce() == leader.URL })
}
