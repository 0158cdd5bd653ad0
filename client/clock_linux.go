package client

import (
	"syscall"
	"time"
	"unsafe"
)

// clockBoottime is CLOCK_BOOTTIME, which package syscall does not name.
const clockBoottime = 7

// newClock returns a clock that runs while the machine sleeps: a lease expires meanwhile.
func newClock() func() time.Duration {
	if _, errno := readBoottime(); errno != 0 { // a sandbox may forbid the call, and does so always
		return newTimeOfDayClock().read
	}
	return newCachedClock(func() time.Duration {
		now, _ := readBoottime()
		return now
	}).read
}

// readBoottime returns the time since the machine was started.
func readBoottime() (time.Duration, syscall.Errno) {
	var now syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano()), errno
}
