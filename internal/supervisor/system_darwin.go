package supervisor

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

const permissionClock = unix.CLOCK_MONOTONIC

// becomeSubreaper does nothing: this system has no subreapers.
func becomeSubreaper() error { return nil }

// newSharedFile returns a file that has no name any more.
func newSharedFile() (*os.File, error) {
	file, err := os.CreateTemp("", "lockd-run-")
	if err != nil {
		return nil, err
	}
	return file, os.Remove(file.Name())
}

func listProcesses() ([]process, error) {
	entries, err := unix.SysctlKinfoProcSlice("kern.proc.all")
	if err != nil {
		return nil, err
	}
	all := make([]process, len(entries))
	for i, e := range entries {
		all[i] = process{int(e.Proc.P_pid), int(e.Eproc.Ppid), unix.ByteSliceToString(e.Proc.P_comm[:])}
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
