package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"lockd/api"
)

var (
	oneNode    = []string{"127.0.0.1"}
	threeNodes = []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"}
	fiveNodes  = []string{"127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.5"}
)

// forEachSetup runs a test with one address and with three, and with a short TTL and the default one.
func forEachSetup(t *testing.T, test func(t *testing.T, c *Client, n *fakeNetwork)) {
	for _, ips := range [][]string{oneNode, threeNodes} {
		for _, ttl := range []time.Duration{2 * time.Second, DefaultTTL} {
			t.Run(fmt.Sprintf("%d nodes, TTL %v", len(ips), ttl), func(t *testing.T) {
				inNetwork(t, ips, func(t *testing.T, c *Client, n *fakeNetwork) {
					c.TTL = ttl
					test(t, c, n)
				})
			})
		}
	}
}

// checkHeld fails if a lock ever has less than a quarter of its TTL left, at which lockd run would stop its command.
func checkHeld(t *testing.T, l *Lock, ttls int) {
	t.Helper()
	const checksPerTTL = 100
	for range ttls * checksPerTTL {
		if left := l.Remaining(); left < l.ttl/4 {
			t.Fatalf("only %v are left after %v: %v", left, l.client.clock(), context.Cause(l.Context()))
		}
		time.Sleep(l.ttl / checksPerTTL)
	}
}

// A new connection and its request take three round trips, which is more than the timeout of a keepalive.
func TestRenewalsOverALongRoundTrip(t *testing.T) {
	for name, isConnected := range map[string]bool{"connected": true, "disconnected": false} {
		t.Run(name, func(t *testing.T) {
			forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
				n.roundTrip = 160 * time.Millisecond
				l := take(t, c, "a/x")
				if !isConnected {
					c.transports.close()
				}
				checkHeld(t, l, 2)
				dials := n.dials.Load()
				if checkHeld(t, l, 3); n.dials.Load() != dials {
					t.Errorf("%d more connections", n.dials.Load()-dials)
				}
			})
		})
	}
}

func TestSlowResponseKeepsTheConnection(t *testing.T) {
	for _, isStalled := range []bool{false, true} {
		t.Run(fmt.Sprint("stalled handshakes: ", isStalled), func(t *testing.T) {
			forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
				n.delay = delayOnce(c.TTL/4, func(*fakeRequest) bool { return n.keepalives.Load() == 3 })
				l := take(t, c, "a/x")
				time.Sleep(c.TTL / 2)
				n.stallsHandshakes.Store(isStalled)
				n.closesHandshakes.Store(!isStalled)
				checkHeld(t, l, 4)
			})
		})
	}
}

func TestHolderNeedsOneConnection(t *testing.T) {
	forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
		for range 2 {
			l := take(t, c, "a/x")
			checkHeld(t, l, 3)
			time.Sleep(c.TTL / 6) // between two keepalives
			if err := l.Unlock(); err != nil || n.dials.Load() != 1 {
				t.Fatalf("%d connections, %v", n.dials.Load(), err)
			}
		}
	})
}

// openLargePool leaves several idle connections to the current node.
func openLargePool(t *testing.T, c *Client, n *fakeNetwork) {
	t.Helper()
	n.roundTrip = 2 * time.Millisecond
	var calls sync.WaitGroup
	for i := range 4 {
		calls.Go(func() { cycle(t, c, fmt.Sprint("a/", i)) })
	}
	if calls.Wait(); n.open.Load() <= 2 {
		t.Fatalf("only %d connections are open", n.open.Load())
	}
}

func TestFirstKeepaliveTakesAConnectionOfTheCalls(t *testing.T) {
	for _, isStalled := range []bool{false, true} {
		t.Run(fmt.Sprint("stalled handshakes: ", isStalled), func(t *testing.T) {
			forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
				openLargePool(t, c, n)
				l := take(t, c, "a/x")
				n.stallsHandshakes.Store(isStalled)
				n.closesHandshakes.Store(!isStalled)
				if time.Sleep(3 * c.TTL); l.Context().Err() != nil {
					t.Error(context.Cause(l.Context()))
				}
			})
		})
	}
}

