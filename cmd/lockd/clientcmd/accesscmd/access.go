// Package accesscmd is lockd access, which manages the access tokens, rules, issuers and the CA of a cluster. It also
// has the end of lockd init and lockd join, which invites further nodes.
package accesscmd

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/cmdline"
)

// accessCall is a call of lockd access.
type accessCall struct {
	connect.Command
	ttl   time.Duration
	grace time.Duration
	uses  int
	yes   bool

	saveDir        string
	route          *clientRoute // what --save writes beside the token
	keepsAddresses bool         // the addresses in saveDir stay as they are
	savedTokenHash string       // of another user's token in saveDir: see checkRecipient

	oldTokenLeft time.Duration // for how long the token that --save replaces keeps working
}

// Command is lockd access: it shows or changes tokens and rules.
func Command() *cobra.Command {
	c := new(accessCall)
	cmd := c.Verb("access", "manage access tokens, rules and the cluster's CA", cli.NoArgsOrHelp, c.listAccess)
	cmd.Long = accessHelp
	f := cmd.PersistentFlags()
	c.BindFlags(f)
	f.StringVar(&c.DataDir, "data-dir", "",
		"data `directory` of a node on this machine; the command then uses the node's admin socket, and "+
			"needs no access token. For recover and enable, the default is LOCKD_DATA_DIR, else ./lockd-data "+
			"if a node runs in it, else /var/lib/lockd")
	f.DurationVar(&c.ttl, "ttl", 0,
		"for token, rotate, invite, recover and enable: `time` until the new access token or invitation expires. "+
			"By default, an invitation lasts 1h, an admin token 90d, and any other access token until it is "+
			"revoked; rotate keeps the old token's --ttl")
	f.IntVar(&c.uses, "uses", 1, "for invite: `number` of nodes that can join with the invitation")
	cli.RefuseZero(f, "ttl", "give a time such as 24h, or leave the flag out for the default")
	cli.RefuseZero(f, "uses", "no node could join")
	f.DurationVar(&c.grace, "grace", time.Hour,
		"for rotate and rotate-lease-key: `time` for which the old access token or key keeps working")
	f.StringVar(&c.saveDir, "save", "", "for token and rotate: write the access token, the CA's certificate and "+
		"the nodes' addresses into this `directory`, which a client names in LOCKD_CLIENT_DIR")
	cmdline.RecordUses(f, "save")
	f.BoolVar(&c.yes, "yes", false, "for enable: skip the confirmation prompt")
	recoverToken := c.Verb("recover", "create a new admin token, given access to a node's data directory",
		cli.NoArgs, c.recoverAdminToken)
	enable := c.Verb("enable", "turn on access control in an open cluster, permanently", cli.NoArgs, c.secureCluster)
	allow := c.Verb("allow NAME [RULE...]", "replace the rules for a name in a certificate or JWT, or for anyone",
		cobra.MinimumNArgs(1), c.setGrant)
	allow.Long = allowHelp
	token := c.Verb("token NAME RULE...", "create an access token with these rules and print it",
		cobra.MinimumNArgs(2), c.createToken)
	token.Long = `Create an access token and print it. "lockd help access" explains the rules.

The token lasts until it is revoked, or for 90 days if it has the rule admin. Give a person's token
a --ttl, so that it ends even if nobody remembers to revoke it.` + saveHelp
	rotate := c.Verb("rotate ID", "replace an access token and print the new one", cobra.ExactArgs(1), c.rotateToken)
	rotate.Long = `Replace an access token and print the new one. The old one expires after --grace at the latest.

The new token has the same name, rules and --ttl. Without a --ttl here or on the old token, it lasts
until it is revoked, or for 90 days if it has the rule admin.` + rotateSaveHelp
	export := c.Verb("export", "print the stored issuers and rules as an access file", cli.NoArgs, c.exportAccess)
	export.Long = exportHelp
	cmd.AddCommand(recoverToken, enable, export,
		c.Verb("list", "list access tokens and rules (the default)", cli.NoArgs, c.listAccess),
		token,
		c.Verb("revoke ID", "revoke an invitation or an access token", cobra.ExactArgs(1), c.revoke),
		rotate,
		c.Verb("rotate-lease-key", "replace the key that signs leases", cli.NoArgs, c.rotateLeaseKey),
		allow,
		c.Verb("whoami", "show your name, how you have proven it, and your rules", cli.NoArgs, c.showCaller),
		c.Verb("can NAME VERB [TARGET]", "check whether a name has a permission, and show the rule",
			cobra.RangeArgs(2, 3), c.checkAccess),
		c.issuerCommand(),
		c.Verb("invite NODE", "print the command that lets a new node join a secured cluster",
			cobra.ExactArgs(1), c.inviteNode),
		c.Verb("ca", "print the cluster's CA certificate, for clients", cli.NoArgs, c.printCA),
		c.Verb("rotate-authority", "replace the CA that signs the nodes' certificates", cli.NoArgs, c.rotateAuthority))
	c.checkFlagsFirst(cmd)
	return cmd
}

// changeAccess returns a request that changes tokens or rules. Its key makes the retries of the client safe.
func changeAccess(method, path string, body any) client.Request {
	return client.Request{Method: method, Path: "/v1/access/" + path, IdempotencyKey: rand.Text(), Body: body}
}

func (c *accessCall) graceBody() map[string]string {
	return map[string]string{"grace": c.grace.String()}
}

func (c *accessCall) rotateLeaseKey(ctx context.Context) error {
	request := changeAccess(http.MethodPost, "rotate-lease-key", c.graceBody())
	err := c.Show(ctx, request, func(out io.Writer, r *api.LeaseKeyRotation) {
		fmt.Fprintf(out, "the new lease key is known to %s; the old one is accepted for %v\n",
			strings.Join(r.Nodes, ", "), c.grace)
	})
	if err == nil && c.grace >= api.LongLeaseValidity { // a cluster with a long lease refuses a shorter grace
		c.warnOfLongLeases()
	}
	return err
}

// warnOfLongLeases follows a rotation of the lease key. No process renews a long lease, so none fetches its secret.
func (c *accessCall) warnOfLongLeases() {
	fmt.Fprintf(c.Stderr, "Warning: any long lease keeps its locks, but after %v only force ends one that has not "+
		"fetched its new secret with lockd keepalive --print-lease.\n", c.grace)
}

func (c *accessCall) rotateAuthority(ctx context.Context) error {
	return c.Show(ctx, changeAccess(http.MethodPost, "rotate-authority", nil), func(out io.Writer, _ *api.AccessPolicy) {
		fmt.Fprintln(out, "the cluster has a new authority; the old one is refused when all nodes have new certificates. Clients need the result of: lockd access ca")
	})
}

const accessHelp = `Manage who may do what in a secured cluster: access tokens, rules and the cluster's CA.

A rule allows one kind of request. Write it as VERB, VERB:NAMESPACE or VERB:NAMESPACE/LOCK. Either
name may end with "*". A caller may do whatever at least one of its rules allows. The verbs are:

    read     read and watch locks, leases and the cluster's status
    lock     acquire locks, and read them
    force    take locks away from their holders, and read them
    operate  change the cluster, and read its status
    backup   download backups
    metrics  read metrics
    admin    everything, including changing access tokens and rules`
