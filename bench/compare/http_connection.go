package main

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"lockd/internal/testing/proc"
)

// httpConnection is the minimal HTTP client of one worker, for lockd and etcd alike. An http.Client would use as much
// CPU time as a node, on the same cores, and the minimal client of package load knows only lockd's credentials.
type httpConnection struct {
	tlsConfig     *tls.Config // nil with --open
	authorization string      // the value of the header, or ""
	reconnects    bool        // each request gets a new connection
	sendsKeys     bool        // each request gets a new Idempotency-Key

	conn   net.Conn // nil while not connected
	host   string
	reader bufio.Reader
	buffer bytes.Buffer
}

func newHTTPConnection(s measuredServer, w lockWorkload) *httpConnection {
	config := s.ca.clientConfig() // has no session cache, so each handshake is a full one
	if config != nil {
		// Otherwise the key exchange would depend on the version of Go that built the server.
		config.CurvePreferences = []tls.CurveID{tls.X25519}
	}
	return &httpConnection{tlsConfig: config, reconnects: w.isLikeCurl}
}

// post sends a request to the node with the given URL, and fails unless the status is 200. The response is valid until
// the next request.
func (c *httpConnection) post(node, path string, body []byte) (response []byte, header http.Header, err error) {
	_, host, _ := strings.Cut(node, "://")
	if c.conn == nil || c.host != host {
		if err := c.connect(host); err != nil {
			return nil, nil, err
		}
	}
	header, err = c.exchange(path, body)
	if err != nil || c.reconnects {
		err = errors.Join(err, c.Close())
	}
	return c.buffer.Bytes(), header, err
}

func (c *httpConnection) connect(host string) error {
	if err := c.Close(); err != nil {
		return err
	}
	dialer := &net.Dialer{Timeout: proc.Patience}
	dial := dialer.Dial
	if c.tlsConfig != nil {
		dial = (&tls.Dialer{NetDialer: dialer, Config: c.tlsConfig}).Dial
	}
	conn, err := dial("tcp", host)
	if err != nil {
		return err
	}
	c.conn, c.host = conn, host
	c.reader.Reset(conn)
	return nil
}

// exchange leaves the body of the response in c.buffer.
func (c *httpConnection) exchange(path string, body []byte) (http.Header, error) {
	if err := c.conn.SetDeadline(time.Now().Add(proc.Patience)); err != nil {
		return nil, err
	}
	c.buffer.Reset()
	fmt.Fprintf(&c.buffer, "POST %s HTTP/1.1\r\nHost: %s\r\n", path, c.host)
	if c.authorization != "" {
		fmt.Fprintf(&c.buffer, "Authorization: %s\r\n", c.authorization)
	}
	if c.sendsKeys {
		fmt.Fprintf(&c.buffer, "Idempotency-Key: %s\r\n", rand.Text())
	}
	fmt.Fprintf(&c.buffer, "Content-Length: %d\r\n\r\n%s", len(body), body)
	if _, err := c.buffer.WriteTo(c.conn); err != nil {
		return nil, err
	}
	response, err := http.ReadResponse(&c.reader, nil)
	if err != nil {
		return nil, err
	}
	if _, err := c.buffer.ReadFrom(response.Body); err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("POST %s: %s: %s", path, response.Status, &c.buffer)
	}
	return response.Header, nil
}

// Close closes the current connection, if there is one. A later request opens another.
func (c *httpConnection) Close() error {
	if c.conn == nil {
		return nil
	}
	err := c.conn.Close()
	c.conn = nil
	return err
}
