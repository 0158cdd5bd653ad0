package client

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"os"
	"sync"
	"time"
)

// Limits of the default HTTP client.
const (
	dialTimeout = 2 * time.Second
	// maxIdleConns is for many goroutines that take locks: each of them needs a
	// connection while it waits.
	maxIdleConns = 100
)

// transports are the default HTTP clients. An http.Transport pools its connections by host name, so each IP address
// of a name needs its own.
type transports struct {
	mu        sync.Mutex
	config    *tls.Config // nil until the credentials could be read
	checkedAt time.Time   // when the CA file was last read
	byIP      map[string]*http.Client
}

// get returns the client that connects to an IP address, or for "" to the host of each URL.
func (t *transports) get(credentials *Credentials, ip string) (*http.Client, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.config == nil {
		config, err := credentials.TLSConfig()
		if err != nil {
			return nil, err
		}
		t.config, t.checkedAt, t.byIP = config, time.Now(), make(map[string]*http.Client)
	}
	if credentials.CACertFile != "" && time.Since(t.checkedAt) >= fileInterval {
		t.reloadCAs(credentials)
	}
	if t.byIP[ip] == nil {
		t.byIP[ip] = newHTTPClient(t.config.Clone(), ip)
	}
	return t.byIP[ip], nil
}

// reloadCAs drops the connections if the CA file has other certificates. A file that is missing or has none is
// being replaced, so the current ones stay. t.mu is held.
func (t *transports) reloadCAs(credentials *Credentials) {
	t.checkedAt = time.Now()
	if info, err := os.Stat(credentials.CACertFile); err != nil || !info.Mode().IsRegular() {
		return // a pipe can be read only once
	}
	if pool, err := credentials.readCAs(); err == nil && !pool.Equal(t.config.RootCAs) {
		t.config.RootCAs = pool
		t.dropClients()
	}
}

// expireCAs has the next request read the CA file.
func (t *transports) expireCAs() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.checkedAt = time.Time{}
}

// closeIdle has the next requests open new connections.
func (t *transports) closeIdle() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropClients()
}

// dropClients does not disturb open requests: their connections close when they complete. t.mu is held.
func (t *transports) dropClients() {
	for _, httpClient := range t.byIP {
		httpClient.CloseIdleConnections()
	}
	clear(t.byIP)
}

func newHTTPClient(config *tls.Config, ip string) *http.Client {
	dialer := &net.Dialer{Timeout: dialTimeout}
	transport := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         dialer.DialContext,
		TLSHandshakeTimeout: 2 * dialTimeout,
		TLSClientConfig:     config, // with it, the transport leaves HTTP/2 out: see closeIdleConnections
		MaxIdleConns:        maxIdleConns,
		MaxIdleConnsPerHost: maxIdleConns,
		IdleConnTimeout:     time.Minute, // less than that of a node
	}
	if ip != "" {
		transport.Proxy = nil // names behind a proxy are not resolved
		transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			_, port, err := net.SplitHostPort(addr)
			if err != nil {
				return nil, err
			}
			return dialer.DialContext(ctx, network, net.JoinHostPort(ip, port))
		}
	}
	return &http.Client{Transport: transport, CheckRedirect: refuseRedirect}
}

// refuseRedirect is for http.Client.CheckRedirect. No node redirects. A redirected request
// for a lock could be sent twice, and would take the access token elsewhere.
func refuseRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// httpClient returns the client for requests to one IP address of a name, or for "" to any host.
func (c *Client) httpClient(ip string) (*http.Client, error) {
	if c.HTTPClient == nil {
		return c.transports.get(&c.Credentials, ip)
	}
	own := *c.HTTPClient
	own.CheckRedirect = refuseRedirect
	return &own, nil
}

// closeIdleConnections has the next requests open new connections. When a node did not answer, the
// connections that are left may be as dead as that of the request, although the node can be
// reached again. HTTP/2 would go on using a single dead connection.
func (c *Client) closeIdleConnections() {
	if c.HTTPClient != nil {
		c.HTTPClient.CloseIdleConnections()
	}
	c.transports.closeIdle()
}
