//go:build root

package main

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"lockd/cmd/lockd/cli"
)

// A rotation limits the life of the old token, so it must not begin unless the new one can be saved.
func TestSaveOnAFullDiskStartsNoRotation(t *testing.T) {
	startLocalSecuredNode(t)
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=256k"); err != nil {
		t.Fatal("mount a small disk: ", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, 0); err != nil {
			t.Error(err)
		}
	})
	mustRunAccess(t, "token", "nightly", "lock", "--save", dir)
	token := readSaved(t, dir, "token")
	ballast := filepath.Join(dir, "ballast")
	if err := os.WriteFile(ballast, make([]byte, 256<<10), 0o600); err == nil {
		t.Fatal("the disk is not full")
	}

	wantExit(t, cli.ExitFailed, "no space left", "access", "rotate", token, "--save", dir)
	if list, _ := mustRunAccess(t, "list"); strings.Count(list, "nightly") != 1 {
		t.Errorf("the cluster has a token that was not saved:\n%s", list)
	}

	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	mustRunAccess(t, "rotate", token, "--save", dir)
	if readSaved(t, dir, "token") == token {
		t.Error("the disk has space again, but the directory has the old token")
	}
}
