package virtual

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"lockd/api"
	"lockd/internal/testing/soak"
	"lockd/internal/testing/virtualnet"
	"lockd/test/internal/faults"
	"lockd/test/internal/history"
)

// on runs f on a new cluster: once, or several times with the tag slow.
func on(t *testing.T, times int, f func(t *testing.T, c *virtualCluster)) {
	t.Helper()
	for i := range size(1, times) {
		seed := soak.Seed(1) + uint64(i)
		t.Logf("seed %d", seed)
		inBubble(t, func(t *testing.T) { f(t, newVirtualCluster(t, seed)) })
	}
}

// expect fails the test if an answer has another status.
func expect(t testing.TB, a response, status int) response {
	t.Helper()
	if a.StatusCode != status {
		t.Fatalf("got %v, want status %d", a, status)
	}
	return a
}

var nightly = lockName("alpha", "nightly")

// There are enough namespaces for every group to have some.
var namespaces = []string{"alpha", "beta", "gamma", "delta", "epsilon", "zeta"}

// expirySlack is how late a lock may be freed in a healthy cluster.
const expirySlack = time.Second

// A leader that can no longer serve must be replaced soon, and its grants must stay valid
// (S4, R21).
func TestLeaderIsReplaced(t *testing.T) {
	for _, tt := range clusterFaults {
		if tt.within == 0 {
			continue
		}
		t.Run(tt.name, func(t *testing.T) {
			var longest time.Duration
			on(t, 5, func(t *testing.T, c *virtualCluster) {
				client := c.newClient("client")
				held := expect(t, client.acquireLock(t.Context(), c.nodes[0], nightly, "", requestBody{"ttl": "1m"}), 200)
				leader, term := c.awaitLeader("alpha")
				other := c.otherNodes(leader)[0]
				tt.begin(c, leader)
				a, took := firstServed(c, other)
				longest = max(longest, took)
				if took >= tt.within {
					t.Errorf("served again after %v", took)
				}
				if now, later := c.awaitLeader("alpha"); now == leader || later <= term {
					t.Fatal("the leader is the same: the test exercised nothing")
				}
				if a.Token <= held.Token {
					t.Errorf("token %d after %d", a.Token, held.Token)
				}
				view := expect(t, client.readLock(t.Context(), other, nightly, ""), 200)
				if len(view.Holders) != 1 || view.Holders[0].Token != held.Token {
					t.Errorf("the lock that the old leader granted with token %d is now %v", held.Token, view.Holders)
				}
			})
			t.Logf("served again after %v at most", longest)
		})
	}
}

// A leader that was cut off from the other nodes must not confirm reads or keepalives to
// clients, even while it still believes that it leads (R5).
func TestCutOffLeaderConfirmsNothing(t *testing.T) {
	on(t, 3, func(t *testing.T, c *virtualCluster) {
		client := c.newClient("client")
		held := expect(t, client.acquireLock(t.Context(), c.nodes[0], nightly, "", requestBody{"ttl": "1m"}), 200)
		leader, term := c.awaitLeader(nightly.Namespace)
		expect(t, client.readLock(t.Context(), leader, nightly, ""), 200)
		faults.Inject(c, faults.LeaderCutOff, leader, nil)
		var requests sync.WaitGroup
		asked := 0
		for began := time.Now(); time.Since(began) < 3*time.Second; time.Sleep(10 * time.Millisecond) {
			if leader.leadingTerm(nightly.Namespace) == term {
				asked++
			}
			requests.Go(func() {
				if a := client.renewLease(t.Context(), leader, held.Lease); a.StatusCode == 200 {
					t.Errorf("a keepalive sent %v after the cut got %v", a.SentAt.Sub(began), a)
				}
			})
			requests.Go(func() {
				if a := client.readLock(t.Context(), leader, nightly, ""); a.StatusCode == 200 {
					t.Errorf("a read sent %v after the cut got %v", a.SentAt.Sub(began), a)
				}
			})
		}
		requests.Wait()
		if asked == 0 {
			t.Error("the leader stepped down at once: the test exercised nothing")
		}
		c.network.HealRoutes()
		c.awaitReady(5 * time.Second)
		expect(t, client.renewLease(t.Context(), leader, held.Lease), 200)
	})
}

