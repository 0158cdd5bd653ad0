//go:build unix

package client

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
)

const okResponse = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

// rawServer writes whatever respond returns for the nth request, counted from 1. It closes the connection after "".
type rawServer struct {
	url                   string
	connections, requests atomic.Int32
	lastConn              atomic.Pointer[net.Conn]
}

func startRawServer(t *testing.T, respond func(n int32, body string) string) *rawServer {
	s := &rawServer{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		conn, _, hijackErr := http.NewResponseController(w).Hijack()
		if err := errors.Join(err, hijackErr); err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		s.connections.Add(1)
		s.lastConn.Store(&conn)
		for reader := bufio.NewReader(conn); err == nil; {
			response := respond(s.requests.Add(1), string(body))
			if _, err := io.WriteString(conn, response); err != nil || response == "" {
				return
			}
			if r, err = http.ReadRequest(reader); err == nil {
				body, err = io.ReadAll(r.Body)
			}
		}
	}))
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func alwaysOK(int32, string) string { return okResponse }

func newDirectTransport(t *testing.T) *directTransport {
	transport := newHTTPClient(&tls.Config{}, "").Transport.(*directTransport)
	t.Cleanup(transport.CloseIdleConnections)
	return transport
}

func startPost(ctx context.Context, transport *directTransport, url, key string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader("body"))
	if err != nil {
		return nil, err
	}
	if key != "" {
		req.Header.Set("Idempotency-Key", key)
	}
	return transport.RoundTrip(req)
}

func post(ctx context.Context, transport *directTransport, url, key string) error {
	resp, err := startPost(ctx, transport, url, key)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.ReadAll(resp.Body)
	return err
}

func mustPost(t *testing.T, transport *directTransport, url string) {
	t.Helper()
	if err := post(t.Context(), transport, url, ""); err != nil {
		t.Fatal(err)
	}
}

func (c *connCache) idleCount() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.idle)
}

func TestDirectConnectionIsReusedOnlyAfterACleanResponse(t *testing.T) {
	for name, tc := range map[string]struct {
		response    string
		connections int32
	}{
		"with a length": {okResponse, 1},
		"chunked":       {"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", 1},
		"no content":    {"HTTP/1.1 204 No Content\r\n\r\n", 1},
		"informational": {"HTTP/1.1 103 Early Hints\r\n\r\n" + okResponse, 1},
		"closing":       {"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok", 3},
		"one too many":  {okResponse + okResponse, 3},
	} {
		t.Run(name, func(t *testing.T) {
			s, transport := startRawServer(t, func(int32, string) string { return tc.response }), newDirectTransport(t)
			for range 3 {
				mustPost(t, transport, s.url)
			}
			if got := s.connections.Load(); got != tc.connections {
				t.Errorf("%d connections, want %d", got, tc.connections)
			}
		})
	}
}

func TestDirectRequestIsResentOnlyIfThatIsSafe(t *testing.T) {
	for name, tc := range map[string]struct {
		failing  int32 // the number of the request
		response string
		key      string
		isResent bool
	}{
		"old connection":   {2, "", "key", true},
		"no key":           {2, "", "", false},
		"new connection":   {1, "", "key", false},
		"malformed":        {2, "nonsense\r\n\r\n", "key", false},
		"another protocol": {2, "HTTP/1.1 101 Switching Protocols\r\n\r\n", "key", false},
		"endless header":   {2, "HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", maxHeaderBytes), "key", false},
	} {
		t.Run(name, func(t *testing.T) {
			s, transport := startRawServer(t, func(n int32, body string) string {
				if body != "body" {
					t.Errorf("request %d has the body %q", n, body)
				}
				if n == tc.failing {
					return tc.response
				}
				return okResponse
			}), newDirectTransport(t)
			for range tc.failing - 1 {
				mustPost(t, transport, s.url)
			}
			err := post(t.Context(), transport, s.url, tc.key)
			if isResent := s.requests.Load() > tc.failing; isResent != tc.isResent || (err == nil) != tc.isResent {
				t.Errorf("got %v after %d requests", err, s.requests.Load())
			}
		})
	}
}

