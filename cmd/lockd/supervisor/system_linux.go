package supervisor

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"unsafe"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// permissionClock also runs while the machine sleeps, as a lease does.
const permissionClock = unix.CLOCK_BOOTTIME

// becomeSubreaper makes this process the parent of all descendants that lose theirs, and reports whether that has had
// an effect, which a sandbox can prevent. It fails if listProcesses could not find them.
func becomeSubreaper() (isSubreaper bool, err error) {
	if self, err := os.Readlink("/proc/self"); err != nil || self != strconv.Itoa(os.Getpid()) {
		return false, errors.New("/proc does not show the processes of this PID namespace")
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return false, err
	}
	var isSet int32
	_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_GET_CHILD_SUBREAPER, uintptr(unsafe.Pointer(&isSet)), 0)
	return errno == 0 && isSet != 0, nil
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
		stat, err := p.Stat()
		if errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE) {
			return all, err
		}
		if err == nil { // else the process has ended
			all = append(all, process{
				id: stat.PID, parent: stat.PPID, group: stat.PGRP, name: stat.Comm, startedAt: stat.Starttime,
				isZombie: stat.State == "Z" && stat.NumThreads == 1, // the state is only that of the first thread
			})
		}
	}
	return all, err
}

// listNearby returns at least the descendants of this process. It is cheap on a machine with many processes, but can
// miss some while others exit, so it must not be used to kill them.
func listNearby() ([]process, error) {
	if _, err := os.Stat("/proc/thread-self/children"); err != nil { // an option of the kernel
		return listProcesses()
	}
	found := []process{{id: os.Getpid()}}
	for i := 0; i < len(found); i++ {
		lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", found[i].id)) // the pattern is valid
		for _, list := range lists {
			children, _ := os.ReadFile(list) // the thread may have exited
			for child := range strings.FieldsSeq(string(children)) {
				if id, err := strconv.Atoi(child); err == nil {
					name, _ := os.ReadFile("/proc/" + child + "/comm") // hidepid hides those of other users
					found = append(found, process{id: id, parent: found[i].id, name: strings.TrimSpace(string(name))})
				}
			}
		}
	}
	return found[1:], nil
}

// openSharedFileOfAncestor opens the newSharedFile of a process above this one.
func openSharedFileOfAncestor(ancestor, descriptor int) (*os.File, error) {
	for id := os.Getppid(); id != ancestor; {
		if id == 0 {
			return nil, errNotADescendant
		}
		p, err := procfs.NewProc(id)
		if err != nil {
			return nil, err
		}
		stat, err := p.Stat()
		if err != nil {
			return nil, err
		}
		id = stat.PPID
	}
	return openSharedFile(ancestor, descriptor)
}

// sharedFilePath begins the path that /proc shows for a newSharedFile.
const sharedFilePath = "/memfd:lockd-run"

// openSharedFile opens the newSharedFile of another process.
func openSharedFile(process, descriptor int) (*os.File, error) {
	path := fmt.Sprintf("/proc/%d/fd/%d", process, descriptor)
	target, err := os.Readlink(path)
	if err != nil {
		return nil, err
	}
	if !strings.HasPrefix(target, sharedFilePath) {
		return nil, errNotADescendant
	}
	return os.OpenFile(path, os.O_RDWR, 0)
}

// pidSpace identifies this boot and PID namespace. It returns "" if they are unknown.
func pidSpace() string {
	boot, bootErr := os.ReadFile("/proc/sys/kernel/random/boot_id")
	namespace, namespaceErr := os.Readlink("/proc/self/ns/pid")
	if bootErr != nil || namespaceErr != nil {
		return ""
	}
	return strings.TrimSpace(string(boot)) + "/" + namespace
}
