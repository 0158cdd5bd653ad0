//go:build root

package main

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"lockd/cmd/lockd/cli"
	"lockd/internal/platform"
)

const serviceUser = 65534

// newServiceDir returns an empty directory of serviceUser, who can reach it.
func newServiceDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "lockd-owner-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.Chown(dir, serviceUser, serviceUser); err != nil {
		t.Fatal(err)
	}
	return dir
}

// filesOfOthers returns the paths in a directory that do not belong to serviceUser.
func filesOfOthers(t *testing.T, dir string) (paths []string) {
	err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		if user, group := platform.FileOwner(info); user != serviceUser || group != serviceUser {
			paths = append(paths, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func TestRestoredFilesBelongToTheOwnerOfTheDirectory(t *testing.T) {
	node := start(t, io.Discard, "--data-dir", t.TempDir())
	backup, dir := filepath.Join(t.TempDir(), "backup.zip"), newServiceDir(t)
	if status, _, stderr := lockd(t, "cluster", "backup", backup, "--addr", node.URL); status != cli.ExitOK {
		t.Fatal(stderr)
	}
	node.Stop()
	earlier := filepath.Join(dir, "notes")
	if err := os.WriteFile(earlier, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	// The second restore is refused, but only after it has opened the store.
	for _, want := range []int{cli.ExitOK, cli.ExitFailed} {
		if status, _, stderr := lockd(t, "restore", "--from", backup, "--data-dir", dir); status != want {
			t.Fatalf("status %d, want %d: %s", status, want, stderr)
		}
		if got := filesOfOthers(t, dir); len(got) != 1 || got[0] != earlier {
			t.Errorf("after a restore with status %d, root owns %v, want only %s", want, got, earlier)
		}
	}
}

// openAsService opens and closes a store with the file permissions of serviceUser.
func openAsService(dir string) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // for good, so that the thread exits with its identity
		if err := unix.Setfsuid(serviceUser); err != nil {
			result <- err
			return
		}
		store, err := openStore(dir, zerolog.Nop(), func(error) {})
		if err == nil {
			err = store.Close()
		}
		result <- err
	}()
	return <-result
}

func TestUnreadableFileIsReportedAsSuch(t *testing.T) {
	dir := newServiceDir(t)
	start(t, io.Discard, "--data-dir", dir).Stop()
	err := openAsService(dir)
	if err == nil || !strings.Contains(err.Error(), "permission denied; all files in the directory must belong") {
		t.Errorf("the error is %v", err)
	}
}