// firstServed sends many acquires to a node without waiting for the answers. It returns
// the first grant, and the time until it arrived.
func firstServed(c *virtualCluster, n *virtualNode) (first response, took time.Duration) {
	c.t.Helper()
	client := c.newClient("prober")
	began := time.Now()
	answers := make(chan response, 400) // for 20 s: votes can split several times on a slow network
	var probes sync.WaitGroup
	defer probes.Wait()
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	for i := range cap(answers) {
		probes.Go(func() {
			answers <- client.acquireLock(ctx, n, lockName(nightly.Namespace, fmt.Sprint("probe-", i)), "", requestBody{"ttl": "1m"})
		})
		next := time.After(50 * time.Millisecond)
		for waiting := true; waiting; {
			select {
			case a := <-answers:
				if a.StatusCode == 200 {
					return a, a.ReceivedAt.Sub(began)
				}
			case <-next:
				waiting = false
			}
		}
	}
	c.t.Fatalf("no leader answered for %v", time.Since(began))
	return first, took
}

// In a healthy cluster a lock must pass to the next client within a second after its
// holder's TTL, but not earlier (S3). Every other holder first sends some keepalives.
func TestLockPassesOnWhenItsLeaseExpires(t *testing.T) {
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		var users sync.WaitGroup
		for i := range 60 {
			users.Go(func() {
				l := lockName(namespaces[i%len(namespaces)], fmt.Sprint("lock-", i))
				ttl := time.Duration(1000+50*i) * time.Millisecond
				holder, waiter := c.newClient(fmt.Sprint("holder-", i)), c.newClient(fmt.Sprint("waiter-", i))
				a := holder.acquireLock(t.Context(), c.nodes[i%3], l, "", requestBody{"ttl": ttl.String()})
				if a.StatusCode != 200 {
					t.Errorf("%v: %v", l, a)
					return
				}
				sent, received := a.SentAt, a.ReceivedAt
				var next response
				var wait sync.WaitGroup
				wait.Go(func() {
					next = waiter.acquireLock(t.Context(), c.nodes[(i+1)%3], l, "", requestBody{"ttl": "1m", "wait": "1m"})
				})
				for range i % 2 * 5 {
					time.Sleep(ttl * 3 / 4)
					a := holder.renewLease(t.Context(), c.nodes[i%3], a.Lease)
					if a.StatusCode != 200 {
						t.Errorf("%v: %v", l, a)
					}
					sent, received = a.SentAt, a.ReceivedAt
				}
				wait.Wait()
				if early, late := sent.Add(ttl), received.Add(ttl+expirySlack); next.StatusCode != 200 || next.ReceivedAt.Before(early) || next.ReceivedAt.After(late) {
					t.Errorf("%v with a TTL of %v was granted again %v after the last request of its holder: %v", l, ttl, next.ReceivedAt.Sub(sent), next)
				}
				if next.Token <= a.Token {
					t.Errorf("S2: token %d after %d", next.Token, a.Token)
				}
			})
		}
		users.Wait()
	})
}

