package client

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"
)

var errHandshakeTimeout = errors.New("the TLS handshake has timed out")

// endpoint is where a connection leads.
type endpoint struct{ scheme, host, port string }

func endpointOf(u *url.URL) endpoint {
	defaultPort := "80"
	if u.Scheme == "https" {
		defaultPort = "443"
	}
	return endpoint{scheme: u.Scheme, host: u.Hostname(), port: cmp.Or(u.Port(), defaultPort)}
}

// directConn is a connection of a directTransport. It carries one request at a time.
type directConn struct {
	net.Conn          // with TLS, if the endpoint has it
	socket   net.Conn // below TLS
	endpoint endpoint
	input    io.LimitedReader // between Conn and reader
	reader   *bufio.Reader
	writer   *bufio.Writer
	isReused bool
	expiry   *time.Timer // runs while the connection is idle
}

func dialDirect(ctx context.Context, settings *http.Transport, to endpoint) (*directConn, error) {
	socket, err := settings.DialContext(ctx, "tcp", net.JoinHostPort(to.host, to.port))
	if err != nil {
		return nil, err
	}
	c := &directConn{Conn: socket, socket: socket, endpoint: to}
	if to.scheme == "https" {
		if c.Conn, err = handshake(ctx, settings, socket, to.host); err != nil {
			c.abort()
			return nil, err
		}
	}
	c.input.R = c.Conn
	c.reader, c.writer = bufio.NewReader(&c.input), bufio.NewWriter(c.Conn)
	return c, nil
}

func handshake(ctx context.Context, settings *http.Transport, socket net.Conn, host string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, settings.TLSHandshakeTimeout)
	defer cancel()
	config := settings.TLSClientConfig.Clone()
	config.ServerName = host
	conn := tls.Client(socket, config)
	err := conn.HandshakeContext(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = errHandshakeTimeout // the request has a deadline of its own
	}
	return conn, err
}

// abort closes the connection, and ends its blocked reads and writes. Unlike the Close of TLS, it cannot block.
func (c *directConn) abort() { c.socket.Close() }

// hasInput reports whether the server has sent something, or closed the connection. It does not block.
func (c *directConn) hasInput() bool { return c.reader.Buffered() > 0 || isReadable(c.socket) }

// connCache has the idle connections of a directTransport. The zero value is ready for use.
type connCache struct {
	mu       sync.Mutex
	idle     []*directConn // the most recently used one is last
	isClosed bool          // connections are closed instead of being kept
}

// get returns an idle connection, or a new one.
func (c *connCache) get(ctx context.Context, settings *http.Transport, to endpoint) (*directConn, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	for conn := c.take(to); conn != nil; conn = c.take(to) {
		// A request on a connection that the server has closed would have an unknown outcome, instead of none.
		if !conn.hasInput() {
			return conn, nil
		}
		conn.abort()
	}
	return c.dial(ctx, settings, to)
}

// dial continues in the background if ctx ends, and keeps the connection for the next request. Otherwise a request
// with a short timeout could never cross a link on which the handshake takes longer.
func (c *connCache) dial(ctx context.Context, settings *http.Transport, to endpoint) (*directConn, error) {
	type result struct {
		conn *directConn
		err  error
	}
	dialed := make(chan result)
	go func() {
		conn, err := dialDirect(context.WithoutCancel(ctx), settings, to)
		select {
		case dialed <- result{conn, err}:
		case <-ctx.Done():
			if err == nil {
				c.put(conn)
			}
		}
	}()
	select {
	case r := <-dialed:
		return r.conn, r.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// take removes the most recently used connection to an endpoint, so that spare ones expire. It returns nil if there is
// none.
func (c *connCache) take(to endpoint) *directConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, conn := range slices.Backward(c.idle) {
		if conn.endpoint == to {
			return c.remove(i)
		}
	}
	return nil
}

// remove takes a connection out of c.idle. c.mu is held.
func (c *connCache) remove(i int) *directConn {
	conn := c.idle[i]
	conn.expiry.Stop()
	c.idle = slices.Delete(c.idle, i, i+1)
	return conn
}

// put keeps a connection for later requests, if need be in place of the oldest one.
func (c *connCache) put(conn *directConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosed {
		conn.abort()
		return
	}
	if len(c.idle) == maxIdleConns {
		c.remove(0).abort()
	}
	conn.isReused = true
	c.idle = append(c.idle, conn)
	if conn.expiry == nil {
		conn.expiry = time.AfterFunc(idleConnTimeout, func() { c.expire(conn) })
	} else {
		conn.expiry.Reset(idleConnTimeout)
	}
}

func (c *connCache) expire(conn *directConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.Index(c.idle, conn); i >= 0 { // a request may just have taken it
		c.remove(i).abort()
	}
}

func (c *connCache) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isClosed = true
	for len(c.idle) > 0 {
		c.remove(0).abort()
	}
}
