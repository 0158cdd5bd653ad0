//go:build unix

package platform

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// HasFileModes is true if the mode of a file says who may use it.
const HasFileModes = true

// The errors of the system, for errors.Is.
const (
	ErrAddressInUse      = syscall.EADDRINUSE
	ErrAddressNotLocal   = syscall.EADDRNOTAVAIL
	ErrConnectionRefused = syscall.ECONNREFUSED
	ErrDiskFull          = syscall.ENOSPC
)

// WrongSettingErrnos are the system's responses to a wrong path or a privileged port. Others may pass: a full disk, an
// I/O error, a port in use, an address that the machine does not have yet.
var WrongSettingErrnos = []syscall.Errno{
	syscall.ENOENT, syscall.ENOTDIR, syscall.EISDIR, syscall.EACCES, syscall.EROFS, syscall.ELOOP, syscall.ENAMETOOLONG,
}

// IsLockedByOther reports whether an attempt to lock a file has failed because another process has the lock.
func IsLockedByOther(err error) bool {
	return errors.Is(err, syscall.EAGAIN) || errors.Is(err, syscall.EACCES)
}

// SetUmask sets the permissions that new files of this process do not get.
func SetUmask(mask int) { syscall.Umask(mask) }

// LimitSegments limits the TCP segments of a socket that is not connected yet. If the system refuses, the socket keeps
// its default, which is better than no connection.
func LimitSegments(socket uintptr, bytes int) {
	_ = unix.SetsockoptInt(int(socket), unix.IPPROTO_TCP, unix.TCP_MAXSEG, bytes)
}

// FileOwner returns the user and the group of a file.
func FileOwner(info fs.FileInfo) (user, group int) {
	stat := info.Sys().(*syscall.Stat_t)
	return int(stat.Uid), int(stat.Gid)
}

// CheckDirAccess returns an error if the permissions of a directory forbid this user to create files in it. It does
// not report other problems, such as a missing directory.
func CheckDirAccess(dir string) error {
	if err := unix.Access(dir, unix.W_OK|unix.X_OK); errors.Is(err, unix.EACCES) {
		return err
	}
	return nil
}

// SyncDir makes the names in a directory durable.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// CreateTransientFile creates a file in dir that disappears when it is closed, or however the process exits.
func CreateTransientFile(dir, prefix string) (*os.File, error) {
	f, err := os.CreateTemp(dir, prefix+"*")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// MaxOpenFiles returns how many files and sockets this process may have open.
func MaxOpenFiles() (uint64, error) {
	var limit syscall.Rlimit
	err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit)
	return uint64(limit.Cur), err
}

// CPUTime returns the time for which this process has run, in user and kernel mode together.
func CPUTime() (time.Duration, error) {
	var usage syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()), err
}

// EnableEscapeSequences makes a terminal interpret ANSI escape sequences, and reports whether it does.
func EnableEscapeSequences(*os.File) bool { return true }