func TestWatchLeavesTheConnectionOfTheGrant(t *testing.T) {
	forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
		n.delay = delayOnce(time.Hour, func(r *fakeRequest) bool { return r.URL.Query().Has("wait") })
		c.ObserveWarning = func(string) {}
		l := take(t, c, "a/x")
		n.stallsHandshakes.Store(true)
		go func() {
			for _, err := range c.Watch(t.Context(), "a/x") {
				if err != nil && !errors.Is(err, ErrClosed) {
					t.Error(err)
				}
			}
		}()
		checkHeld(t, l, 3)
	})
}

func TestLastReleaseGetsTheConnectionThatAWaitHasLeft(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		l := take(t, c, "a/x")
		n.stallsHandshakes.Store(true)
		var wait sync.WaitGroup
		defer wait.Wait()
		wait.Go(func() { cycle(t, c, "a/y") })
		time.Sleep(hedgeDelay / 2)
		if err := l.Unlock(); err != nil || c.clock() >= hedgeDelay {
			t.Errorf("the release ends after %v with %v", c.clock(), err)
		}
		n.stallsHandshakes.Store(false)
	})
}

func TestLastReleaseGetsTheConnectionOfAnOpenKeepalive(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		n.delay = delayOnce(hedgeDelay/2, func(r *fakeRequest) bool { return r.isFor("keepalive") })
		l := take(t, c, "a/x")
		n.stallsHandshakes.Store(true)
		time.Sleep(DefaultTTL/3 + hedgeDelay/4)
		if err := l.Unlock(); err != nil {
			t.Error(err)
		}
	})
}

func TestLastReleaseAfterTheConnectionOfAWaitHasExpired(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		l := take(t, c, "a/x")
		cycle(t, c, "a/y")
		time.Sleep(idleConnTimeout + time.Second)
		n.stallsHandshakes.Store(true)
		if err := l.Unlock(); err != nil {
			t.Error(err)
		}
	})
}

// The connections of the calls to all nodes have died, and must not each cost a keepalive its timeout.
func TestKeepalivesAvoidDeadConnectionsOfCalls(t *testing.T) {
	for name, tt := range map[string]struct {
		ips               []string
		isStalled         bool
		ttl, calm, outage time.Duration
	}{
		"first renewal": {threeNodes, true, 15 * time.Second, 0, 12750 * time.Millisecond},
		"later renewal": {threeNodes, true, 10 * time.Second, 3350 * time.Millisecond, 7500 * time.Millisecond},
		"refusals":      {fiveNodes, false, 15 * time.Second, 0, 14 * time.Second},
	} {
		inNetwork(t, tt.ips, func(t *testing.T, c *Client, n *fakeNetwork) {
			c.TTL = tt.ttl
			openLargePool(t, c, n)
			for _, node := range c.nodes.all() {
				if _, err := c.sendTo(t.Context(), node, &Request{Path: "/v1/cluster"}, time.Second, nil); err != nil {
					t.Fatal(err)
				}
			}
			l := take(t, c, "a/x")
			time.Sleep(tt.calm)
			n.dead.Store(n.dials.Load())
			n.stallsHandshakes.Store(tt.isStalled)
			n.closesHandshakes.Store(!tt.isStalled)
			time.Sleep(tt.outage)
			n.closesHandshakes.Store(false)
			n.stallsHandshakes.Store(false)
			if time.Sleep(c.TTL); l.Context().Err() != nil {
				t.Errorf("%s: %v", name, context.Cause(l.Context()))
			}
		})
	}
}

func TestNestedWaitsOpenOneMoreConnection(t *testing.T) {
	forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
		for range 10 {
			l := take(t, c, "a/x")
			cycle(t, c, "a/y")
			if err := l.Unlock(); err != nil || n.dials.Load() > 2 {
				t.Fatalf("%d connections, %v", n.dials.Load(), err)
			}
		}
	})
}

// A keepalive that stays open on a dead connection does not delay the next one.
func TestRenewalsLeaveDeadConnections(t *testing.T) {
	forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
		l := take(t, c, "a/x")
		time.Sleep(c.TTL / 2)
		n.dead.Store(n.dials.Load())
		time.Sleep(c.TTL/6 + min(hedgeDelay, c.TTL/9) + time.Millisecond)
		if left := l.Remaining(); left < c.TTL*9/10 {
			t.Errorf("only %v are left", left)
		}
		if checkHeld(t, l, 2); n.open.Load() != 1 {
			t.Errorf("%d connections are open", n.open.Load())
		}
	})
}

