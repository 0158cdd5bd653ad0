package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"lockd/internal/platform"
)

// MakePrivate removes all permissions of other users from a data directory and its files,
// among them the key that signs leases. New files get their permissions from the umask of
// the process. A missing directory is not an error. On Windows, it does nothing.
func MakePrivate(dir string) error {
	if !platform.HasFileModes {
		return nil
	}
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if info.Mode()&fs.ModeSticky != 0 { // such as /tmp
		return fmt.Errorf("%s is shared by many users; name a directory inside it", dir)
	}
	err = makePrivate(dir, info)
	for _, part := range []string{"", walDirName, snapshotsDirName} {
		err = errors.Join(err, makeFilesPrivate(filepath.Join(dir, part)))
	}
	return err
}

func makeFilesPrivate(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		info, infoErr := entry.Info()
		if infoErr == nil && info.Mode().Type() != fs.ModeSymlink {
			infoErr = makePrivate(filepath.Join(dir, entry.Name()), info)
		}
		if !errors.Is(infoErr, fs.ErrNotExist) { // another process may have deleted the file
			err = errors.Join(err, infoErr)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// otherUsers are the permissions of the file's group and of all other users.
const otherUsers fs.FileMode = 0o077

func makePrivate(path string, info fs.FileInfo) error {
	if info.Mode()&otherUsers == 0 {
		return nil
	}
	return os.Chmod(path, info.Mode()&^otherUsers)
}
