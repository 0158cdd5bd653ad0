package client

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func parseIPs(ips ...string) (addrs []netip.Addr) {
	for _, ip := range ips {
		addrs = append(addrs, netip.MustParseAddr(ip))
	}
	return addrs
}

// resolveWith gives a client a resolver, and no HTTP proxy.
func resolveWith(c *Client, lookup func(context.Context) ([]netip.Addr, error)) {
	names := findHostNames(c.nodes.named, func(*http.Request) (*url.URL, error) { return nil, nil })
	c.namesOnce = func() []*hostName { return names }
	c.lookupIP = func(ctx context.Context, _ string) ([]netip.Addr, error) { return lookup(ctx) }
}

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

func TestClientsSpreadOverTheAddressesOfAName(t *testing.T) {
	first := make(map[string]bool)
	for range 200 {
		first[sortIPs(parseIPs("::1", "10.0.0.1", "10.0.0.2", "10.0.0.3"))[0]] = true
	}
	if len(first) != 3 || first["::1"] {
		t.Errorf("clients begin at %v", first)
	}
}

func TestLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, start := New("name", "10.0.0.9"), time.Now()
		c.clock = func() time.Duration { return time.Since(start) }
		var result atomic.Pointer[[]netip.Addr] // nil hangs
		resolveWith(c, func(ctx context.Context) ([]netip.Addr, error) {
			if addrs := result.Load(); addrs != nil && len(*addrs) > 0 {
				return *addrs, nil
			} else if addrs == nil {
				<-ctx.Done()
			}
			return nil, errors.New("no such host")
		})
		for i, step := range []struct {
			result *[]netip.Addr
			want   string
		}{
			{new(parseIPs()), "name 10.0.0.9"},
			{new(parseIPs("::1", "10.0.0.1", "::ffff:10.0.0.1")), "name#10.0.0.1 name#::1 10.0.0.9"},
			{new(parseIPs()), "name#10.0.0.1 name#::1 10.0.0.9"},
			{new(parseIPs("10.0.0.2", "10.0.0.1")), "name#10.0.0.1 name#10.0.0.2 10.0.0.9"},
			{nil, "name#10.0.0.1 name#10.0.0.2 10.0.0.9"},
		} {
			time.Sleep(staleLookup)
			result.Store(step.result)
			began := time.Now()
			c.awaitFirstNode(t.Context())
			got := strings.ReplaceAll(strings.Join(c.nodes.all(), " "), "http://", "")
			if got != step.want || time.Since(began) > lookupPatience {
				t.Errorf("step %d: %s after %v, want %s", i, got, time.Since(began), step.want)
			}
		}
		c.nodes.noteLeader(c.clock(), "jobs", "http://name")
		if got := c.nodes.choose(c.clock(), "jobs", nil); got != "http://name#10.0.0.1" {
			t.Errorf("the leader is %s", got)
		}
		if err := c.Close(); err != nil { // the bubble fails if a lookup remains
			t.Error(err)
		}
	})
}

func TestNamesThatAreNotResolved(t *testing.T) {
	proxy := func(r *http.Request) (*url.URL, error) {
		if r.URL.Host == "proxied" {
			return &url.URL{Host: "proxy"}, nil
		}
		return nil, nil
	}
	var hosts []string
	nodes := newNodeList([]string{"localhost:80", "10.0.0.1", "[::1]:80", "proxied", "https://u:p@direct:80/lockd"})
	for _, name := range findHostNames(nodes.named, proxy) {
		hosts = append(hosts, name.host)
	}
	if !slices.Equal(hosts, []string{"direct"}) {
		t.Error(hosts)
	}
}
