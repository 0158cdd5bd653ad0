package pki

import (
	"bytes"
	"io"
	"net"
)

// tlsHandshakeRecord is the first byte of a connection with TLS (RFC 8446, section 5.1). HTTP
// begins with a letter.
const tlsHandshakeRecord = 22

// DetectTLS waits for the first byte of a connection, and reports whether the other side speaks
// TLS. The returned connection has the byte again.
func DetectTLS(conn net.Conn) (peeked net.Conn, isTLS bool, err error) {
	var first [1]byte
	if _, err := io.ReadFull(conn, first[:]); err != nil {
		return conn, false, err
	}
	return &peekedConn{conn, io.MultiReader(bytes.NewReader(first[:]), conn)}, first[0] == tlsHandshakeRecord, nil
}

// peekedConn is a connection of which one byte was read already.
type peekedConn struct {
	net.Conn
	reader io.Reader // that byte, and then Conn
}

// Read implements net.Conn. It is called by one goroutine at a time.
func (c *peekedConn) Read(b []byte) (int, error) { return c.reader.Read(b) }

var _ interface{ NetConn() net.Conn } = (*peekedConn)(nil) // package listener looks below it

// NetConn returns the connection that DetectTLS was given, as tls.Conn does.
func (c *peekedConn) NetConn() net.Conn { return c.Conn }
