package supervisor

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

const permissionClock = unix.CLOCK_MONOTONIC

// becomeSubreaper does nothing: this system has no subreapers.
func becomeSubreaper() (isSubreaper bool, err error) { return false, nil }

// newSharedFile returns a file that has no name any more.
func newSharedFile() (*os.File, error) {
	file, err := os.CreateTemp("", "lockd-run-")
	if err != nil {
		return nil, err
	}
	return file, os.Remove(file.Name())
}

// stateZombie is SZOMB of sys/proc.h.
const stateZombie = 5

func listProcesses() ([]process, error) {
	entries, err := unix.SysctlKinfoProcSlice("kern.proc.all")
	if err != nil {
		return nil, err
	}
	all := make([]process, len(entries))
	for i, e := range entries {
		all[i] = process{
			id: int(e.Proc.P_pid), parent: int(e.Eproc.Ppid), group: int(e.Eproc.Pgid),
			name: unix.ByteSliceToString(e.Proc.P_comm[:]), startedAt: uint64(e.Proc.P_starttime.Nano()),
			isZombie: e.Proc.P_stat == stateZombie,
		}
	}
	return all, nil
}

func listNearby() ([]process, error) { return listProcesses() }

// openSharedFileOfAncestor fails: without subreapers, a supervisor cannot wait for all its descendants.
func openSharedFileOfAncestor(_, _ int) (*os.File, error) {
	return nil, errors.New("nested runs need Linux")
}

// pidSpace identifies this boot. It returns "" if that is unknown.
func pidSpace() string {
	boot, err := unix.Sysctl("kern.bootsessionuuid")
	if err != nil {
		return ""
	}
	return boot
}