// A client may rely on a lock for waited_ms and expires_in_ms. No other client may get
// the lock within that time (S1, S3). An acquire with an existing lease does not renew
// the lease.
func TestAnswersShowTheRemainingTTL(t *testing.T) {
	const ttl = 3 * time.Second
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		var users sync.WaitGroup
		for i := range 40 {
			users.Go(func() {
				l := lockName(namespaces[0], fmt.Sprint("lock-", i))
				node := func(k int) *virtualNode { return c.nodes[(i+k)%len(c.nodes)] }
				holder, rival := c.newClient(fmt.Sprint("holder-", i)), c.newClient(fmt.Sprint("rival-", i))
				lease := holder.sendRequest(t.Context(), http.MethodPost, node(0), "/v1/leases", "", requestBody{"ttl": ttl.String(), "namespace": namespaces[i/2%len(namespaces)]})
				if lease.StatusCode != 201 {
					t.Errorf("%v: %v", l, lease)
					return
				}
				var before response // of every second lock, so that the holder has to wait
				if i%2 == 1 {
					before = rival.acquireLock(t.Context(), node(1), l, "", requestBody{"ttl": "1m"})
				}
				time.Sleep(time.Duration(i) * ttl / 80)
				var held response
				var wait sync.WaitGroup
				wait.Go(func() {
					held = holder.acquireLock(t.Context(), node(2), l, "", requestBody{"lease": lease.Lease, "wait": "5s"})
				})
				if before.Lease != "" {
					time.Sleep(ttl / 4)
					rival.releaseLock(t.Context(), node(0), l, before.Lease, before.Token)
				}
				wait.Wait()
				if held.StatusCode != 200 || held.ExpiresInMillis == 0 || before.Lease != "" && held.WaitedMillis == 0 {
					t.Errorf("%v: %v", l, held)
					return
				}
				a := rival.acquireLock(t.Context(), node(1), l, "", requestBody{"ttl": "1m", "wait": "1m"})
				reliesUntil := held.SentAt.Add(history.ReliableDuration(held.WaitedMillis, held.ExpiresInMillis))
				if a.StatusCode != 200 || a.Token <= held.Token || a.ReceivedAt.Before(reliesUntil) {
					t.Errorf("%v is granted again %v before its holder stops relying on it: %v", l, reliesUntil.Sub(a.ReceivedAt), a)
				}
			})
		}
		users.Wait()
	})
}

// Acknowledged grants must survive a power loss of all nodes that destroys all unsynced
// data (S4). Leases start with their full TTL again (R-time).
func TestPowerLossOfAll(t *testing.T) {
	on(t, 3, func(t *testing.T, c *virtualCluster) {
		client := c.newClient("client")
		short := expect(t, client.acquireLock(t.Context(), c.nodes[0], nightly, "", requestBody{"ttl": "3s"}), 200)
		for _, n := range c.nodes {
			n.currentProcess().disk.delaySyncs(20 * time.Millisecond) // so that the power loss meets unsynced data
		}
		held := map[api.LockName]response{}
		var mu sync.Mutex
		var users sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for i, ns := range namespaces {
			users.Go(func() {
				for k := 0; ctx.Err() == nil; k++ {
					l := lockName(ns, fmt.Sprint("lock-", k))
					if a := client.acquireLock(ctx, c.nodes[(i+k)%3], l, "", requestBody{"ttl": "1m"}); a.StatusCode == 200 {
						mu.Lock()
						held[l] = a
						mu.Unlock()
					}
				}
			})
		}
		time.Sleep(time.Second)
		for _, n := range c.nodes {
			n.crashProcess(true)
		}
		cancel()
		users.Wait()
		time.Sleep(time.Minute)
		lost := 0
		for _, n := range c.nodes {
			lost += n.disk.lostWrites
			n.startProcess()
		}
		if lost == 0 {
			t.Error("no data was lost: the test exercised nothing")
		}
		began := time.Now()
		took := c.awaitReady(5 * time.Second)
		for l, was := range held {
			view := expect(t, client.readLock(t.Context(), c.nodes[0], l, ""), 200)
			if len(view.Holders) != 1 || view.Holders[0].Token != was.Token || view.Holders[0].LeaseID != was.LeaseID {
				t.Errorf("%v was granted with token %d and is held by %v", l, was.Token, view.Holders)
			}
			if a := client.releaseLock(t.Context(), c.nodes[1], l, was.Lease, was.Token); a.StatusCode != 200 {
				t.Errorf("release %v: %v", l, a)
			}
			if next := client.acquireLock(t.Context(), c.nodes[2], l, "", requestBody{}); next.StatusCode != 200 || next.Token <= was.Token {
				t.Errorf("%v after token %d: %v", l, was.Token, next)
			}
		}
		next := expect(t, client.acquireLock(t.Context(), c.nodes[1], nightly, "", requestBody{"wait": "10s"}), 200)
		if next.Token <= short.Token || next.ReceivedAt.Sub(began) < 3*time.Second {
			t.Errorf("%v was granted again %v after the start, with token %d after %d", nightly, next.ReceivedAt.Sub(began), next.Token, short.Token)
		}
		if len(held) < 30 {
			t.Errorf("only %d locks were granted", len(held))
		}
		t.Logf("%d grants survived the loss of %d writes; ready after %v", len(held), lost, took)
	})
}

