package client

import (
	"context"
	"errors"
	"net/http"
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
	names := findHostNames(c.nodes.named().bases, func(*http.Request) (*url.URL, error) { return nil, nil })
	c.nodes.named().hostNames = func() []*hostName { return names }
	c.lookupIP = func(ctx context.Context, _ string) ([]netip.Addr, error) { return lookup(ctx) }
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
	for _, name := range findHostNames(nodes.named().bases, proxy) {
		hosts = append(hosts, name.host)
	}
	if !slices.Equal(hosts, []string{"direct"}) {
		t.Error(hosts)
	}
}
