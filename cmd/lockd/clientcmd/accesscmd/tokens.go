package accesscmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
)

// printNewToken prints a token alone on stdout, for scripts, and the rest on stderr.
func (c *accessCall) printNewToken(response json.RawMessage, t *api.NewAccessToken) error {
	return c.Print(response, func(out io.Writer) {
		fmt.Fprintln(out, t.Token)
		fmt.Fprintf(c.Stderr, "token %s of %s, %s; it is not shown again\n",
			t.ID, cli.SanitizeText(t.Name), describeLifetime(t.ExpiresAt))
	})
}

func (c *accessCall) newTokenRequest(name string, rules ...string) *api.NewTokenRequest {
	r := &api.NewTokenRequest{Name: name, Rules: rules}
	if c.ttl != 0 {
		r.TTL = c.ttl.String()
	}
	return r
}

func (c *accessCall) createToken(ctx context.Context) error {
	if err := c.prepareClientDir(ctx, ""); err != nil {
		return err
	}
	var t api.NewAccessToken
	response, err := c.Ask(ctx, changeAccess(http.MethodPost, "tokens", c.newTokenRequest(c.Args[0], c.Args[1:]...)), &t)
	if err != nil {
		return err
	}
	return c.deliverToken(response, &t)
}

// parseTokenID returns the id that an argument is, or that of the token in it. Anything longer than an id may be a
// secret, so it is neither sent nor quoted.
func parseTokenID(arg string) (access.TokenID, error) {
	if id := access.FindTokenID(arg); id != "" {
		return id, nil
	}
	if arg = strings.TrimSpace(arg); arg != "" && len(arg) <= access.TokenIDLength {
		return access.TokenID(arg), nil
	}
	return "", errors.New(`the argument is neither a token, which begins with lockd_, nor an id from "lockd access list"`)
}

func tokenPath(id access.TokenID) string { return "tokens/" + url.PathEscape(string(id)) }

// tokenHashMember makes a rotation fail unless the old token has this hash.
const tokenHashMember = "token_sha256"

func (c *accessCall) rotateToken(ctx context.Context) error {
	id, err := parseTokenID(c.Args[0])
	if err != nil {
		return err
	}
	if err := c.prepareClientDir(ctx, id); err != nil {
		return err
	}
	if c.saveDir != "" {
		if c.oldTokenLeft, err = c.graceLeft(ctx, id); err != nil {
			return err
		}
	}
	body := c.graceBody()
	if c.ttl != 0 {
		body["ttl"] = c.ttl.String()
	}
	if c.savedTokenHash != "" {
		body[tokenHashMember] = c.savedTokenHash
	}
	var t api.NewAccessToken
	response, err := c.Ask(ctx, changeAccess(http.MethodPost, tokenPath(id)+"/rotate", body), &t)
	if problem, isProblem := errors.AsType[*client.Error](err); isProblem && problem.Field == tokenHashMember {
		return fmt.Errorf("--save: the token in %s belongs to another user, and the cluster does not confirm that it "+
			"is real: name a new directory, and give it to the client's user afterwards: %w", c.saveDir, err)
	}
	if err != nil {
		return err
	}
	// The file comes first, because a closed stdout kills the process. The token is printed even if that fails.
	storeErr := c.replaceLocalToken(id, t.Token)
	deliveryErr := c.deliverToken(response, &t)
	if c.saveDir != "" {
		c.remindOfCopies()
	}
	if t.ExpiresAt.Equal(access.Never) {
		fmt.Fprintf(c.Stderr, "The new token never expires. To limit it, run \"lockd access rotate %s\" with --ttl.\n",
			t.ID)
	}
	return errors.Join(deliveryErr, storeErr)
}

func (c *accessCall) revokeToken(ctx context.Context) error {
	id, err := parseTokenID(c.Args[0])
	if err != nil {
		return err
	}
	request := changeAccess(http.MethodDelete, tokenPath(id), nil)
	return c.Show(ctx, request, func(out io.Writer, r *api.AccessRevocation) {
		fmt.Fprintf(out, "%s is refused by %s\n", r.ID, strings.Join(r.Nodes, ", "))
		if c.dataDirWithToken(id) != "" {
			fmt.Fprintln(c.Stderr, `that was this machine's admin token: administrative commands now use the admin `+
				`socket; if other commands need a token, "lockd access recover" writes a new one`)
		}
	})
}

// recoverAdminToken makes a new admin token through the admin socket, and stores it where the
// commands on this machine find it.
func (c *accessCall) recoverAdminToken(ctx context.Context) error {
	var t api.NewAccessToken
	request := changeAccess(http.MethodPost, "tokens", c.newTokenRequest(access.NodeAdmin, string(access.Admin)))
	if _, err := c.Ask(ctx, request, &t); err != nil {
		return err
	}
	// The id comes first, because the token exists even if it cannot be stored.
	fmt.Fprintf(c.Stderr, "created token %s; earlier admin tokens stay valid: "+
		"find a lost one with \"lockd access list\", and revoke it\n", t.ID)
	if err := datadir.WriteAdminToken(c.DataDir, t.Token); err != nil {
		return err
	}
	if found, _ := connect.FindDataDir(); c.DataDir != found {
		fmt.Fprintln(c.Stderr, "other commands use the new token only if LOCKD_DATA_DIR names its directory")
	}
	_, err := fmt.Fprintf(c.Stdout, "%s has a new admin token, until %s\n",
		filepath.Join(c.DataDir, datadir.AdminToken), t.ExpiresAt.Format(cli.ExpiryFormat))
	return err
}