// The queue entries of clients that disconnect during a wait must be removed, and the
// lock must go to the next client that still waits (R13).
func TestClientsDisconnectWhileTheyWait(t *testing.T) {
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		holder := c.newClient("holder")
		held := expect(t, holder.acquireLock(t.Context(), c.nodes[0], nightly, "", requestBody{"ttl": "10m"}), 200)
		queued := func(length int) func() bool {
			return func() bool { return holder.readLock(t.Context(), c.nodes[0], nightly, "").QueueLength == length }
		}
		var waits sync.WaitGroup
		hangUp, cancel := context.WithCancel(t.Context())
		const gone = 30
		for i := range gone {
			client := c.newClient(fmt.Sprint("gone-", i))
			waits.Go(func() {
				if a := client.acquireLock(hangUp, c.nodes[i%3], nightly, "", requestBody{"wait": "5m"}); a.StatusCode != 0 {
					t.Errorf("the disconnected client got %v", a)
				}
			})
		}
		c.awaitCondition(5*time.Second, "all wait", queued(gone))
		var next response
		waits.Go(func() {
			next = c.newClient("next").acquireLock(t.Context(), c.nodes[1], nightly, "", requestBody{"wait": "5m"})
		})
		c.awaitCondition(5*time.Second, "one more waits", queued(gone+1))
		cancel()
		took := c.awaitCondition(time.Second, "one waits", queued(1))
		expect(t, holder.releaseLock(t.Context(), c.nodes[2], nightly, held.Lease, held.Token), 200)
		waits.Wait()
		view := expect(t, holder.readLock(t.Context(), c.nodes[0], nightly, ""), 200)
		if next.StatusCode != 200 || view.LastToken != int64(next.Token) || view.QueueLength != 0 {
			t.Errorf("the waiting client got %v, and then the lock is %v, %v", next, view.Holders, view)
		}
		t.Logf("%d queue entries were removed after %v", gone, took)
	})
}

// If an answer is lost, a repeated acquire with the same idempotency key gets the same
// grant (R8). A repeated release must not end the grant of another client.
func TestLostAnswers(t *testing.T) {
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		client := c.newClient("client")
		cutAnswers := func(on bool) {
			for _, n := range c.nodes {
				c.network.SetCondition(n.name, "client", virtualnet.RouteCondition{IsCut: on})
			}
		}
		// The client needs an open connection, because it could not open one while the
		// answers are cut.
		loseAnswer := func(sendRequest func(ctx context.Context) response) {
			t.Helper()
			expect(t, client.readLock(t.Context(), c.nodes[0], nightly, ""), 200)
			cutAnswers(true)
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			if a := sendRequest(ctx); a.StatusCode != 0 {
				t.Fatalf("nothing was lost: %v", a)
			}
			cutAnswers(false)
		}
		acquire := func(ctx context.Context, n *virtualNode) response {
			return client.acquireLock(ctx, n, nightly, "key-1", requestBody{"ttl": "1m"})
		}
		loseAnswer(func(ctx context.Context) response { return acquire(ctx, c.nodes[0]) })
		view := expect(t, client.readLock(t.Context(), c.nodes[1], nightly, ""), 200)
		if len(view.Holders) != 1 {
			t.Fatalf("the request was lost, not its answer: %v", view.Holders)
		}
		first := expect(t, acquire(t.Context(), c.nodes[1]), 200)
		again := expect(t, acquire(t.Context(), c.nodes[2]), 200)
		if first.Token != view.Holders[0].Token || again.Token != first.Token || again.Lease != first.Lease {
			t.Errorf("granted with token %d, then the answers were %v and %v", view.Holders[0].Token, first, again)
		}
		release := func(ctx context.Context, n *virtualNode) response {
			return client.releaseLock(ctx, n, nightly, first.Lease, first.Token)
		}
		loseAnswer(func(ctx context.Context) response { return release(ctx, c.nodes[0]) })
		next := expect(t, client.acquireLock(t.Context(), c.nodes[2], nightly, "", requestBody{"ttl": "1m"}), 200)
		expect(t, release(t.Context(), c.nodes[1]), http.StatusNotFound)
		if view := client.readLock(t.Context(), c.nodes[0], nightly, ""); len(view.Holders) != 1 || view.Holders[0].Token != next.Token {
			t.Errorf("a late release ended the grant of another lease: %v", view.Holders)
		}
	})
}

