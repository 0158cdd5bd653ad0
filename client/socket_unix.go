//go:build unix

package client

import (
	"net"
	"syscall"
)

// canProbeSockets reports whether isReadable works on this system.
const canProbeSockets = true

// isReadable reports whether a read from a socket would return immediately, with data or an error.
func isReadable(socket net.Conn) bool {
	raw, err := socket.(syscall.Conn).SyscallConn()
	if err != nil {
		return true
	}
	var peekErr error
	err = raw.Control(func(fd uintptr) {
		var b [1]byte
		_, _, peekErr = syscall.Recvfrom(int(fd), b[:], syscall.MSG_PEEK) // Go's sockets do not block
	})
	return err != nil || peekErr != syscall.EAGAIN
}
