package platform

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// HasFileModes is false: a file inherits the access list of its directory, which lockd neither sets nor checks. Go
// reports every writable file as open to all users.
const HasFileModes = false

// The errors of the system, for errors.Is.
const (
	ErrAddressInUse      = windows.WSAEADDRINUSE
	ErrAddressNotLocal   = windows.WSAEADDRNOTAVAIL
	ErrConnectionRefused = windows.WSAECONNREFUSED
	ErrDiskFull          = windows.ERROR_DISK_FULL
)

// WrongSettingErrnos are the system's responses to a wrong path or a reserved port. Package os makes EISDIR itself.
var WrongSettingErrnos = []syscall.Errno{
	windows.ERROR_FILE_NOT_FOUND, windows.ERROR_PATH_NOT_FOUND, windows.ERROR_INVALID_NAME, windows.ERROR_ACCESS_DENIED,
	windows.ERROR_WRITE_PROTECT, windows.ERROR_FILENAME_EXCED_RANGE, windows.WSAEACCES, syscall.EISDIR,
}

// IsLockedByOther reports whether an attempt to lock a file has failed because another process has the lock. Pebble
// locks a file by opening it without sharing.
func IsLockedByOther(err error) bool { return errors.Is(err, windows.ERROR_SHARING_VIOLATION) }

// SetUmask does nothing: see HasFileModes.
func SetUmask(int) {}

// LimitSegments does nothing, because Windows does not let a program set TCP_MAXSEG.
func LimitSegments(uintptr, int) {}

// FileOwner returns -1, like os.Getuid and os.Getgid.
func FileOwner(fs.FileInfo) (user, group int) { return -1, -1 }

// CheckDirAccess returns nil. Windows refuses the first write with an error that cannot be taken for a locked file.
func CheckDirAccess(string) error { return nil }

// SyncDir does nothing, like Pebble on Windows, where a directory that was opened for reading cannot be synced.
func SyncDir(string) error { return nil }

// CreateTransientFile creates a file in dir that disappears when it is closed, or however the process exits. An open
// file cannot be removed, so it has a name until then.
func CreateTransientFile(dir, prefix string) (*os.File, error) {
	const flags = os.O_RDWR | os.O_CREATE | os.O_EXCL | windows.O_FILE_FLAG_DELETE_ON_CLOSE
	return os.OpenFile(filepath.Join(dir, prefix+rand.Text()), flags, 0o600)
}

// MaxOpenFiles returns the greatest number, because Windows has no such setting.
func MaxOpenFiles() (uint64, error) { return math.MaxUint64, nil }

// CPUTime returns the time for which this process has run, in user and kernel mode together.
func CPUTime() (time.Duration, error) {
	var created, exited, kernel, user windows.Filetime
	err := windows.GetProcessTimes(windows.CurrentProcess(), &created, &exited, &kernel, &user)
	return durationOf(kernel) + durationOf(user), err
}

// durationOf converts a Filetime that is no date. Filetime.Nanoseconds would subtract the Unix epoch.
func durationOf(t windows.Filetime) time.Duration {
	return (time.Duration(t.HighDateTime)<<32 + time.Duration(t.LowDateTime)) * 100 * time.Nanosecond
}

// EnableEscapeSequences makes a console interpret ANSI escape sequences, and reports whether it does. By default, it
// prints them.
func EnableEscapeSequences(terminal *os.File) bool {
	console := windows.Handle(terminal.Fd())
	var mode uint32
	return windows.GetConsoleMode(console, &mode) == nil &&
		windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}
