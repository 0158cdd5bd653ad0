package supervisor

import (
	"errors"
	"os"
	"strconv"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// permissionClock also runs while the machine sleeps, as a lease does.
const permissionClock = unix.CLOCK_BOOTTIME

// becomeSubreaper makes this process the parent of all descendants that lose theirs. It
// fails if listProcesses could not find them.
func becomeSubreaper() error {
	if self, err := os.Readlink("/proc/self"); err != nil || self != strconv.Itoa(os.Getpid()) {
		return errors.New("/proc does not show the processes of this PID namespace")
	}
	return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
}

// newSharedFile returns a file in memory, which needs no directory.
func newSharedFile() (*os.File, error) {
	descriptor, err := unix.MemfdCreate("lockd-run", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(descriptor), "lockd-run"), nil
}

// listProcesses reads /proc. A process that ends meanwhile may be missing.
func listProcesses() (all []process, err error) {
	found, err := procfs.AllProcs()
	for _, p := range found {
		if stat, err := p.Stat(); err == nil { // else the process has ended
			all = append(all, process{stat.PID, stat.PPID, stat.Comm})
		}
	}
	return all, err
}
