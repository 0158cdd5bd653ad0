//go:build slow

package e2e

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"lockd/internal/testing/proc"
)

// Other users of the machine must not be able to read the data, a backup or a restored
// directory. This must not depend on the umask or on the creator of the directories.
func TestFilesArePrivate(t *testing.T) {
	before := syscall.Umask(0) // the processes inherit it
	defer syscall.Umask(before)
	data, restored := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "restored")
	for _, dir := range []string{data, restored} {
		if err := os.Mkdir(dir, 0o777); err != nil {
			t.Fatal(err)
		}
	}
	c := proc.StartCluster(t, proc.Options{NodeCount: 1, DataDir: func(int) string { return data }, NodeArgs: []string{"--snapshot-after", "1MiB"}})
	proc.PostJSON(c.Nodes[0].URL, acquirePath("jobs", "one"), m{"ttl": "60s"}).RequireStatus(t, 200)
	backup := filepath.Join(t.TempDir(), "backup.zip")
	lockd(t, "cluster", "backup", backup, "--addr", c.Nodes[0].URL)
	lockd(t, "restore", "--from", backup, "--data-dir", restored)
	mustBePrivate(t, data, restored, backup)

	// Older versions have created files with these permissions.
	c.Nodes[0].Kill()
	err := filepath.WalkDir(data, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return os.Chmod(path, 0o755)
	})
	if err != nil {
		t.Fatal(err)
	}
	c.Nodes[0].Start()
	c.Nodes[0].AwaitReady(proc.Patience)
	mustBePrivate(t, data)
}

func mustBePrivate(t *testing.T, paths ...string) {
	t.Helper()
	for _, root := range paths {
		files := 0
		err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := entry.Info()
			if os.IsNotExist(err) { // the store deletes files in the background
				return nil
			}
			if err != nil {
				return err
			}
			files++
			if info.Mode()&0o077 != 0 {
				t.Errorf("%s is %s", path, info.Mode())
			}
			return nil
		})
		if err != nil || files == 0 {
			t.Errorf("%s: %d files, %v", root, files, err)
		}
	}
}
