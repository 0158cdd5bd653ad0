package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"lockd/api"
)

// resetOpenConnections has the connections that are open by now break at their next request, which the node has read.
// It returns the count of those requests.
func resetOpenConnections(n *fakeNetwork) *atomic.Int64 {
	var resets atomic.Int64
	last := n.dials.Load()
	n.intercept = func(_ http.ResponseWriter, _ *fakeRequest, connection int64) bool {
		if connection <= last {
			resets.Add(1)
			panic(http.ErrAbortHandler)
		}
		return false
	}
	return &resets
}

func sendOnce(ctx context.Context, c *Client, r Request) error {
	_, err := c.sendTo(ctx, c.nodes.named().bases[0], &r, callTimeout, nil)
	return err
}

func connect(t *testing.T, c *Client) {
	t.Helper()
	if err := sendOnce(t.Context(), c, Request{Path: "/"}); err != nil {
		t.Fatal(err)
	}
}

// The node may have applied the request, however the connection for resending it fails.
func TestSentRequestNeverCountsAsUnsent(t *testing.T) {
	for name, dialErr := range map[string]error{
		"refused":           &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED},
		"wrong certificate": &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}},
		"closed handshake":  nil,
	} {
		for _, isReused := range []bool{false, true} {
			inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
				var hasArrived atomic.Bool
				c.transports.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					if hasArrived.Load() && dialErr != nil {
						return nil, dialErr
					}
					return n.dial(ctx, network, addr)
				}
				if isReused {
					connect(t, c)
				}
				n.intercept = func(http.ResponseWriter, *fakeRequest, int64) bool {
					hasArrived.Store(true)
					n.closesHandshakes.Store(true)
					panic(http.ErrAbortHandler)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				err := c.Do(ctx, Request{Method: http.MethodPost, Path: "/v1/leases", IdempotencyKey: "key"}, nil)
				if codeOf(err) != api.OutcomeUnknown {
					t.Errorf("%s, reused: %v: code %q: %v", name, isReused, codeOf(err), err)
				}
			})
		}
	}
}

func TestOnlySafeRequestsAreResentAfterAReset(t *testing.T) {
	for name, tt := range map[string]struct {
		request  Request
		isResent bool
	}{
		"GET":           {Request{Path: "/"}, true},
		"POST":          {Request{Method: http.MethodPost, Path: "/", Body: "text"}, false},
		"POST with key": {Request{Method: http.MethodPost, Path: "/", Body: "text", IdempotencyKey: "key"}, true},
	} {
		inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
			connect(t, c)
			resetOpenConnections(n)
			_, wasResent, err := c.sendTraced(t.Context(), c.nodes.named().bases[0], &tt.request, callTimeout, nil)
			if wasResent != tt.isResent || (err == nil) != tt.isResent || errors.As(err, new(unsentError)) {
				t.Errorf("%s: resent: %v: %v", name, wasResent, err)
			}
		})
	}
}

// The request of a probe has no GetBody.
func TestProbeIsResentAfterAReset(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		connect(t, c)
		resets := resetOpenConnections(n)
		if err := c.probe(t.Context(), c.nodes.named().bases[0], ""); err != nil || resets.Load() != 1 {
			t.Errorf("%d resets, %v", resets.Load(), err)
		}
	})
}

func TestResetOfAKeepaliveClosesTheOtherConnections(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		openLargePool(t, c, n)
		l := take(t, c, "a/x")
		resets := resetOpenConnections(n)
		if checkHeld(t, l, 2); resets.Load() != 1 {
			t.Errorf("%d keepalives were reset", resets.Load())
		}
	})
}

func TestRequestThatCannotBeSentKeepsTheConnection(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		connect(t, c)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		for range 20 { // a ClientConn chooses at random whether to send it
			if err := sendOnce(ctx, c, Request{Path: "/"}); !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
		}
		if err := sendOnce(t.Context(), c, Request{Path: "/", IdempotencyKey: "two\nlines"}); err == nil {
			t.Error("a malformed header was sent")
		}
		if connect(t, c); n.dials.Load() != 1 {
			t.Errorf("%d connections", n.dials.Load())
		}
	})
}

func TestConnectionIsClosedOnlyWhenItHasBeenIdleForLong(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		connect(t, c)
		time.Sleep(idleConnTimeout - time.Second)
		n.delay = delayOnce(2*time.Second, func(*fakeRequest) bool { return true })
		connect(t, c)
		if time.Sleep(idleConnTimeout - time.Second); n.dials.Load() != 1 || n.open.Load() != 1 {
			t.Errorf("%d connections, of which %d are open", n.dials.Load(), n.open.Load())
		}
		if time.Sleep(2 * time.Second); n.open.Load() != 0 {
			t.Error("the connection stays open")
		}
	})
}

func TestCloseClosesIdleConnectionsAndHandshakes(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		n.stallsHandshakes.Store(true)
		if err := sendOnce(t.Context(), c, Request{Path: "/"}); !errors.As(err, new(unsentError)) {
			t.Fatal(err)
		}
		n.stallsHandshakes.Store(false)
		connect(t, c)
		err := c.Close()
		if synctest.Wait(); err != nil || n.open.Load() != 0 {
			t.Errorf("%d connections are open, %v", n.open.Load(), err)
		}
	})
}

