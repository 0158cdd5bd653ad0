//go:build unix

package platform

import (
	"syscall"
	"time"
)

// ProcessCPUTime returns the CPU time that all threads of this process have used.
func ProcessCPUTime() (time.Duration, error) {
	var usage syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()), err
}
