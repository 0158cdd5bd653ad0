package connect

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"lockd/internal/platform"
)

// Replacement is the next version of a file in a client's directory. It takes the file's place in one step, because a
// client may read that at any time. Until then, it has the file's name with ".part".
//
// That name is also the lock of the processes that share the directory: whoever has created it may replace the file.
// Otherwise an older list of addresses could overwrite a newer one.
//
// Root may work in the directory of another user, who can change any name in it at any time, and could put a link to
// one of root's files there. So a Replacement never writes through an existing name, and never leaves the directory.
type Replacement struct {
	dir  *os.Root
	name string
	part *os.File
}

const (
	partSuffix = ".part"
	// abandonedPartAge is the age at which a part counts as left behind by a crash.
	abandonedPartAge = time.Minute
)

var errFileIsBusy = errors.New("another process is updating it")

// BeginReplacement creates an empty part that only its owner can read. The caller must call Commit or Discard.
func BeginReplacement(dir *os.Root, name string) (*Replacement, error) {
	partName := name + partSuffix
	if info, err := dir.Lstat(partName); err == nil && time.Since(info.ModTime()).Abs() > abandonedPartAge {
		if err := dir.Remove(partName); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	part, err := dir.OpenFile(partName, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("%s exists, so %w", partName, errFileIsBusy)
	}
	if err != nil {
		return nil, err
	}
	return &Replacement{dir: dir, name: name, part: part}, nil
}

// Write stores the content. The part gets the owner and the permissions of model, which describes the old file, or root
// would lock the client out. If model is a directory, the part only gets its owner. model may be nil.
func (r *Replacement) Write(content []byte, model fs.FileInfo) error {
	if _, err := r.part.Write(content); err != nil {
		return err
	}
	if model != nil && platform.HasFileModes {
		if err := r.copyAccess(model); err != nil {
			return err
		}
	}
	return r.part.Sync()
}

func (r *Replacement) copyAccess(model fs.FileInfo) error {
	user, group := platform.FileOwner(model)
	if model.IsDir() {
		return r.part.Chown(user, group)
	}
	mode := model.Mode().Perm()
	err := r.part.Chown(user, group)
	// "chown -R USER" leaves root's group, which that user cannot give to a file. It matters only if it has rights.
	if hasGroupRights := mode>>3&7 != mode&7; errors.Is(err, fs.ErrPermission) && !hasGroupRights {
		err = r.part.Chown(user, -1)
	}
	if err != nil {
		return fmt.Errorf("keep its owner: %w", err) // before the file becomes readable
	}
	if err := copyACL(r.part, filepath.Join(r.dir.Name(), r.name)); err != nil {
		return err
	}
	return r.part.Chmod(mode)
}

// Commit puts the part in the file's place. If it cannot, it deletes the part.
func (r *Replacement) Commit() error {
	err := r.part.Close()
	if err == nil {
		err = r.dir.Rename(r.name+partSuffix, r.name)
	}
	if err != nil {
		return errors.Join(err, r.dir.Remove(r.name+partSuffix))
	}
	return nil
}

// Discard deletes the part.
func (r *Replacement) Discard() error {
	return errors.Join(r.part.Close(), r.dir.Remove(r.name+partSuffix))
}