// A node that was away while the others compacted their logs must get snapshots, and then
// have the complete state (R21).
func TestRestartedNodeGetsSnapshots(t *testing.T) {
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		away, here := c.nodes[2], c.nodes[:2]
		away.crashProcess(true)
		var mu sync.Mutex
		held := map[api.LockName]response{}
		var users sync.WaitGroup
		for u := range 16 {
			client := c.newClient(fmt.Sprint("user-", u))
			users.Go(func() {
				for i := range 160 {
					l := lockName(nightly.Namespace, fmt.Sprintf("lock-%d-%d", u, i))
					var a response
					for a.StatusCode != 200 { // the group may have no leader at first
						a = client.acquireLock(t.Context(), here[i%2], l, "", requestBody{"ttl": "30m"})
					}
					if i%20 > 0 {
						client.releaseLock(t.Context(), here[i%2], l, a.Lease, a.Token)
						continue
					}
					mu.Lock()
					held[l] = a
					mu.Unlock()
				}
			})
		}
		users.Wait()
		away.startProcess()
		took := c.awaitReady(10 * time.Second)
		installed := c.clusterLogs.messageCount("snapshot installed")
		if installed == 0 {
			t.Fatal("no snapshot was needed")
		}
		client := c.newClient("client")
		for l, was := range held {
			c.awaitCondition(5*time.Second, fmt.Sprintf("%s has %v with token %d", away.name, l, was.Token), func() bool {
				view := client.readLock(t.Context(), away, l, "?consistency=stale")
				return len(view.Holders) == 1 && view.Holders[0].Token == was.Token && view.Holders[0].LeaseID == was.LeaseID
			})
		}
		t.Logf("%d grants, %d snapshots taken, %d installed; ready after %v", len(held), c.clusterLogs.messageCount("snapshot taken"), installed, took)
	})
}

// A node that is left alone says after a minute which nodes are missing, and what to do.
func TestSurvivorSaysWhatToDo(t *testing.T) {
	on(t, 1, func(t *testing.T, c *virtualCluster) {
		survivor := c.nodes[1]
		for _, n := range c.otherNodes(survivor) {
			n.crashProcess(false)
		}
		advice := "no leader is known, and this node cannot reach n1, n3: start them, unless other nodes have " +
			"replaced them and this one; only if they are lost for good, and no node of the cluster serves, " +
			"see lockd restore --from-data-dir"
		time.Sleep(50 * time.Second)
		for _, g := range survivor.currentProcess().clusterNode.NotReadyGroups() {
			if g.Reason != "no leader is known" {
				t.Errorf("after 50 s, group %d: %s", g.Group, g.Reason)
			}
		}
		time.Sleep(size(3*time.Minute, 30*time.Minute))
		groups := survivor.currentProcess().clusterNode.NotReadyGroups()
		for _, g := range groups {
			if g.Reason != advice {
				t.Errorf("group %d: %s", g.Group, g.Reason)
			}
		}
		if n := c.clusterLogs.messageCount(advice); n == 0 || n != len(groups) {
			t.Errorf("%d groups are not ready, and the log says %d times what to do", len(groups), n)
		}
	})
}
