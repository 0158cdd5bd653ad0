//go:build root

package accesscmd

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"lockd/cmd/lockd/clientcmd/connect"
)

// In a directory such as /tmp, another user can create the file while the cluster makes the token.
func TestTokenDoesNotGoToAFileThatAppearedAfterTheCheck(t *testing.T) {
	const nobody = 65534
	c := &accessCall{saveDir: t.TempDir()}
	path := filepath.Join(c.saveDir, connect.TokenFileName)
	if err := os.WriteFile(path, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(path, nobody, nobody); err != nil {
		t.Fatal(err)
	}
	if err := c.saveFile(connect.TokenFileName, []byte("secret")); err == nil {
		t.Error("the token was saved")
	}
	files, err := os.ReadDir(c.saveDir)
	if err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(path); err != nil || len(text) > 0 || len(files) != 1 {
		t.Errorf("the other user's file has %q, among %v: %v", text, files, err)
	}
}

// A link is its creator's, although it may lead to a file of root that everybody can read.
func TestTokenTakesNoPermissionsThroughAnotherUsersLink(t *testing.T) {
	const nobody = 65534
	c := &accessCall{saveDir: t.TempDir()}
	path, public := filepath.Join(c.saveDir, connect.TokenFileName), filepath.Join(t.TempDir(), "public")
	err := errors.Join(os.WriteFile(public, nil, 0o644), os.Symlink(public, path), os.Lchown(path, nobody, nobody))
	if err != nil {
		t.Fatal(err)
	}
	if err := c.saveFile(connect.TokenFileName, []byte("secret")); err == nil {
		t.Error("the token was saved")
	}
	if text, err := os.ReadFile(path); err != nil || len(text) > 0 {
		t.Errorf("the link leads to %q, %v", text, err)
	}
}
