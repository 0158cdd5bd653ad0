package guard

import (
	"errors"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// setUserTimeout limits how long the peer may be silent; 0 removes the limit. It replaces the count of probes, whose
// timers each fire a little late. It also applies while data is unacknowledged, such as a TLS session ticket: the
// kernel then sends no probes, and would retransmit for a quarter of an hour.
func setUserTimeout(conn syscall.Conn, timeout time.Duration) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	millis := int(timeout.Milliseconds())
	var optionErr error
	err = raw.Control(func(descriptor uintptr) {
		optionErr = unix.SetsockoptInt(int(descriptor), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, millis)
	})
	return errors.Join(err, os.NewSyscallError("setsockopt", optionErr))
}