func TestUpgradeLeavesThePoolAndTheBestConnection(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		connect(t, c)
		n.intercept = func(w http.ResponseWriter, _ *fakeRequest, _ int64) bool {
			w.Header().Set("Connection", "Upgrade")
			w.Header().Set("Upgrade", "echo")
			w.WriteHeader(http.StatusSwitchingProtocols)
			conn, buffered, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return true
			}
			defer conn.Close()
			if _, err := io.CopyN(conn, buffered, 1); err != nil { // the server may have read the byte already
				t.Error(err)
			}
			return true
		}
		node := c.nodes.named().bases[0]
		pool, poolErr := c.transports.pool(&c.Credentials, node)
		req, err := http.NewRequest(http.MethodGet, node, nil)
		if err := errors.Join(poolErr, err); err != nil {
			t.Fatal(err)
		}
		resp, err := pool.httpClient(connectionChoice{leavesBest: true}).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		pool.close()
		if _, err := resp.Body.(io.Writer).Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if echo, err := io.ReadAll(resp.Body); string(echo) != "x" || n.dials.Load() != 2 {
			t.Errorf("got %q on connection %d, %v", echo, n.dials.Load(), err)
		}
	})
}

func TestEarlierWaitLeavesTheConnectionOfAGrant(t *testing.T) {
	forEachSetup(t, func(t *testing.T, c *Client, n *fakeNetwork) {
		n.delay = func(r *fakeRequest) time.Duration {
			if r.isFor("wait") {
				return time.Hour
			}
			if r.isFor("acquire") {
				return 100 * time.Millisecond
			}
			return 0
		}
		var wait sync.WaitGroup
		defer wait.Wait()
		wait.Go(func() {
			time.Sleep(50 * time.Millisecond)
			n.stallsHandshakes.Store(true)
			if err := sendOnce(t.Context(), c, Request{Path: "/wait"}); !errors.As(err, new(unsentError)) {
				t.Errorf("the wait has got a connection: %v", err)
			}
		})
		checkHeld(t, take(t, c, "a/x"), 2)
	})
}

// The copy is still connecting when the response to the first request arrives.
func TestCopyOfAReleaseLeavesTheConnectionOfKeepalives(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		var releases atomic.Int32
		n.delay = func(r *fakeRequest) time.Duration {
			if !r.isFor("release") {
				return 0
			}
			releases.Add(1)
			return hedgeDelay * 3 / 2
		}
		held, released := take(t, c, "a/x"), take(t, c, "a/y")
		time.Sleep(idleConnTimeout + time.Second) // until only one connection is left
		n.stallsHandshakes.Store(true)
		if err := released.Unlock(); err != nil {
			t.Fatal(err)
		}
		if checkHeld(t, held, 2); releases.Load() != 1 {
			t.Errorf("%d releases have arrived", releases.Load())
		}
	})
}

// failOn responds with a status and a body on the connections up to last. It returns the count of those responses.
func failOn(n *fakeNetwork, last int64, status int, body string) *atomic.Int64 {
	var failures atomic.Int64
	n.intercept = func(w http.ResponseWriter, _ *fakeRequest, connection int64) bool {
		if connection <= last {
			failures.Add(1)
			http.Error(w, body, status)
		}
		return connection <= last
	}
	return &failures
}

func TestHolderLeavesABrokenGateway(t *testing.T) {
	for _, status := range []int{500, 502, 503, 504} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
				l := take(t, c, "a/x")
				failures := failOn(n, 1, status, "no upstream")
				if checkHeld(t, l, 1); failures.Load() != 3 || n.open.Load() != 1 {
					t.Errorf("%d failures, and %d connections are open", failures.Load(), n.open.Load())
				}
			})
		})
	}
}

func TestCallsAtABrokenGatewayDoNotDrawKeepalivesThere(t *testing.T) {
	inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
		openLargePool(t, c, n)
		l := take(t, c, "a/x")
		failures := failOn(n, n.dials.Load(), http.StatusBadGateway, "no upstream")
		checkHeld(t, l, 1)
		if err := sendOnce(t.Context(), c, Request{Path: "/"}); err == nil {
			t.Fatal("the call has not used an old connection")
		}
		before := failures.Load()
		if checkHeld(t, l, 1); failures.Load() != before {
			t.Errorf("%d more failures", failures.Load()-before)
		}
	})
}

func TestConnectionAtAFailingGatewayStaysUntilANewOneResponds(t *testing.T) {
	for _, isStalled := range []bool{false, true} {
		t.Run(fmt.Sprint("stalled handshakes: ", isStalled), func(t *testing.T) {
			inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
				l := take(t, c, "a/x")
				n.stallsHandshakes.Store(isStalled)
				n.closesHandshakes.Store(!isStalled)
				var requests atomic.Int32
				n.intercept = func(w http.ResponseWriter, _ *fakeRequest, _ int64) bool {
					fails := requests.Add(1) <= 3
					if fails {
						w.WriteHeader(http.StatusBadGateway)
					}
					return fails
				}
				if checkHeld(t, l, 2); n.dials.Load() != 2 {
					t.Errorf("%d connections, want one attempt at a new one", n.dials.Load())
				}
			})
		})
	}
}

func TestConnectionsDuringAnOutage(t *testing.T) {
	for body, wantDials := range map[string]int64{`{"code":"unavailable"}`: 1, "no upstream": 4} {
		inNetwork(t, oneNode, func(t *testing.T, c *Client, n *fakeNetwork) {
			failOn(n, 100, http.StatusServiceUnavailable, body)
			for range 12 {
				if err := sendOnce(t.Context(), c, Request{Path: "/"}); err == nil {
					t.Fatal("no error")
				}
			}
			if synctest.Wait(); n.dials.Load() != wantDials || n.open.Load() != 1 {
				t.Errorf("%s: %d connections, of which %d are open", body, n.dials.Load(), n.open.Load())
			}
		})
	}
}
