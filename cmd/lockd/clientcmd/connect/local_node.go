package connect

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"lockd/cmd/lockd/datadir"
)

// packageDataDir is the data directory in the configuration file of the Debian package. Tests replace it.
var packageDataDir = "/var/lib/lockd"

// FindDataDir returns the data directory of the node on this machine: the one that lockd serve would use here, or the
// package's if the user has named none and runs no node here. If that passes over the directory of a stopped node,
// which the user may mean, notice says so.
func FindDataDir() (dir, notice string) {
	if os.Getenv("LOCKD_DATA_DIR") != "" || isMissing(packageDataDir) || datadir.MayBeInUse(datadir.Default) {
		return datadir.Find(), ""
	}
	if isMissing(datadir.Default) {
		return packageDataDir, ""
	}
	return packageDataDir, fmt.Sprintf("no node runs in %s, so this command uses %s; "+
		"set LOCKD_DATA_DIR to choose a directory", datadir.Default, packageDataDir)
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

func isForbidden(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrPermission)
}

// localDataDir returns the data directory that has the credentials for loopback addresses. The package's counts only
// for the default address: another port may be a tunnel or another user's program, which must not get the admin token.
func localDataDir(addrs []Address) (dir, notice string) {
	if isDefault(addrs) {
		return FindDataDir()
	}
	return datadir.Find(), ""
}

func isDefault(addrs []Address) bool { return len(addrs) == 1 && addrs[0].String() == defaultAddr }
