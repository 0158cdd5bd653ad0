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
	origin, errno := readBoottime()
	if errno != 0 { // a sandbox may forbid the call, and does so always
		return newTimeOfDayClock().read
	}
	start := time.Now()
	return newCachedClock(func() time.Duration {
		now, _ := readBoottime()
		// Go's clock is ahead only under testing/synctest. There, a client that ignored it would neither renew its
		// locks nor notice their loss.
		return max(now, origin+time.Since(start))
	}).read
}

// readBoottime returns the time since the machine was started.
func readBoottime() (time.Duration, syscall.Errno) {
	var now syscall.Timespec
	_, _, errno := syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockBoottime, uintptr(unsafe.Pointer(&now)), 0)
	return time.Duration(now.Nano()), errno
}
