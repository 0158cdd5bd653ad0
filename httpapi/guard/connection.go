package guard

import (
	"context"
	"errors"
	"net"
	"syscall"
)

// connectionContextKey marks the TCP connection in the contexts of its requests.
type connectionContextKey struct{}

func connectionContext(ctx context.Context, c net.Conn) context.Context {
	if encrypted, ok := c.(interface{ NetConn() net.Conn }); ok { // such as a *tls.Conn
		c = encrypted.NetConn()
	}
	return context.WithValue(ctx, connectionContextKey{}, c)
}

// ResettableConn is a *net.TCPConn, or a wrapper of one that supports ResetConnection.
type ResettableConn interface {
	net.Conn
	SetLinger(seconds int) error
}

// ResetConnection closes the TCP connection of a request with a reset, which the client cannot take for the end of
// a response. It does nothing to other kinds of connections.
func ResetConnection(ctx context.Context) error {
	c, ok := ctx.Value(connectionContextKey{}).(ResettableConn)
	if !ok {
		return nil
	}
	return errors.Join(c.SetLinger(0), c.Close())
}

// ClientHasClosed asks the kernel whether the client of a request has closed its side of
// the connection. The context of the request ends a moment later, when a goroutine of
// net/http has read the end. It returns false if the kernel cannot be asked.
func ClientHasClosed(ctx context.Context) bool {
	c, ok := ctx.Value(connectionContextKey{}).(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}
	closed := false
	err = raw.Control(func(descriptor uintptr) { // not Read, which waits for net/http's own Read
		closed = peerHasClosed(int(descriptor))
	})
	return closed && err == nil
}
