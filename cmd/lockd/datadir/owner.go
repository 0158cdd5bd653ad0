package datadir

import (
	"errors"
	"io/fs"
	"os"

	"lockd/internal/platform"
)

// The node of a package runs as the owner of its data directory, and cannot open what root writes there. systemd
// corrects the owners of the files only if the directory itself has the wrong one.

// RootFiles is a set of root's files and directories, by their paths within a data directory.
type RootFiles map[string]bool

// ListRootFiles returns what belongs to root in a directory of another user. The directory need not exist.
func ListRootFiles(dir string) (RootFiles, error) {
	files := make(RootFiles)
	return files, visitRootFiles(dir, func(_ *os.Root, path string, _ fs.FileInfo) error {
		files[path] = true
		return nil
	})
}

// GiveNewFilesToOwner gives the owner of a directory all that root has created in it since ListRootFiles returned
// earlier. It does nothing unless the process runs as root.
func GiveNewFilesToOwner(dir string, earlier RootFiles) error {
	return visitRootFiles(dir, func(tree *os.Root, path string, top fs.FileInfo) error {
		if earlier[path] {
			return nil
		}
		user, group := platform.FileOwner(top)
		return tree.Lchown(path, user, group)
	})
}

// visitRootFiles calls visit for root's files below dir, if the process runs as root and dir belongs to another user.
// top describes dir. That user can have put links there, so visit must use tree, which follows none that lead outside.
func visitRootFiles(dir string, visit func(tree *os.Root, path string, top fs.FileInfo) error) error {
	if os.Geteuid() != 0 {
		return nil
	}
	top, err := os.Stat(dir)
	if err != nil || belongsToRoot(top) {
		return unlessMissing(err)
	}
	tree, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer tree.Close()
	return fs.WalkDir(tree.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return unlessMissing(err)
		}
		info, err := tree.Lstat(path)
		if err == nil && belongsToRoot(info) {
			err = visit(tree, path, top)
		}
		return unlessMissing(err) // a running node deletes files at any time
	})
}

func belongsToRoot(info fs.FileInfo) bool {
	user, _ := platform.FileOwner(info)
	return user == 0
}

func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
