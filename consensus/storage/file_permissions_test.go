package storage

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestMakePrivate(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	if err := MakePrivate(dir); err != nil {
		t.Fatalf("a directory that is still to be made: %v", err)
	}
	outside := filepath.Join(t.TempDir(), "outside")
	for path, mode := range map[string]fs.FileMode{
		dir: 0o755 | fs.ModeDir, filepath.Join(dir, walDirName): 0o777 | fs.ModeDir, filepath.Join(dir, snapshotsDirName): 0o750 | fs.ModeDir,
		outside: 0o644, filepath.Join(dir, "MANIFEST-000001"): 0o644, filepath.Join(dir, walDirName, "000002.log"): 0o666, filepath.Join(dir, snapshotsDirName, "1"): 0o640,
	} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		var err error
		if mode.IsDir() {
			err = os.MkdirAll(path, 0o755)
		} else {
			err = os.WriteFile(path, nil, mode)
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(outside, filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	if err := MakePrivate(dir); err != nil {
		t.Fatal(err)
	}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type() == fs.ModeSymlink {
			return err
		}
		info, err := entry.Info()
		if err == nil && info.Mode()&otherUsers != 0 {
			t.Errorf("%s is %s", path, info.Mode())
		}
		return err
	})
	if err != nil {
		t.Error(err)
	}
	if info, err := os.Stat(outside); err != nil || info.Mode() != 0o644 {
		t.Errorf("a file outside the directory: %v, %v", info.Mode(), err)
	}
}

// Other users need /tmp, and an operator who runs lockd as root may use it as the data
// directory.
func TestMakePrivateLeavesSharedDirectoriesAlone(t *testing.T) {
	dir := t.TempDir()
	if err := os.Chmod(dir, 0o777|fs.ModeSticky); err != nil {
		t.Fatal(err)
	}
	if err := MakePrivate(dir); err == nil {
		t.Error("no error")
	}
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o777 {
		t.Errorf("it is %v, %v", info.Mode(), err)
	}
}
