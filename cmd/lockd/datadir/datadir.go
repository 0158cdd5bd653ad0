// Package datadir has the files in the data directory of a node for the commands on its machine.
// Who can read them may do everything. The package does not know what the node stores.
package datadir

import (
	"cmp"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"lockd/internal/platform"
)

// Default is the data directory of a node that was started without one.
const Default = "./lockd-data"

const (
	// AdminSocket is a Unix socket that answers the REST API without a token.
	AdminSocket = "admin.sock"
	// AdminToken has a token.
	AdminToken = "admin.token"
	// Authorities has the certificates of the authorities that clients can trust.
	Authorities = "ca.pem"
	// JoinedWith has the id of the invitation with which lockd join has set up the node, until it sees it ready.
	JoinedWith = "joined-with"
	// InitPermission has the time until which lockd init lets the node create a cluster, until it sees it ready.
	InitPermission = "create-until"
)

// Find returns the data directory of a node that was started with the same environment in the
// same directory.
func Find() string {
	written := cmp.Or(os.Getenv("LOCKD_DATA_DIR"), Default)
	if dir, _, err := ResolvePath(written); err == nil {
		return dir
	}
	return written // no node starts with it, and the caller reports that it finds none there
}

// MayBeInUse reports whether a node runs in a directory, or this user cannot find that out. It connects to the admin
// socket, because a node that was killed leaves the file behind.
func MayBeInUse(dir string) bool {
	conn, err := net.Dial("unix", filepath.Join(dir, AdminSocket))
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ECONNREFUSED)
	}
	conn.Close()
	return true
}

// WriteAdminToken replaces the admin token of a data directory, which need not exist yet.
func WriteAdminToken(dir, text string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return ReplaceFile(filepath.Join(dir, AdminToken), []byte(text+"\n"))
}

// ReplaceFile writes a private file that is either whole or unchanged after a crash.
func ReplaceFile(path string, content []byte) error {
	temporary := path + ".new"
	// The owner of the directory can have put a link there, and root must not follow it: O_EXCL does not.
	if err := os.Remove(temporary); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(temporary, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, giveToOwner(f, filepath.Dir(path)), f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(temporary, path); err != nil {
		return err
	}
	return platform.SyncDir(filepath.Dir(path))
}

// giveToOwner gives a new file to the owner of its directory. The node of a package runs as another
// user than root, and must be able to read the files that root makes with lockd access.
func giveToOwner(f *os.File, dir string) error {
	info, err := os.Stat(dir)
	if err != nil || os.Geteuid() != 0 {
		return err
	}
	return f.Chown(platform.FileOwner(info))
}
