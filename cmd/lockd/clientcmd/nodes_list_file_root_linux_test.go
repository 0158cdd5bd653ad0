//go:build root

package clientcmd

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
)

// asUser calls f with the file permissions of another user than root.
func asUser(t *testing.T, user int, f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // for good, so that the thread exits with this goroutine
		if err := errors.Join(syscall.Setfsgid(user), syscall.Setfsuid(user)); err != nil {
			t.Error(err)
			return
		}
		f()
	}()
	<-done
}

func TestJobsUserUpdatesOnlyItsOwnAddressFile(t *testing.T) {
	const user, group = 12345, 54321 // the user is not in the group
	nodes := nodesAt("C", 1, "a:1")
	for name, tt := range map[string]struct {
		dirOwner, fileOwner int
		mode                os.FileMode
		isUpdated           bool
	}{
		"after chown -R":        {user, user, 0o600, true},
		"read by its group":     {user, user, 0o640, false},
		"root's file":           {user, 0, 0o644, false},
		"a read-only directory": {0, user, 0o600, false},
	} {
		dir, path := newAddressFile(t, "a:1\n")
		requireNoError(t, os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o755), os.Chown(dir, tt.dirOwner, group),
			os.Chown(path, tt.fileOwner, group), os.Chmod(path, tt.mode))
		var err error
		asUser(t, user, func() { _, err = updateAddressFile(dir, nodes, false) })
		want := "a:1\n"
		if tt.isUpdated {
			want = stamped(want, nodes)
		}
		if (err == nil) != tt.isUpdated || err != nil && !isLeftToOthers(err) {
			t.Errorf("%s: %v", name, err)
		}
		wantFile(t, path, want)
		if !isMissing(filepath.Join(dir, addressesPartName)) {
			t.Errorf("%s: a part is left", name)
		}
	}
}

func TestAddressFileOnAReadOnlyDiskIsLeftToOthers(t *testing.T) {
	dir, _ := newAddressFile(t, "a:1\n")
	requireNoError(t, syscall.Mount(dir, dir, "", syscall.MS_BIND, ""))
	defer func() { requireNoError(t, syscall.Unmount(dir, 0)) }()
	requireNoError(t, syscall.Mount("", dir, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	if _, err := updateAddressFile(dir, nodesAt("C", 1, "a:1"), false); !isLeftToOthers(err) {
		t.Errorf("cron would mail this: %v", err)
	}
}
