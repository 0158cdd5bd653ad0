package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"sync"
	"time"
)

const (
	dialTimeout = 2 * time.Second
	// maxPools bounds the addresses that a client remembers. Those of leader hints can keep changing.
	maxPools = 1000
	// allNodes takes the place of a node.
	allNodes = ""
)

// transports has the connections of a client without an HTTPClient.
type transports struct {
	dial dialFunc // nil for the real network

	mu        sync.Mutex
	config    *tls.Config                // nil until the credentials could be read
	checkedAt time.Time                  // when the CA file was last read
	caText    []byte                     // what reloadCAs last parsed
	pools     map[string]*connectionPool // by node
}

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// pool returns the pool of a node. It reads the credentials if that is due.
func (t *transports) pool(credentials *Credentials, node string) (*connectionPool, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.configure(credentials); err != nil {
		return nil, err
	}
	if t.pools[node] == nil {
		if len(t.pools) >= maxPools {
			t.dropPools()
		}
		t.pools[node] = t.newPool(node)
	}
	return t.pools[node], nil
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
		t.dropPools()
	}
}

// expireCAs has the next request read the CA file.
func (t *transports) expireCAs() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.checkedAt = time.Time{}
}

// close has the next requests open new connections. It does not disturb open requests.
func (t *transports) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropPools()
}

// dropPools is close. t.mu is held.
func (t *transports) dropPools() {
	for _, pool := range t.pools {
		pool.close()
	}
	clear(t.pools)
}

// forEach visits the pool of a node, or those of allNodes.
func (t *transports) forEach(node string, visit func(*connectionPool)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, pool := range t.pools {
		if node == allNodes || key == node {
			visit(pool)
		}
	}
}

// newPool returns an empty pool. t.mu is held.
func (t *transports) newPool(node string) *connectionPool {
	dial, config := t.dial, t.config.Clone()
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	base, ip := cutIP(node)
	if ip != "" {
		dial = dialIP(dial, ip)
	}
	return newConnectionPool(func(ctx context.Context) (*http.ClientConn, error) {
		u, err := url.Parse(baseURL(base))
		if err != nil {
			return nil, errors.New("the address is malformed") // the original quotes the password
		}
		addr, err := dialAddress(u)
		if err != nil {
			return nil, err
		}
		// NewClientConn would look up the proxy without the port, and without the brackets of IPv6.
		proxy, err := proxyFor(node, u)
		if err != nil {
			return nil, err
		}
		transport := &http.Transport{
			DialContext: dial, Proxy: http.ProxyURL(proxy), TLSHandshakeTimeout: 2 * dialTimeout,
			TLSClientConfig: config, // with it, the transport leaves HTTP/2 out: see closeIdleConnectionsTo
		}
		conn, err := transport.NewClientConn(ctx, u.Scheme, addr)
		if err != nil && proxy != nil {
			return nil, fmt.Errorf("%w %s", err, proxyNote(proxy))
		}
		return conn, err
	})
}

// proxyFor returns the proxy that the environment sets for a node with this URL, or nil.
func proxyFor(node string, u *url.URL) (*url.URL, error) {
	if _, ip := cutIP(node); ip != "" {
		return nil, nil // names behind a proxy are not resolved
	}
	return http.ProxyFromEnvironment(&http.Request{URL: u})
}

// proxyNote ends the text of a failure that may be a proxy's. Few people expect their proxy to apply to lockd.
func proxyNote(proxy *url.URL) string {
	return "(through the proxy " + proxy.Host + "; to connect directly, add the node's host to NO_PROXY)"
}

// nameProxy adds the proxy to the error of a response that comes from no node. Without TLS there is no tunnel, so a
// proxy's refusal is such a response.
func (c *Client) nameProxy(node string, u *url.URL, failure error) {
	e, isResponse := errors.AsType[*Error](failure)
	if !isResponse || e.Code != "" || c.HTTPClient != nil || u.Scheme != "http" {
		return
	}
	if proxy, err := proxyFor(node, u); err == nil && proxy != nil { // after an error, no request was sent
		e.Detail += " " + proxyNote(proxy)
	}
}

// dialAddress returns the host and port that an http.Transport would dial for a URL. NewClientConn does not convert an
// international name to ASCII, and the standard library exports no function for that. So this runs a transport whose
// dialer only records its argument.
func dialAddress(u *url.URL) (string, error) {
	addrs := make(chan string, 1)
	recorder := &http.Transport{DialContext: func(_ context.Context, _, addr string) (net.Conn, error) {
		addrs <- addr
		return nil, errors.ErrUnsupported
	}}
	_, err := recorder.RoundTrip(&http.Request{URL: u, Header: http.Header{}})
	select {
	case addr := <-addrs:
		return addr, nil
	default:
		return "", err
	}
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

// refuseRedirect is for http.Client.CheckRedirect. No node redirects. A redirected request
// for a lock could be sent twice, and would take the access token elsewhere.
func refuseRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// httpClient returns the HTTP client for one request.
func (c *Client) httpClient(ctx context.Context, node string, r *Request) (*http.Client, error) {
	if c.HTTPClient != nil {
		own := *c.HTTPClient
		own.CheckRedirect = refuseRedirect
		return &own, nil
	}
	pool, err := c.transports.pool(&c.Credentials, node)
	if err != nil {
		return nil, err
	}
	return pool.httpClient(c.chooseConnections(ctx, node, r)), nil
}

// chooseConnections returns which idle connections to a node a request may take.
func (c *Client) chooseConnections(ctx context.Context, node string, r *Request) connectionChoice {
	if r.renewal != nil {
		choice := connectionChoice{isForHolder: true}
		if reusedAt := r.renewal.reusedAt.Load(); reusedAt != nil {
			choice.silentSince = *reusedAt
		}
		return choice
	}
	// A copy is cancelled when it is overtaken, which closes its connection. So it must take neither that of the
	// keepalives, nor the one that has just brought the response to the first request.
	firstNode, isCopy := ctx.Value(copyKey{}).(string)
	if r.isForHolder && !isCopy {
		return connectionChoice{isForHolder: true}
	}
	mayGetKeepalives := c.nodes.isNamed(node) && c.renewer.holdsLocks()
	return connectionChoice{leavesBest: mayGetKeepalives || isCopy && firstNode == node}
}

// closeIdleConnectionsTo has the next calls to a silent node, or to allNodes, open new connections. Those that are left
// may be as dead as that of the request, although the node can be reached again. HTTP/2 would go on using a single dead
// connection. One connection stays for renewals, because the process may have no file left for another.
func (c *Client) closeIdleConnectionsTo(node string) {
	if c.HTTPClient != nil {
		c.HTTPClient.CloseIdleConnections()
	}
	holdsLocks := c.renewer.holdsLocks()
	c.transports.forEach(node, func(pool *connectionPool) { pool.closeAfterSilence(holdsLocks) })
}
