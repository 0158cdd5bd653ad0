package load

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"
)

// connection sends the requests of one client, one at a time and on the goroutine of that client.
// It connects again after an error, or for another node. An http.Client would need as much CPU time
// for a request as a node needs to read and answer it.
type connection struct {
	credentials clusterCredentials

	conn         net.Conn // nil while not connected
	addr         string
	pathPrefix   string // of a node behind a proxy
	commonHeader string // of all requests on conn
	stopWatching func() bool
	reader       *bufio.Reader
	buffer       bytes.Buffer
}

// roundTrip sends a request and reads the whole response. The body is valid until the next request.
// The connection is closed when the context of its first request ends.
func (c *connection) roundTrip(ctx context.Context, addr, method, path string, body []byte, timeout time.Duration) (*http.Response, []byte, error) {
	if c.conn == nil || c.addr != addr {
		if err := c.connect(ctx, addr); err != nil {
			return nil, nil, err
		}
	}
	c.buffer.Reset()
	fmt.Fprintf(&c.buffer, "%s %s%s HTTP/1.1\r\n%sContent-Length: %d\r\n\r\n%s",
		method, c.pathPrefix, path, c.commonHeader, len(body), body)
	resp, err := c.exchange(timeout)
	if err != nil || resp.Close {
		c.close()
	}
	return resp, c.buffer.Bytes(), err
}

// exchange sends the request in the buffer, and replaces it by the body of the response.
func (c *connection) exchange(timeout time.Duration) (*http.Response, error) {
	if err := c.conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}
	if _, err := c.buffer.WriteTo(c.conn); err != nil {
		return nil, err
	}
	resp, err := http.ReadResponse(c.reader, nil)
	if err == nil {
		_, err = c.buffer.ReadFrom(resp.Body)
	}
	return resp, err
}

func (c *connection) connect(ctx context.Context, addr string) error {
	c.close()
	dialer := &net.Dialer{Timeout: requestTimeout}
	dial, scheme, port := dialer.DialContext, "http://", "80"
	rest, isEncrypted := strings.CutPrefix(addr, "https://")
	if isEncrypted {
		config, err := c.credentials.TLSConfig()
		if err != nil {
			return err
		}
		dial, scheme, port = (&tls.Dialer{NetDialer: dialer, Config: config}).DialContext, "https://", "443"
	}
	example, err := http.NewRequest(http.MethodPost, scheme+rest, nil)
	if err != nil {
		return errors.New("an address is malformed") // err would show its password
	}
	u := example.URL
	if u.User != nil {
		password, _ := u.User.Password()
		example.SetBasicAuth(u.User.Username(), password)
	}
	if err := newRESTClient(c.credentials).Authorize(example); err != nil {
		return err
	}
	conn, err := dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), port)))
	if err != nil {
		return err
	}
	c.conn, c.addr, c.reader = conn, addr, bufio.NewReader(conn)
	c.pathPrefix = u.EscapedPath()
	c.commonHeader = "Host: " + u.Host + "\r\nContent-Type: application/json\r\n"
	for name := range example.Header {
		c.commonHeader += name + ": " + example.Header.Get(name) + "\r\n"
	}
	c.stopWatching = context.AfterFunc(ctx, func() { conn.Close() }) // ends a blocked read or write
	return nil
}

func (c *connection) close() {
	if c.conn != nil {
		c.stopWatching()
		c.conn.Close()
		c.conn = nil
	}
}
