package accesscmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/cmdline"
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
	// A trial takes all steps of saving but the last, so it notices a full disk or a foreign owner too.
	if err := c.writeFile(connect.TokenFileName, []byte("\n"), (*connect.Replacement).Discard); err != nil {
		return err
	}
	_, err = os.Stat(filepath.Join(c.saveDir, connect.AddressesFileName))
	c.keepsAddresses = replaced != "" && !errors.Is(err, fs.ErrNotExist) // people edit it
	return nil
}

// checkSavedToken returns an error if saving would destroy a token other than the replaced one.
func (c *accessCall) checkSavedToken(replaced access.TokenID) error {
	path := filepath.Join(c.saveDir, connect.TokenFileName)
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
			"and set %s to its full path.\n", connect.DirectoryVariable)
	}
	return c.Print(t.AccessToken, func(io.Writer) {}) // without the secret
}

func (c *accessCall) saveClientDir(token string) error {
	if c.route.ca != nil {
		if err := c.saveFile(connect.CAFileName, c.route.ca); err != nil {
			return err
		}
	}
	if !c.keepsAddresses {
		if err := c.saveFile(connect.AddressesFileName, []byte(strings.Join(c.route.addrs, "\n")+"\n")); err != nil {
			return err
		}
	}
	return c.saveFile(connect.TokenFileName, []byte(token+"\n"))
}

func (c *accessCall) saveFile(name string, content []byte) error {
	if err := c.writeFile(name, content, (*connect.Replacement).Commit); err != nil {
		return err
	}
	if err := platform.SyncDir(c.saveDir); err != nil { // a crash must not bring back a token that expires
		return fmt.Errorf("--save: %w", err)
	}
	return nil
}

// writeFile writes the next version of a file in the directory of --save, and passes it to finish.
func (c *accessCall) writeFile(name string, content []byte, finish func(*connect.Replacement) error) (err error) {
	path := filepath.Join(c.saveDir, name)
	defer func() {
		if err != nil {
			err = fmt.Errorf("--save: %s: %w", path, err)
		}
	}()
	dir, err := os.OpenRoot(c.saveDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	// Another user may have created the file or the directory since checkRecipient has looked.
	mayGiveAway := name != connect.TokenFileName || c.savedTokenHash != ""
	model, err := findModel(path, mayGiveAway)
	if err != nil {
		return err
	}
	replacement, err := connect.BeginReplacement(dir, name)
	if err != nil {
		return err
	}
	if err := replacement.Write(content, model); err != nil {
		return errors.Join(err, replacement.Discard())
	}
	return finish(replacement)
}

// addressesTimeout is how long the query for the nodes' addresses may delay the exit of --save.
const addressesTimeout = 3 * time.Second

// refreshSavedAddresses stamps or refreshes the addresses in the directory of --save. The token is saved by then, so
// each problem is only a warning.
func (c *accessCall) refreshSavedAddresses() {
	path := filepath.Join(c.saveDir, connect.AddressesFileName)
	ctx, cancel := context.WithTimeout(context.Background(), addressesTimeout)
	defer cancel()
	var caller api.AccessCaller
	if err := c.Read(ctx, "/v1/whoami", &caller); err != nil || caller.Nodes == nil {
		if c.keepsAddresses { // a new list is current, and its first job stamps it
			cmdline.Warnf(c.Stderr, `the node has not reported the cluster's addresses: compare %s with `+
				`"lockd cluster status" before you copy it`, path)
		}
		return
	}
	// The directory has just got this cluster's token and CA, so it belongs to this cluster even after a restore.
	hosts, err := connect.UpdateAddressFile(c.saveDir, caller.Nodes, true)
	if err != nil {
		cmdline.Warnf(c.Stderr, "cannot keep %s current: %v", path, err)
		return
	}
	isStranger := func(host string) bool { return !slices.Contains(caller.Nodes.Addresses, host) }
	if c.keepsAddresses && slices.ContainsFunc(hosts, isStranger) {
		cmdline.Warnf(c.Stderr, "%s has an address that no node advertises; unless that is intended, as for a proxy, "+
			"correct the file before you copy it: the nodes are at %s",
			path, cli.SanitizeText(strings.Join(caller.Nodes.Addresses, ", ")))
	}
}
