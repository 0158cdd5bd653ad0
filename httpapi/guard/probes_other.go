//go:build !linux

package guard

import (
	"syscall"
	"time"
)

// setUserTimeout does nothing, because only Linux has the option. Elsewhere the count of probes limits the silence.
func setUserTimeout(syscall.Conn, time.Duration) error { return nil }
