package accesscmd

// The files that root saves go to the owner of their directory, or of the files that they replace. Anybody can create
// those in /tmp, and the id of a token is no secret. So another user gets a token only as the successor of one that
// this user has. Only the cluster can tell whether the user's copy is real, so the rotation carries its hash.

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/internal/access"
	"lockd/internal/platform"
)

// checkRecipient returns an error if saving into dir would give a token to a user who has no copy of the replaced one.
// It returns the hash of that copy, which the cluster must confirm, or "" if no other user gets the token.
func checkRecipient(dir string, replaced access.TokenID) (tokenHash string, err error) {
	if os.Geteuid() != 0 { // only root gives files away
		return "", nil
	}
	tokenPath := filepath.Join(dir, connect.TokenFileName)
	token, tokenOwner, err := readWithOwner(tokenPath)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	// If dir is a link, its owner can redirect it at any time.
	for _, stat := range []func(string) (fs.FileInfo, error){os.Lstat, os.Stat} {
		info, err := stat(filepath.Clean(dir))
		if err != nil {
			return "", err
		}
		if owner, _ := platform.FileOwner(info); owner != 0 && owner != tokenOwner {
			return "", recipientError(dir, owner)
		}
	}
	if tokenOwner == 0 {
		return "", nil
	}
	id, hash, isWhole := access.ParseToken(token)
	if !isWhole || id != replaced {
		return "", recipientError(tokenPath, tokenOwner)
	}
	return hex.EncodeToString(hash[:]), nil
}

// readWithOwner returns the text of a token file, and the owner of the very file that it has read: a link could lead
// to the token of somebody else.
func readWithOwner(path string) (token string, owner int, err error) {
	f, err := os.Open(path)
	if err != nil {
		return "", 0, err
	}
	defer f.Close() // it is only read
	info, err := f.Stat()
	if err != nil {
		return "", 0, err
	}
	owner, _ = platform.FileOwner(info)
	text, err := io.ReadAll(f)
	return strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff")), owner, err
}

// findModel returns the model of Replacement.Write for a path: the old file, else for root the directory, else nil.
// Without mayGiveAway, it fails if root's new file would belong to another user.
func findModel(path string, mayGiveAway bool) (fs.FileInfo, error) {
	isRoot := os.Geteuid() == 0
	checkOwner := func(info fs.FileInfo) error {
		if owner, _ := platform.FileOwner(info); isRoot && owner != 0 && !mayGiveAway {
			return recipientError(path, owner)
		}
		return nil
	}
	model, err := os.Lstat(path)
	if err == nil && model.Mode()&fs.ModeSymlink != 0 {
		// Whoever owns a link chooses the permissions, for example those of a file of root that everybody can read.
		if err := checkOwner(model); err != nil {
			return nil, err
		}
		model, err = os.Stat(path)
	}
	if errors.Is(err, fs.ErrNotExist) {
		if !isRoot { // only root can give a file away
			return nil, nil
		}
		model, err = os.Stat(filepath.Dir(path))
	}
	if err != nil {
		return nil, err
	}
	return model, checkOwner(model)
}

func recipientError(path string, owner int) error {
	return fmt.Errorf("%s belongs to another user (uid %d), who would get the token: name a new directory, "+
		"and give it to the client's user afterwards", path, owner)
}
