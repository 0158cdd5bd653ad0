//go:build slow || soak || browser

package e2e

import (
	"context"
	"testing"
	"time"

	"lockd/internal/testing/proc"
)

func queueLength(url, ns, lock string) int64 {
	a := proc.GetJSON(url, lockPath(ns, lock))
	if a.StatusCode != 200 {
		return -1
	}
	return a.NumberField("queue_length")
}

// waitInQueue starts an acquire that waits, and returns when the request is in the queue.
func waitInQueue(t *testing.T, ctx context.Context, serving, observer *proc.Node, lock string, position int64) <-chan proc.Response {
	t.Helper()
	answer := make(chan proc.Response, 1)
	go func() {
		answer <- proc.SendRequest(ctx, "POST", serving.URL, acquirePath("jobs", lock), m{"wait": "5m", "ttl": "10m"}, "")
	}()
	proc.Eventually(t, proc.Patience, "the request is queued", func() bool { return queueLength(observer.URL, "jobs", lock) == position })
	return answer
}

func TestQueueEntryOfADisconnectedClientIsRemoved(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	held := proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "busy"), m{"ttl": "10m"}).RequireStatus(t, 200)
	for _, n := range c.Nodes { // the leader and the followers
		ctx, leave := context.WithCancel(t.Context())
		waitInQueue(t, ctx, n, c.Nodes[0], "busy", 1)
		leave()
		proc.Eventually(t, promised(time.Second), "the queue entry of a disconnected client is removed", func() bool {
			return queueLength(n.URL, "jobs", "busy") == 0
		})
	}
	proc.PostJSON(c.Nodes[1].URL, releasePath("jobs", "busy"), m{"lease": held.StringField("lease")}).RequireStatus(t, 200)
}

// If a node dies, the queue entries of its clients must be removed (R13).
func TestQueueEntryOfAKilledNodeIsRemoved(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	held := proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "busy"), m{"ttl": "10m"}).RequireStatus(t, 200)
	leader := c.PinLeader(c.Nodes[0].URL, "jobs")
	dying := c.OtherNodes(leader)[0]
	waitInQueue(t, t.Context(), dying, leader, "busy", 1)
	survivor := waitInQueue(t, t.Context(), leader, leader, "busy", 2)
	dying.Kill()
	proc.Eventually(t, promised(2*time.Second), "the queue entry of a killed node's client is removed", func() bool {
		return queueLength(leader.URL, "jobs", "busy") == 1
	})
	proc.PostJSON(leader.URL, releasePath("jobs", "busy"), m{"lease": held.StringField("lease")}).RequireStatus(t, 200)
	got := (<-survivor).RequireStatus(t, 200)
	view := proc.GetJSON(leader.URL, lockPath("jobs", "busy"))
	if h := holders(view); len(h) != 1 || h[0] != got.NumberField("token") {
		t.Errorf("held by %v, the remaining waiter has token %d", h, got.NumberField("token"))
	}
}

// If the leader dies, waiting requests must stay in the queue, in the same order.
func TestQueueKeepsItsOrderWhenTheLeaderDies(t *testing.T) {
	parallelUnlessTimed(t)
	c := proc.StartCluster(t, proc.Options{})
	held := proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "busy"), m{"ttl": "10m"}).RequireStatus(t, 200)
	leader := c.AwaitLeader(c.Nodes[0].URL, "jobs")
	others := c.OtherNodes(leader)
	first := waitInQueue(t, t.Context(), others[0], others[0], "busy", 1)
	second := waitInQueue(t, t.Context(), others[1], others[0], "busy", 2)
	leader.Kill()
	proc.Eventually(t, proc.Patience, "another leader shows both waiters", func() bool {
		return queueLength(others[0].URL, "jobs", "busy") == 2
	})
	retry(t, func() proc.Response {
		return proc.PostJSON(others[1].URL, releasePath("jobs", "busy"), m{"lease": held.StringField("lease")})
	})
	a := (<-first).RequireStatus(t, 200)
	retry(t, func() proc.Response {
		return proc.PostJSON(others[1].URL, releasePath("jobs", "busy"), m{"lease": a.StringField("lease")})
	})
	b := (<-second).RequireStatus(t, 200)
	if !(held.NumberField("token") < a.NumberField("token") && a.NumberField("token") < b.NumberField("token")) {
		t.Errorf("tokens %d, %d, %d", held.NumberField("token"), a.NumberField("token"), b.NumberField("token"))
	}
}
