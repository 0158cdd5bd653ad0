package client

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
)

// rerunWithProxies runs the test in a process of its own, unless this is that process. A process reads its proxies from
// the environment only once.
func rerunWithProxies(t *testing.T) (hasRun bool) {
	t.Helper()
	if os.Getenv("HTTP_PROXY") == "http://proxy.test:3128" {
		return false
	}
	child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "HTTP_PROXY=http://proxy.test:3128", "HTTPS_PROXY=http://ann:pw@proxy.test:3129",
		"NO_PROXY=near.test:8080,[2001:db8::1]:8080,2001:db8::2,xn--bcher-kva.test")
	if output, err := child.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return true
}

func TestRefusalNamesTheProxy(t *testing.T) {
	if rerunWithProxies(t) {
		return
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		if r.Host == "node.test" {
			io.WriteString(w, `{"code": "forbidden", "detail": "no rule"}`)
		}
	}))
	defer server.Close()
	for addr, want := range map[string]string{ // "" is no proxy
		"https://far.test": "through the proxy proxy.test:3129;",
		"far.test:8080":    "through the proxy proxy.test:3128;",
		"near.test:8080":   "",
		"node.test":        "",
	} {
		c := New(addr)
		defer c.Close()
		c.lookupIP = func(context.Context, string) ([]netip.Addr, error) { return nil, errors.ErrUnsupported }
		c.transports.dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
		}
		_, err := c.SendTo(t.Context(), addr, Request{Path: "/healthz"})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "proxy") != (want != "") {
			t.Errorf("%s: got %v, want %q", addr, err, want)
		}
	}
}

// The test connects nowhere.
func TestAddressesAndProxiesFromTheEnvironment(t *testing.T) {
	if rerunWithProxies(t) {
		return
	}
	for addr, want := range map[string]string{
		"far.test:8080":       "proxy.test:3128",
		"https://far.test":    "proxy.test:3129",
		"near.test:8080":      "near.test:8080",
		"near.test:8081":      "proxy.test:3128",
		"localhost":           "localhost:80",
		"[::1]:8080":          "[::1]:8080",
		"[2001:db8::1]:8080":  "[2001:db8::1]:8080",
		"[2001:db8::1]:8081":  "proxy.test:3128",
		"[2001:db8::2]":       "[2001:db8::2]:80",
		"https://Bücher.test": "xn--bcher-kva.test:443",
	} {
		c, got := New(addr), ""
		c.lookupIP = func(context.Context, string) ([]netip.Addr, error) { return nil, errors.ErrUnsupported }
		c.transports.dial = func(_ context.Context, _, to string) (net.Conn, error) {
			got = to
			return nil, errors.ErrUnsupported
		}
		if _, err := c.SendTo(t.Context(), addr, Request{Path: "/healthz"}); err == nil || got != want {
			t.Errorf("%s: connects to %s, want %s: %v", addr, got, want, err)
		}
	}
}

func TestOwnHTTPClientMayUseHTTP2(t *testing.T) {
	var protocol atomic.Int32
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		protocol.Store(int32(r.ProtoMajor))
		io.WriteString(w, "{}")
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	c := New(server.URL)
	defer c.Close()
	c.HTTPClient = server.Client()
	if err := c.Do(t.Context(), Request{Path: "/"}, nil); err != nil || protocol.Load() != 2 {
		t.Errorf("HTTP/%d: %v", protocol.Load(), err)
	}
}
