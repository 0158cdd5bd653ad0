//go:build slow

package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"sync/atomic"
	"testing"

	lockclient "lockd/client"
	"lockd/internal/testing/proc"
)

// A response names the leader of another node, and package client then asks that node.
func TestClientsFindTheLeader(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{})
	leader := c.PinLeader(c.Nodes[0].URL, "jobs")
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

// For a command, a second handshake would cost more than the hop that it saves. But with one address, the leader is
// its only other way to release.
func TestRunConnectsToTheLeaderOnlyWithOneAddress(t *testing.T) {
	t.Parallel()
	c := proc.StartCluster(t, proc.Options{NodeCount: 1})
	node, err := url.Parse(c.Nodes[0].URL)
	if err != nil {
		t.Fatal(err)
	}
	var connections atomic.Int32
	startProxy := func(leader string) *httptest.Server {
		proxy := httputil.NewSingleHostReverseProxy(node)
		proxy.ModifyResponse = func(r *http.Response) error {
			r.Header.Set("Lockd-Leader", leader)
			return nil
		}
		s := httptest.NewUnstartedServer(proxy)
		s.Config.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
			connections.Add(1)
			return ctx
		}
		s.Start()
		t.Cleanup(s.Close)
		return s
	}
	leader := startProxy("")
	follower := startProxy(leader.Listener.Addr().String())
	for addrs, want := range map[string]int32{follower.URL + "," + leader.URL: 1, follower.URL: 2} {
		// On a busy machine, a slow request is hedged, and a probe may come too late.
		proc.Eventually(t, proc.Patience, fmt.Sprint("a run with ", want, " connections"), func() bool {
			connections.Store(0)
			run := exec.Command(proc.BuildBinary(t), "run", "--addr", addrs, "jobs/a", "--", "true")
			if output, err := run.CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, output)
			}
			return connections.Load() == want
		})
	}
}
