package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// Limits of the default HTTP client.
const (
	dialTimeout = 2 * time.Second
	// maxIdleConnsPerNode is for many goroutines that take locks: each of them needs a
	// connection while it waits.
	maxIdleConnsPerNode = 100
	// maxIdleConns is greater, because all leader hints share a pool. The connections to
	// one node would otherwise evict those to another, and each new one costs a handshake.
	maxIdleConns    = 3 * maxIdleConnsPerNode
	idleConnTimeout = time.Minute // less than that of a node
)

// hintPool is the key of the pool for all addresses that are not configured.
const hintPool = ""

// streamPoolKey returns the key of the pool whose connections become streams. They are apart from those for requests,
// because a keepalive that adopts a pool must find a connection that it can use.
func streamPoolKey(key string) string { return "streams to " + key }

// transports are the default HTTP clients.
type transports struct {
	dial dialFunc // nil for the real network
	// isLending is set while a keepalive is open on a pool of the calls. If that pool is dead, so may the others be.
	isLending atomic.Bool

	mu        sync.Mutex
	config    *tls.Config // nil until the credentials could be read
	checkedAt time.Time   // when the CA file was last read
	caText    []byte      // what reloadCAs last parsed
	// pools has a pool for each configured node, so that a silent node costs no connection to another. An
	// http.Transport pools its connections by host name, so each IP address of a name needs its own anyway.
	pools    map[string]*connectionPool
	reserved reservedConnections
}

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// connectionPool is an HTTP client that counts its connections.
type connectionPool struct {
	http.Client
	open atomic.Int32
	// hasReceived is set once any of its connections has received a byte.
	hasReceived atomic.Bool

	// Only a pool with a key from streamPoolKey uses these.
	streams      idleStreams
	requestDueAt atomic.Int64 // see requestInterval; on the client's clock
}

// isWorking reports whether the pool has a connection, and has ever got past the proxy.
func (p *connectionPool) isWorking() bool { return p.open.Load() > 0 && p.hasReceived.Load() }

// get returns the HTTP client of a pool.
func (t *transports) get(credentials *Credentials, key string) (*http.Client, error) {
	pool, err := t.pool(credentials, key)
	if err != nil {
		return nil, err
	}
	return &pool.Client, nil
}

// pool returns the pool with a key from poolKey.
func (t *transports) pool(credentials *Credentials, key string) (*connectionPool, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.configure(credentials); err != nil {
		return nil, err
	}
	if t.pools[key] == nil {
		t.pools[key] = t.newPool(key)
	}
	return t.pools[key], nil
}

// configure reads the credentials if that is due. t.mu is held.
func (t *transports) configure(credentials *Credentials) error {
	if t.config == nil {
		config, err := credentials.TLSConfig()
		if err != nil {
			return err
		}
		t.config, t.checkedAt, t.pools = config, time.Now(), make(map[string]*connectionPool)
	}
	if credentials.CACertFile != "" && time.Since(t.checkedAt) >= fileInterval {
		t.reloadCAs(credentials)
	}
	return nil
}

// reloadCAs drops the connections if the CA file has other certificates. A file that is missing or has none is
// being replaced, so the current ones stay. t.mu is held.
func (t *transports) reloadCAs(credentials *Credentials) {
	t.checkedAt = time.Now()
	if info, err := os.Stat(credentials.CACertFile); err != nil || !info.Mode().IsRegular() {
		return // a pipe can be read only once
	}
	text, err := readTextFile(credentials.CACertFile)
	if err != nil || bytes.Equal(text, t.caText) {
		return // parsing a system's bundle takes milliseconds, during which all requests wait
	}
	t.caText = text
	if pool, err := credentials.parseCAs(text); err == nil && !pool.Equal(t.config.RootCAs) {
		t.config.RootCAs = pool
		t.dropPools(true)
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
	t.dropPools(includesRenewals)
}

// closeIdleOf is closeIdle for one pool.
func (t *transports) closeIdleOf(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropPool(key)
	t.dropPool(streamPoolKey(key))
}

// dropPools calls dropPool for all pools. t.mu is held.
func (t *transports) dropPools(includesRenewals bool) {
	for key := range t.pools {
		t.dropPool(key)
	}
	if includesRenewals {
		t.reserved.drop()
	}
}

// dropPool does not disturb open requests: their connections close when they complete. t.mu is held.
func (t *transports) dropPool(key string) {
	if pool := t.pools[key]; pool != nil {
		pool.CloseIdleConnections()
		pool.streams.close()
		delete(t.pools, key)
	}
}

// newPool returns an empty pool. t.mu is held.
func (t *transports) newPool(key string) *connectionPool {
	dial := t.dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	transport := &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		TLSHandshakeTimeout: 2 * dialTimeout,
		TLSClientConfig:     t.config.Clone(), // with it, the transport leaves HTTP/2 out: see closeIdleConnectionsTo
		MaxIdleConns:        maxIdleConns,
		MaxIdleConnsPerHost: maxIdleConnsPerNode,
		IdleConnTimeout:     idleConnTimeout,
	}
	if _, ip := cutIP(key); ip != "" {
		transport.Proxy = nil // names behind a proxy are not resolved
		dial = dialIP(dial, ip)
	}
	pool := &connectionPool{Client: http.Client{Transport: transport, CheckRedirect: refuseRedirect}}
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		pool.open.Add(1)
		return &countedConn{Conn: conn, pool: pool, uncount: sync.OnceFunc(func() { pool.open.Add(-1) })}, nil
	}
	return pool
}

// dialIP connects to ip in place of the host of each address.
func dialIP(dial dialFunc, ip string) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		_, port, err := net.SplitHostPort(addr)
		if err != nil {
			return nil, err
		}
		return dial(ctx, network, net.JoinHostPort(ip, port))
	}
}

type countedConn struct {
	net.Conn
	pool    *connectionPool
	uncount func()
}

// Read implements net.Conn.
func (c *countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.pool.hasReceived.Store(true)
	}
	return n, err
}

// Close implements net.Conn.
func (c *countedConn) Close() error {
	c.uncount()
	return c.Conn.Close()
}

// refuseRedirect is for http.Client.CheckRedirect. No node redirects. A redirected request
// for a lock could be sent twice, and would take the access token elsewhere.
func refuseRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// poolKey returns the key of a node's pool.
func (c *Client) poolKey(node string) string {
	if _, ip := cutIP(node); ip != "" || c.nodes.isNamed(node) {
		return node
	}
	return hintPool
}

func (c *Client) httpClient(poolKey string) (*http.Client, error) {
	if c.HTTPClient == nil {
		return c.transports.get(&c.Credentials, poolKey)
	}
	own := *c.HTTPClient
	own.CheckRedirect = refuseRedirect
	return &own, nil
}

// closeIdleConnectionsTo has the next requests to a silent node open new connections. Those that are left may be as
// dead as that of the request, although the node can be reached again. HTTP/2 would go on using a single dead
// connection. The connections for renewals stay, because the process may have no file left for another.
func (c *Client) closeIdleConnectionsTo(node string) {
	if c.HTTPClient != nil {
		c.HTTPClient.CloseIdleConnections()
	}
	c.transports.closeIdleOf(c.poolKey(node))
}

// closeIdleConnections is closeIdleConnectionsTo for all nodes.
func (c *Client) closeIdleConnections(includesRenewals bool) {
	if c.HTTPClient != nil {
		c.HTTPClient.CloseIdleConnections()
	}
	c.transports.closeIdle(includesRenewals)
}
