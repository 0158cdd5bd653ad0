//go:build linux || darwin

package overload

import (
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the CPU time that all threads of this process have used.
func cpuTime() time.Duration {
	var used unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_PROCESS_CPUTIME_ID, &used); err != nil {
		return time.Since(processStart) // as if the process had one processor to itself
	}
	return time.Duration(used.Nano())
}
