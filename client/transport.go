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
	// maxIdleConnsPerNode is for many goroutines that take locks: each of them needs a
	// connection while it waits.
	maxIdleConnsPerNode = 100
	// maxIdleConns is greater, because leader hints spread the requests. The connections to
	// one node would otherwise evict those to another, and each new one costs a handshake.
	maxIdleConns = 3 * maxIdleConnsPerNode
)

// connectionPool names the connections that a request may use.
type connectionPool struct {
	// ip is the address to connect to, or "" for the host of each URL. An http.Transport pools its connections by host
	// name, so each IP address of a name needs its own.
	ip string
	// isForRenewals keeps a connection out of the reach of waiters, which may have used up the files of the process.
	isForRenewals bool
}

// transports are the default HTTP clients.
type transports struct {
	mu        sync.Mutex
	config    *tls.Config // nil until the credentials could be read
	checkedAt time.Time   // when the CA file was last read
	byPool    map[connectionPool]*http.Client
}

func (t *transports) get(credentials *Credentials, pool connectionPool) (*http.Client, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.config == nil {
		config, err := credentials.TLSConfig()
		if err != nil {
			return nil, err
		}
		t.config, t.checkedAt, t.byPool = config, time.Now(), make(map[connectionPool]*http.Client)
	}
	if credentials.CACertFile != "" && time.Since(t.checkedAt) >= fileInterval {
		t.reloadCAs(credentials)
	}
	if t.byPool[pool] == nil {
		t.byPool[pool] = newHTTPClient(t.config.Clone(), pool.ip)
	}
	return t.byPool[pool], nil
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
		t.dropClients(true)
	}
}

// expireCAs has the next request read the CA file.
func (t *transports) expireCAs() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.checkedAt = time.Time{}
}

// closeIdle has the next requests open new connections.
func (t *transports) closeIdle(includesRenewals bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropClients(includesRenewals)
}

// dropClients does not disturb open requests: their connections close when they complete. t.mu is held.
func (t *transports) dropClients(includesRenewals bool) {
	for pool, httpClient := range t.byPool {
		if includesRenewals || !pool.isForRenewals {
			httpClient.CloseIdleConnections()
			delete(t.byPool, pool)
		}
	}
}

func newHTTPClient(config *tls.Config, ip string) *http.Client {
	dialer := &net.Dialer{Timeout: dialTimeout}
	transport := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         dialer.DialContext,
		TLSHandshakeTimeout: 2 * dialTimeout,
		TLSClientConfig:     config, // with it, the transport leaves HTTP/2 out: see closeIdleConnections
		MaxIdleConns:        maxIdleConns,
		MaxIdleConnsPerHost: maxIdleConnsPerNode,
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

func (c *Client) httpClient(pool connectionPool) (*http.Client, error) {
	if c.HTTPClient == nil {
		return c.transports.get(&c.Credentials, pool)
	}
	own := *c.HTTPClient
	own.CheckRedirect = refuseRedirect
	return &own, nil
}

// closeIdleConnections has the next requests open new connections. When a node did not answer, the
// connections that are left may be as dead as that of the request, although the node can be
// reached again. HTTP/2 would go on using a single dead connection. The connection for renewals stays unless
// includesRenewals is set, because the process may have no file left for another.
func (c *Client) closeIdleConnections(includesRenewals bool) {
	if c.HTTPClient != nil {
		c.HTTPClient.CloseIdleConnections()
	}
	c.transports.closeIdle(includesRenewals)
}
