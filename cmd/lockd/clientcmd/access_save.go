package clientcmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
	"lockd/internal/platform"
)

const saveHelp = `

With --save DIR, the token is not printed. It goes into a directory with all that a client needs:

    token      the access token
    addresses  the addresses that the nodes advertise, or yours if you connect in another way,
               such as through a proxy; you may edit this file
    ca.pem     the CA file that this command uses; it is left out if the system's CAs suffice

Copy the directory to the client's host, and name it in LOCKD_CLIENT_DIR. A directory that has
another token is refused. Root also cannot save into another user's directory. If the token cannot
be saved, it is printed after all.`

const rotateSaveHelp = `

With --save DIR, the new token is not printed. It replaces the old one in a directory that
"lockd access token --save" has written, and ca.pem is refreshed from the CA file that this command
uses. The addresses are updated if they were the nodes' own, and stay if you have edited them. The
files keep their owner and permissions. A directory that has another token is refused, and a missing
one is created. Root can save into another user's directory only if that has the old token. If the
token cannot be saved, it is printed after all.`

// prepareClientDir makes the checks of --save, so that most failures come before a token exists. It changes no file,
// because the cluster may still refuse, and the directory may be one that works with another cluster. replaced is the
// token that is being rotated, or "". The directory may have no other one.
func (c *accessCall) prepareClientDir(ctx context.Context, replaced access.TokenID) (err error) {
	if c.saveDir == "" {
		return nil
	}
	if err := c.checkSavedToken(replaced); err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	if c.route, err = c.findClientRoute(ctx); err != nil {
		return err
	}
	// The directory is created before its owner is checked, so that nobody else can create it in between.
	if err := os.MkdirAll(c.saveDir, 0o700); err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	if c.savedTokenHash, err = checkRecipient(c.saveDir, replaced); err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	if err := checkWritable(filepath.Join(c.saveDir, tokenFileName), c.savedTokenHash != ""); err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	c.keepsAddresses = replaced != "" && !isMissing(filepath.Join(c.saveDir, addressesFileName)) // people edit it
	return nil
}

// checkWritable takes all steps of replacing a file but the last, so it notices a full disk or a foreign owner too.
func checkWritable(path string, mayGiveAway bool) error {
	part, err := writeReplacement(path, []byte("\n"), mayGiveAway)
	if err != nil {
		return err
	}
	return os.Remove(part)
}

// checkSavedToken returns an error if saving would destroy a token other than the replaced one.
func (c *accessCall) checkSavedToken(replaced access.TokenID) error {
	path := filepath.Join(c.saveDir, tokenFileName)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	id := access.FindTokenID(string(text))
	if id == "" {
		return fmt.Errorf("%s exists, and has no token of lockd: name a new directory", path)
	}
	if id != replaced {
		return fmt.Errorf(`%s has the token %s: name a new directory, or replace that token with `+
			`"lockd access rotate %[2]s --save %s"`, path, id, cli.QuoteWord(c.saveDir))
	}
	return nil
}

// deliverToken saves a new token if the user has asked for that, and prints it otherwise.
func (c *accessCall) deliverToken(response json.RawMessage, t *api.NewAccessToken) error {
	if c.saveDir == "" {
		return c.printNewToken(response, t)
	}
	if err := c.saveClientDir(t.Token); err != nil {
		return errors.Join(err, c.printNewToken(response, t)) // nobody can get it later
	}
	fmt.Fprintf(c.Stderr, "token %s of %s, %s, is saved in %s\n",
		t.ID, cli.SanitizeText(t.Name), describeLifetime(t.ExpiresAt), c.saveDir)
	c.refreshSavedAddresses()
	if !c.keepsAddresses {
		c.route.describe(c.Stderr, c.saveDir)
		fmt.Fprintf(c.Stderr, "Next, copy the directory to each client's host, make the client's user its owner, "+
			"and set %s to its full path.\n", directoryVariable)
	}
	return c.print(t.AccessToken, func(io.Writer) {}) // without the secret
}

func (c *accessCall) saveClientDir(token string) error {
	if c.route.ca != nil {
		if err := c.saveFile(caFileName, c.route.ca); err != nil {
			return err
		}
	}
	if !c.keepsAddresses {
		if err := c.saveFile(addressesFileName, []byte(strings.Join(c.route.addrs, "\n")+"\n")); err != nil {
			return err
		}
	}
	return c.saveFile(tokenFileName, []byte(token+"\n"))
}

func (c *accessCall) saveFile(name string, content []byte) error {
	// Another user may have created the file or the directory since checkRecipient has looked.
	mayGiveAway := name != tokenFileName || c.savedTokenHash != ""
	if err := replaceKeepingOwner(filepath.Join(c.saveDir, name), content, mayGiveAway); err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	return nil
}

// replaceKeepingOwner replaces a file in one step, because a client may read it at any time. The file keeps its owner
// and permissions, or root would lock the client out. A new file is private to the owner of its directory.
//
// It never writes through an existing name, where the directory's owner could have put a link to one of root's files.
// Without mayGiveAway, it fails if root's new file would belong to another user.
func replaceKeepingOwner(path string, content []byte, mayGiveAway bool) error {
	part, err := writeReplacement(path, content, mayGiveAway)
	if err != nil {
		return err
	}
	if err := os.Rename(part, path); err != nil {
		return errors.Join(err, os.Remove(part))
	}
	return platform.SyncDir(filepath.Dir(path))
}

// writeReplacement writes a new file that is ready to be renamed to path, and returns its name.
func writeReplacement(path string, content []byte, mayGiveAway bool) (part string, err error) {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.part")
	if err != nil {
		return "", err
	}
	_, err = f.Write(content)
	if err = errors.Join(err, inheritAccess(f, path, mayGiveAway), f.Sync(), f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// inheritAccess gives a new file the owner and the permissions that replaceKeepingOwner promises for path.
func inheritAccess(f *os.File, path string, mayGiveAway bool) error {
	if !platform.HasFileModes {
		return nil
	}
	checkOwner := func(from fs.FileInfo) error {
		if owner, _ := platform.FileOwner(from); os.Geteuid() == 0 && owner != 0 && !mayGiveAway {
			return recipientError(path, owner)
		}
		return nil
	}
	inheritOwner := func(from fs.FileInfo) error {
		if err := checkOwner(from); err != nil {
			return err
		}
		return f.Chown(platform.FileOwner(from))
	}
	old, err := os.Lstat(path)
	if err == nil && old.Mode()&fs.ModeSymlink != 0 {
		// Whoever owns a link chooses the permissions, for example those of a file of root that everybody can read.
		if err := checkOwner(old); err != nil {
			return err
		}
		old, err = os.Stat(path)
	}
	if err == nil {
		if err := inheritOwner(old); err != nil {
			return err // before the file becomes readable
		}
		if err := copyACL(f, path); err != nil {
			return err
		}
		return f.Chmod(old.Mode().Perm())
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	dir, err := os.Stat(filepath.Dir(path))
	if err != nil || os.Geteuid() != 0 { // only root can give a file away
		return err
	}
	return inheritOwner(dir)
}
