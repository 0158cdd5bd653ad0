package client

import (
	"testing"
	"testing/synctest"
	"time"
)

// The client asks the leader that an answer has named, with the scheme of the node that
// answered. A leader that does not answer is left out for a minute.
func TestLeaderHint(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Client, f *fakeCluster) {
		c.nodes = newNodeList([]string{"https://a"})
		f.leader = "leader:8080"
		f.clusterOf = func(string) string { return "ours" }
		leaderIsUp := true
		f.answer = func(r *fakeRequest) any {
			if r.URL.Scheme != "https" || r.node == "leader:8080" && !leaderIsUp {
				return errConnection
			}
			if r.isFor("acquire") {
				return grantFor(c.ttl())
			}
			return struct{}{}
		}
		// take returns the node that has granted the lock.
		take := func() string {
			t.Helper()
			l, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
			if err != nil {
				t.Fatal(err)
			}
			sent := f.sent("acquire")
			if err := l.Unlock(); err != nil {
				t.Fatal(err)
			}
			synctest.Wait() // for the probe
			return sent[len(sent)-1].node
		}
		steps := []struct {
			after      time.Duration
			leaderIsUp bool
			want       string
		}{
			{0, true, "a"}, {0, true, "leader:8080"}, {0, false, "a"}, {0, true, "a"},
			{50 * time.Second, true, "a"}, {10 * time.Second, true, "a"}, {0, true, "leader:8080"},
		}
		for i, step := range steps {
			time.Sleep(step.after)
			leaderIsUp = step.leaderIsUp
			if got := take(); got != step.want {
				t.Errorf("step %d: %s has granted the lock, want %s", i, got, step.want)
			}
		}
	})
}

func TestNodeList(t *testing.T) {
	n := newNodeList([]string{" 10.0.0.1:8080/", "", "https://b/lockd", "http://10.0.0.1:8080"})
	check := func(want, namespace string, avoid ...string) {
		t.Helper()
		if got := n.choose(0, namespace, avoid); got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
	const a, b = "http://10.0.0.1:8080", "https://b/lockd"
	check(a, "jobs")
	check(b, "jobs", a)
	for _, noAddress := range []string{"", "x/y", "user@host", "host:port", "a b"} {
		n.noteLeader(0, "jobs", leaderURL(a, noAddress))
		check(a, "jobs")
	}
	n.noteLeader(0, "jobs", leaderURL(a, "[::1]:8080"))
	check(a, "jobs")
	n.noteCluster("ours")
	n.beginProbe(0, "http://[::1]:8080", "ours")
	n.endProbe(0, "http://[::1]:8080", "ours", nil)
	check("http://[::1]:8080", "jobs")
	check(a, "other")
	check(a, "jobs", "http://[::1]:8080")
	check(b, "other", a, b, a)
	n.noteFailure(0, a, true)
	n.noteFailure(0, a, true) // of a request that was sent to a before
	check(b, "other")
}
