//go:build root

package accesscmd_test

import (
	"encoding/base32"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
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

const otherUser = 12345

// giveAway gives files, and not the targets of links, to another user than root.
func giveAway(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if err := os.Lchown(path, otherUser, otherUser); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRootSavesNoTokenForAnotherUser(t *testing.T) {
	startLocalSecuredNode(t)
	own := filepath.Join(t.TempDir(), "own")
	mustRunAccess(t, "token", "nightly", "lock", "--save", own)
	token := readSaved(t, own, "token")
	link := func(target, path string) string {
		if err := os.Symlink(target, path); err != nil {
			t.Fatal(err)
		}
		return path
	}
	foreign, withLinkedToken := t.TempDir(), t.TempDir()
	foreignLink := link(t.TempDir(), filepath.Join(t.TempDir(), "link"))
	giveAway(t, foreign, foreignLink, withLinkedToken)
	link(filepath.Join(own, "token"), filepath.Join(withLinkedToken, "token"))

	const refusal = "belongs to another user"
	for _, dir := range []string{
		foreign, foreignLink, foreignLink + "/", link(foreign, filepath.Join(t.TempDir(), "link")),
	} {
		wantExit(t, cli.ExitFailed, refusal, "access", "token", "second", "lock", "--save", dir)
		wantExit(t, cli.ExitFailed, refusal, "access", "rotate", token, "--save", dir)
	}
	wantExit(t, cli.ExitFailed, refusal, "access", "rotate", token, "--save", withLinkedToken)
	if list, _ := mustRunAccess(t, "list"); strings.Contains(list, "second") || strings.Count(list, "nightly") != 1 {
		t.Errorf("a refused command has made a token:\n%s", list)
	}

	// With sudo, the new directory is usually in the user's home directory.
	mustRunAccess(t, "token", "second", "lock", "--save", filepath.Join(foreign, "new"))

	giveAway(t, own, filepath.Join(own, "token"))
	mustRunAccess(t, "rotate", token, "--save", own)
	if readSaved(t, own, "token") == token {
		t.Error("the client's directory has the old token")
	}
}

// The id of a token is in logs and lists, and anybody can compute the checksum.
func TestRootRotatesIntoAnotherUsersFileOnlyWithTheRealToken(t *testing.T) {
	startLocalSecuredNode(t)
	own := filepath.Join(t.TempDir(), "own")
	mustRunAccess(t, "token", "nightly", "lock", "--save", own)
	giveAway(t, own, filepath.Join(own, "token"))
	token := readSaved(t, own, "token")
	id := string(access.FindTokenID(token))

	var random [access.TokenRandomBytes]byte
	if _, err := base32.HexEncoding.Decode(random[:], []byte(strings.ToUpper(id))); err != nil {
		t.Fatal(err)
	}
	forged, _, _ := access.NewToken(random)
	for _, planted := range []string{"lockd_" + id + "_", forged} {
		for _, ownsDir := range []bool{true, false} {
			dir := t.TempDir()
			path := filepath.Join(dir, "token")
			if err := os.WriteFile(path, []byte(planted+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			giveAway(t, path)
			if ownsDir {
				giveAway(t, dir)
			}
			wantExit(t, cli.ExitFailed, "belongs to another user", "access", "rotate", id, "--save", dir)
			if readSaved(t, dir, "token") != planted {
				t.Error("a planted token was replaced")
			}
		}
	}
	if list, _ := mustRunAccess(t, "list"); strings.Count(list, "nightly") != 1 {
		t.Errorf("a refused command has made a token:\n%s", list)
	}

	mustRunAccess(t, "rotate", id, "--grace=0s") // the client's token has expired
	mustRunAccess(t, "rotate", id, "--save", own)
	runAsClient(t, own, "access", "whoami")
}
