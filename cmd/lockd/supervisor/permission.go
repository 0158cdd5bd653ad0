//go:build unix

package supervisor

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// permission is the time until which the command may run. It is in memory that the
// supervisor and the watchdog share: so the watchdog reads the newest value, also after
// one of the two has stood still.
type permission struct{ *sharedMemory }

// sharedMemory is also mapped by nested supervisors. They may be of another release, so add fields only at the end.
type sharedMemory struct {
	end         atomic.Int64     // of the permission, on permissionClock, in nanoseconds
	id          atomic.Uint64    // see Address
	fatalSignal atomic.Int64     // that killed the command or interrupted Prepare, or 0
	borrowed    [256]atomic.Bool // see Outer.Borrow
	sharers     atomic.Int64     // see Outer.Share
	witness     atomic.Int64     // the watchdog's idle process, or 0
	interrupt   atomic.Int32     // the first signal that stops a job which the watchdog has received, or 0
	newGroup    atomic.Int64     // the command's own process group until the watchdog has read it, or 0
	state       atomic.Int32     // see revoke

	isStoppedByOuterRun atomic.Bool // see takeOverNestedStop
	isStopClaimed       atomic.Bool // the supervisor or an outer run has begun to send SIGTERM to the command
}

// newPermission returns an unlimited permission, and the file with which another process
// opens it.
func newPermission() (permission, *os.File, error) {
	file, err := newSharedFile()
	if err != nil {
		return permission{}, nil, fmt.Errorf("share memory: %w", err)
	}
	p := permission{}
	if _, err = file.Write(make([]byte, permissionSize)); err == nil {
		p, err = openPermission(file)
	}
	if err != nil {
		return permission{}, nil, errors.Join(err, file.Close())
	}
	p.end.Store(unlimited)
	p.id.Store(rand.Uint64())
	return p, file, nil
}

const permissionSize = int(unsafe.Sizeof(sharedMemory{}))

func openPermission(file *os.File) (permission, error) {
	memory, err := unix.Mmap(int(file.Fd()), 0, permissionSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return permission{}, fmt.Errorf("share memory: %w", err)
	}
	return permission{(*sharedMemory)(unsafe.Pointer(&memory[0]))}, nil
}

// unmap frees the memory of openPermission.
func (p permission) unmap() {
	_ = unix.Munmap(unsafe.Slice((*byte)(unsafe.Pointer(p.sharedMemory)), permissionSize)) // it is a whole mapping
}

// interruptedBy returns the signal that has told the job to stop, even if that has not been forwarded yet, or 0.
// Ctrl-C and systemd signal the command directly, so it can exit before the watchdog has woken up. The witness has its
// copy by then, and the watchdog stores its own before it replaces the witness. Hence the order of the two reads.
func (p permission) interruptedBy() syscall.Signal {
	pending := pendingInterrupt(int(p.witness.Load()))
	return cmp.Or(syscall.Signal(p.interrupt.Load()), pending)
}

// isLent reports whether a nested supervisor uses one of the locks.
func (p permission) isLent() bool {
	for i := range p.borrowed {
		if p.borrowed[i].Load() {
			return true
		}
	}
	return p.sharers.Load() > 0
}

// endUnlessLent ends the permission for nested supervisors, and reports whether none of them can have a command.
// A nested supervisor first borrows and then reads the permission. This function does the reverse, so at least one of
// the two sees the other.
func (p permission) endUnlessLent() bool {
	if p.isLent() {
		return false
	}
	end := p.end.Swap(unlimited)
	if p.isLent() {
		p.end.Store(end)
		return false
	}
	return true
}

// remaining returns how long the command may run on.
func (p permission) remaining() time.Duration {
	end := p.end.Load()
	if end == unlimited {
		return unlimited
	}
	return time.Duration(end) - readClock()
}

func readClock() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(permissionClock, &now); err != nil {
		panic(fmt.Sprintf("read the clock: %v", err)) // the system has had this clock since 2011
	}
	return time.Duration(now.Nano())
}
