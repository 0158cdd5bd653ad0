package client

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"
)

// A dialer moves on to the next address of a name only if it cannot connect, so it would return to a node that
// accepts connections and hangs. The client therefore resolves names itself, and each address is a node of its list:
// "https://lockd.example#10.0.0.1". Lookups run in the background. Renewals and releases never wait for one.

const (
	// lookupInterval is the age at which a request has the names resolved again. After a failure it is
	// minLookupInterval.
	lookupInterval    = 10 * time.Second
	minLookupInterval = time.Second
	// staleLookup is the age at which a new call waits for the lookup. The addresses that an idle client remembers
	// may belong to another cluster by now.
	staleLookup = 30 * time.Second
	// lookupPatience is how long after the start of a lookup calls wait for it.
	lookupPatience = dialTimeout
	lookupTimeout  = 15 * time.Second
)

// hostName is a configured address whose host is a DNS name.
type hostName struct {
	base, host string

	mu        sync.Mutex
	hasResult bool          // a lookup has completed, if only with an error
	endedAt   time.Duration // of the last lookup
	running   *lookup
}

type lookup struct {
	beganAt time.Duration
	cancel  context.CancelFunc
	done    chan struct{}
}

// findHostNames leaves out localhost, whose addresses are one machine, and names that an HTTP proxy resolves.
func findHostNames(bases []string, proxy func(*http.Request) (*url.URL, error)) []*hostName {
	var names []*hostName
	for _, base := range bases {
		u, err := url.Parse(base)
		if err != nil || u.Hostname() == "" || u.Hostname() == "localhost" {
			continue
		}
		if _, err := netip.ParseAddr(u.Hostname()); err == nil {
			continue
		}
		if via, err := proxy(&http.Request{URL: u}); via == nil && err == nil {
			names = append(names, &hostName{base: base, host: u.Hostname()})
		}
	}
	return names
}

// hostNames returns the names that the client resolves. An HTTPClient makes its own connections.
func (c *Client) hostNames() []*hostName {
	if c.HTTPClient != nil {
		return nil
	}
	return c.nodes.named().hostNames()
}

// refreshNames starts a lookup of each name whose last one is at least maxAge old.
func (c *Client) refreshNames(maxAge time.Duration) {
	for _, name := range c.hostNames() {
		name.mu.Lock()
		if now := c.clock(); name.running == nil && (!name.hasResult || now-name.endedAt >= maxAge) {
			ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
			name.running = &lookup{beganAt: now, cancel: cancel, done: make(chan struct{})}
			go c.resolve(ctx, name)
		}
		name.mu.Unlock()
	}
}

// resolve updates the nodes of a name. After an error the last result stays. If there is none, the name itself is the
// node, and its requests report the error.
func (c *Client) resolve(ctx context.Context, name *hostName) {
	addrs, err := c.lookupIP(ctx, name.host)
	if err == nil && len(addrs) > 0 && c.nodes.setIPs(name.base, sortIPs(addrs)) {
		c.transports.close()
	}
	name.mu.Lock()
	defer name.mu.Unlock()
	if ctx.Err() != context.Canceled {
		name.hasResult, name.endedAt = true, c.clock()
	}
	name.running.cancel()
	close(name.running.done)
	name.running = nil
}

func lookupIP(ctx context.Context, host string) ([]netip.Addr, error) {
	return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
}

// sortIPs puts IPv4 first, so that neighbors in the list are different machines even if each has two addresses.
// Otherwise the order is random, because many resolvers give all clients the same one.
func sortIPs(addrs []netip.Addr) []string {
	addrs = shuffled(addrs)
	slices.SortStableFunc(addrs, func(a, b netip.Addr) int { return a.Unmap().BitLen() - b.Unmap().BitLen() })
	var ips []string
	for _, addr := range addrs {
		if ip := addr.Unmap().String(); !slices.Contains(ips, ip) {
			ips = append(ips, ip)
		}
	}
	return ips
}

// awaitLookup waits briefly for a running lookup of a name, if its last result is at least maxAge old.
func (c *Client) awaitLookup(ctx context.Context, name *hostName, maxAge time.Duration) {
	name.mu.Lock()
	running, isFresh := name.running, name.hasResult && c.clock()-name.endedAt < maxAge
	name.mu.Unlock()
	if running == nil || isFresh {
		return
	}
	select {
	case <-running.done:
	case <-ctx.Done():
	case <-time.After(running.beganAt + lookupPatience - c.clock()):
	}
}

// awaitFirstNode begins a call: it waits for the addresses of the node that is next, if they are unknown or stale.
func (c *Client) awaitFirstNode(ctx context.Context) {
	if c.ShuffleAddrs {
		c.shuffleOnce.Do(c.nodes.shuffle)
	}
	c.refreshNames(lookupInterval)
	for _, name := range c.hostNames() {
		if base, _ := cutIP(c.nodes.choose(c.clock(), "", nil)); base == name.base {
			c.awaitLookup(ctx, name, staleLookup)
		}
	}
}

// Nodes returns an address for SendTo for each configured node, without passwords. A DNS name has one for each of its
// IP addresses, such as "https://lockd.example#10.0.0.1". There are none if an address is malformed.
func (c *Client) Nodes(ctx context.Context) []string {
	if c.addrErr != nil {
		return nil
	}
	c.refreshNames(minLookupInterval)
	for _, name := range c.hostNames() {
		c.awaitLookup(ctx, name, 0)
	}
	return slices.Clone(c.nodes.all())
}

// stopLookups cancels the running lookups, and waits for them.
func stopLookups(names []*hostName) {
	for _, name := range names {
		name.mu.Lock()
		running := name.running
		name.mu.Unlock()
		if running != nil {
			running.cancel()
			<-running.done
		}
	}
}
