//go:build slow

package client

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// serveTwice serves TLS for example.com on one port of 127.0.0.1 and 127.0.0.2, and returns a client of that name.
// isFirst is set for the address that has got the first request.
func serveTwice(t *testing.T, answer func(isFirst bool, r *fakeRequest) any) *Client {
	var firstIP atomic.Value
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.Host, "example.com:") || r.TLS.ServerName != "example.com" {
			t.Errorf("the request is for %s, and the connection for %s", r.Host, r.TLS.ServerName)
		}
		body, _ := io.ReadAll(r.Body)
		ip := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr).IP.String()
		firstIP.CompareAndSwap(nil, ip)
		response := answer(ip == firstIP.Load(), &fakeRequest{Request: r, body: string(body)})
		_ = json.NewEncoder(w).Encode(response) // the client may be gone
	})
	first := httptest.NewTLSServer(handler)
	t.Cleanup(first.Close)
	_, port, _ := net.SplitHostPort(first.Listener.Addr().String())
	listener, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Fatal(err)
	}
	second := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	second.StartTLS()
	t.Cleanup(second.Close)
	c := New("https://example.com:" + port)
	c.Credentials = Credentials{CACertFile: writeTestFile(t, "ca.pem", pemText("CERTIFICATE", first.Certificate().Raw))}
	resolveWith(c, func(context.Context) ([]netip.Addr, error) { return parseIPs("127.0.0.1", "127.0.0.2"), nil })
	t.Cleanup(func() { _ = c.Close() }) // locks that the test has left
	return c
}

// The first address of a name grants a lock and then hangs. The resolver hangs too.
func TestRenewalFailsOverWithinAName(t *testing.T) {
	t.Parallel()
	renewed := make(chan struct{}, 1)
	c := serveTwice(t, func(isFirst bool, r *fakeRequest) any {
		switch {
		case !r.isFor("keepalive"):
			return grantFor(time.Minute)
		case isFirst:
			<-r.Context().Done()
		case len(renewed) == 0:
			renewed <- struct{}{}
		}
		return renewAll(r, time.Minute)
	})
	c.TTL = 3 * time.Second
	var hasResolved atomic.Bool
	resolveWith(c, func(ctx context.Context) ([]netip.Addr, error) {
		if hasResolved.Swap(true) {
			<-ctx.Done()
		}
		return parseIPs("127.0.0.1", "127.0.0.2"), ctx.Err()
	})
	l, err := c.Lock(t.Context(), Exclusive("jobs/nightly"))
	if err != nil {
		t.Fatal(err)
	}
	select {
	case <-renewed:
	case <-l.Context().Done():
		t.Error(l.Unlock())
	}
}

func TestWaitOverlapsWithinAName(t *testing.T) {
	t.Parallel()
	c := serveTwice(t, func(isFirst bool, r *fakeRequest) any {
		if isFirst && r.isFor("acquire") {
			<-r.Context().Done()
		}
		return grantFor(time.Minute)
	})
	c.MaxWait = time.Minute
	if _, err := c.Lock(t.Context(), Exclusive("jobs/nightly")); err != nil {
		t.Error(err)
	}
}
