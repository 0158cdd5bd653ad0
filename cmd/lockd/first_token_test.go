package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"lockd/cmd/lockd/datadir"
)

func TestAdminTokenAfterAChangeOfItsMode(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, datadir.AdminToken)
	first, err := firstToken(dir)
	if err != nil {
		t.Fatal(err)
	}
	for mode, isAccepted := range map[fs.FileMode]bool{0o660: true, 0o640: true, 0o644: false, 0o602: false} {
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
		token, err := firstToken(dir)
		if (err == nil) != isAccepted {
			t.Fatalf("mode %o: %v", mode, err)
		}
		if !isAccepted {
			continue
		}
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 || token.ID != first.ID {
			t.Errorf("mode %o: the file is not private again, or has another token: %v", mode, err)
		}
	}
}