func TestDirectRequestAvoidsAConnectionThatTheServerHasClosed(t *testing.T) {
	s, transport := startRawServer(t, alwaysOK), newDirectTransport(t)
	mustPost(t, transport, s.url)
	(*s.lastConn.Load()).Close()
	if _, err := transport.conns.idle[0].socket.Read(make([]byte, 1)); err != io.EOF { // waits for the close
		t.Fatal(err)
	}
	mustPost(t, transport, s.url) // without a key, so it is not sent twice
}

func TestCancelledDirectRequestLeavesNoResponseForTheNext(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	returned := make(chan struct{})
	s, transport := startRawServer(t, func(n int32, _ string) string {
		if n == 1 {
			cancel(errOvertaken)
			<-returned
		}
		return okResponse
	}), newDirectTransport(t)
	err := post(ctx, transport, s.url, "key")
	close(returned)
	if err != errOvertaken || transport.conns.idleCount() != 0 {
		t.Errorf("got %v, and %d idle connections", err, transport.conns.idleCount())
	}
}

func TestDirectStreamEnds(t *testing.T) {
	const stream = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
	for _, isCancelled := range []bool{false, true} {
		s, transport := startRawServer(t, func(int32, string) string { return stream }), newDirectTransport(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		resp, err := startPost(ctx, transport, s.url, "")
		if err != nil {
			t.Fatal(err)
		}
		if isCancelled {
			go cancel()
		} else {
			go resp.Body.Close()
		}
		_, err = io.ReadAll(resp.Body)
		if err == nil || errors.Is(err, context.Canceled) != isCancelled || transport.conns.idleCount() != 0 {
			t.Errorf("cancelled: %v; got %v, and %d idle connections", isCancelled, err, transport.conns.idleCount())
		}
	}
}

func TestDirectDialOutlivesItsRequest(t *testing.T) {
	s, transport := startRawServer(t, alwaysOK), newDirectTransport(t)
	ctx, cancel := context.WithCancel(t.Context())
	dial, returned := transport.standard.DialContext, make(chan struct{})
	var dials atomic.Int32
	transport.standard.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		dials.Add(1)
		cancel()
		<-returned
		return dial(ctx, network, addr)
	}
	if err := post(ctx, transport, s.url, ""); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	close(returned)
	for transport.conns.idleCount() == 0 {
		runtime.Gosched()
	}
	if mustPost(t, transport, s.url); dials.Load() != 1 {
		t.Errorf("%d dials, want 1", dials.Load())
	}
}

func TestIdleDirectConnectionsAreBounded(t *testing.T) {
	s, transport := startRawServer(t, alwaysOK), newDirectTransport(t)
	var open []*http.Response
	for range maxIdleConns + 2 {
		resp, err := startPost(t.Context(), transport, s.url, "")
		if err != nil {
			t.Fatal(err)
		}
		open = append(open, resp)
	}
	complete := func(responses []*http.Response, wantIdle int) {
		t.Helper()
		for _, resp := range responses {
			if _, err := io.ReadAll(resp.Body); err != nil {
				t.Fatal(err)
			}
		}
		if got := transport.conns.idleCount(); got != wantIdle {
			t.Errorf("%d idle connections, want %d", got, wantIdle)
		}
	}
	complete(open[1:], maxIdleConns)
	transport.CloseIdleConnections()
	complete(open[:1], 0)
}

func TestProxiedRequestTakesTheStandardTransport(t *testing.T) {
	node, proxy, transport := startRawServer(t, alwaysOK), startRawServer(t, alwaysOK), newDirectTransport(t)
	transport.standard.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.url) }
	if mustPost(t, transport, node.url); node.requests.Load() != 0 || proxy.requests.Load() != 1 {
		t.Errorf("the node has got %d requests, and the proxy %d", node.requests.Load(), proxy.requests.Load())
	}
}
