package listener

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"lockd/httpapi/guard"
	"lockd/internal/pki"
)

// PlainRequestText is the response of net/http, which lockd health and the Python and JavaScript clients recognize.
const PlainRequestText = "Client sent an HTTP request to an HTTPS server."

const plainRequestAdvice = PlainRequestText + " Use an https:// address, " +
	"and name the cluster's CA certificate with --cacert or LOCKD_CACERT.\n"

// plainRequestTimeout is how long a client has to finish a plain request and read the advice.
const plainRequestTimeout = 2 * time.Second

var errPlainRequest = errors.New("client sent an HTTP request to an HTTPS server")

// tlsOnlyListener lies below a TLS listener, and responds to plain HTTP with advice. net/http itself recognizes only
// some methods, and resets the connection if a part of the request is unread.
type tlsOnlyListener struct{ *Listener }

// Accept implements net.Listener.
func (l tlsOnlyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &tlsOnlyConn{limitedConn: conn.(*limitedConn)}, nil
}

type tlsOnlyConn struct {
	*limitedConn
	hasRead bool
}

// Package guard looks below only one layer, and so finds a tlsOnlyConn.
var (
	_ guard.ResettableConn = (*tlsOnlyConn)(nil)
	_ guard.ProbedConn     = (*tlsOnlyConn)(nil)
)

// NetConn returns the accepted connection, as tls.Conn does.
func (c *tlsOnlyConn) NetConn() net.Conn { return c.limitedConn }

// Read implements net.Conn. It is called by one goroutine at a time.
func (c *tlsOnlyConn) Read(b []byte) (int, error) {
	n, err := c.limitedConn.Read(b)
	if c.hasRead || n == 0 {
		return n, err
	}
	c.hasRead = true
	if isMethod := 'A' <= b[0] && b[0] <= 'Z'; isMethod { // no TLS record begins with a letter
		return 0, errors.Join(errPlainRequest, c.advise())
	}
	return n, err
}

// advise responds, and waits for the client to close. The connection counts as idle, so it keeps nobody out.
func (c *tlsOnlyConn) advise() error {
	if err := c.SetDeadline(time.Now().Add(plainRequestTimeout)); err != nil {
		return err
	}
	_, err := fmt.Fprintf(c, "HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\n"+
		"Content-Length: %d\r\n\r\n%s", len(plainRequestAdvice), plainRequestAdvice)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, c.limitedConn)
	return err
}

// optionalTLSListener accepts clients with and without TLS on one port. Clients of a cluster that
// was open can so change to https:// one after the other.
type optionalTLSListener struct {
	net.Listener
	config *tls.Config
}

// Accept implements net.Listener.
func (l optionalTLSListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &optionalTLSConn{Conn: conn, config: l.config}, nil
}

// optionalTLSConn speaks TLS if the first byte that it reads says so. Its user must read before it
// writes, as an HTTP server does.
type optionalTLSConn struct {
	net.Conn // as accepted
	config   *tls.Config
	detected atomic.Pointer[net.Conn] // that is used after the first byte
}

// NetConn returns the accepted connection, as that of tls.Conn does.
func (c *optionalTLSConn) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn.
func (c *optionalTLSConn) Read(b []byte) (int, error) {
	if conn := c.detected.Load(); conn != nil {
		return (*conn).Read(b)
	}
	conn, isTLS, err := pki.DetectTLS(c.Conn)
	if err != nil {
		return 0, err
	}
	if isTLS {
		conn = tls.Server(conn, c.config)
	}
	c.detected.Store(&conn)
	return conn.Read(b)
}

// Write implements net.Conn.
func (c *optionalTLSConn) Write(b []byte) (int, error) {
	return (*cmp.Or(c.detected.Load(), &c.Conn)).Write(b)
}

// Close implements net.Conn.
func (c *optionalTLSConn) Close() error {
	return (*cmp.Or(c.detected.Load(), &c.Conn)).Close()
}
