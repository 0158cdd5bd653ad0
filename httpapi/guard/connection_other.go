//go:build unix && !linux

package guard

import (
	"errors"
	"syscall"
)

// peerHasClosed reports whether the other side of a TCP connection has closed it. It does
// not notice that before unread bytes are read, such as the alert that a TLS client sends
// before it closes.
func peerHasClosed(descriptor int) bool {
	n, _, err := syscall.Recvfrom(descriptor, make([]byte, 1), syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
	return n == 0 && err == nil || errors.Is(err, syscall.ECONNRESET)
}