// slowKeepalives makes each keepalive slow enough to get a copy, but not to time out.
func slowKeepalives(ttl time.Duration) func(*fakeRequest) time.Duration {
	return func(r *fakeRequest) time.Duration {
		if r.isFor("keepalive") {
			return min(hedgeDelay, ttl/9) * 13 / 10
		}
		return 0
	}
}

// Slow responses leave a second connection, which dies together with the first.
func TestCopyOfAKeepaliveAvoidsDeadConnections(t *testing.T) {
	forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
		n.delay = slowKeepalives(c.TTL)
		l := take(t, c, "a/x")
		time.Sleep(c.TTL * 2 / 3) // after the responses to a keepalive and its copy
		n.dead.Store(n.dials.Load())
		for arrived := n.keepalives.Load(); n.keepalives.Load() == arrived && l.Context().Err() == nil; {
			time.Sleep(c.TTL / 100)
		}
		atCopy := reliableFor(c.TTL) - c.TTL/3 - min(hedgeDelay, c.TTL/9)
		if left := l.Remaining(); left < atCopy-c.TTL/50 {
			t.Errorf("only %v are left when a keepalive arrives, want %v", left, atCopy)
		}
		checkHeld(t, l, 2)
	})
}

func TestSlowResponsesLeaveFewConnections(t *testing.T) {
	forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
		n.delay = slowKeepalives(c.TTL)
		l := take(t, c, "a/x")
		if checkHeld(t, l, 4); n.open.Load() > 3 {
			t.Errorf("%d connections are open", n.open.Load())
		}
		n.stallsHandshakes.Store(true)
		checkHeld(t, l, 4)
	})
}

func TestKeepalivesAtFrozenNodesAreBounded(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		n.delay = func(r *fakeRequest) time.Duration {
			if r.isFor("keepalive") {
				return time.Hour
			}
			return 0
		}
		l := take(t, c, "a/x")
		for l.Context().Err() == nil {
			if open := n.open.Load(); open > 4 { // a keepalive, its copy, and two late ones
				t.Fatalf("%d connections are open", open)
			}
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(2 * callTimeout)
		_ = c.Close() // the lock is lost
		if time.Sleep(time.Millisecond); n.open.Load() != 0 {
			t.Errorf("%d connections are open after Close", n.open.Load())
		}
	})
}

// A late response counts from the moment at which its keepalive was sent.
func TestLateResponseCountsFromItsRequest(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		n.delay = delayOnce(15*time.Second, func(r *fakeRequest) bool { return r.isFor("keepalive") })
		l := take(t, c, "a/x")
		n.closesHandshakes.Store(true)
		time.Sleep(26 * time.Second)
		n.dead.Store(n.dials.Load())
		<-l.Context().Done()
		if got, want := c.clock(), DefaultTTL/3+reliableFor(DefaultTTL); got != want {
			t.Errorf("lost after %v, want %v", got, want)
		}
	})
}

func TestSilentNodeCostsNoConnectionToAnother(t *testing.T) {
	inNetwork(t, threeNodes, func(t *testing.T, c *Client, n *fakeNetwork) {
		n.delay = delayOnce(time.Hour, func(r *fakeRequest) bool { return r.isFor("release") })
		cycle(t, c, "a/x")
		if cycle(t, c, "a/x"); n.dials.Load() != 2 {
			t.Errorf("%d connections, want one to each of two nodes", n.dials.Load())
		}
	})
}

func TestFailedHandshakeIsRetriedAndNotDone(t *testing.T) {
	for _, isStalled := range []bool{false, true} {
		inNetwork(t, threeNodes, func(t *testing.T, c *Client, n *fakeNetwork) {
			n.stallsHandshakes.Store(isStalled)
			n.closesHandshakes.Store(!isStalled)
			const limit = 30 * time.Second
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			err := c.Do(ctx, Request{Method: http.MethodPost, Path: "/v1/leases"}, nil)
			if codeOf(err) != api.Unavailable || c.clock() != limit {
				t.Errorf("stalled: %v: code %q after %v: %v", isStalled, codeOf(err), c.clock(), err)
			}
			if dials := n.dials.Load(); dials > 50 {
				t.Errorf("stalled: %v: %d connections", isStalled, dials)
			}
			time.AfterFunc(limit, func() {
				n.stallsHandshakes.Store(false)
				n.closesHandshakes.Store(false)
			})
			c.ObserveWarning = func(string) {}
			cycle(t, c, "a/x")
		})
	}
}
