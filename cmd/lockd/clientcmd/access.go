package clientcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
)

// accessCall is a call of lockd access.
type accessCall struct {
	call
	ttl   time.Duration
	grace time.Duration
	uses  int
	yes   bool
}

// accessCommand is lockd access: it shows or changes tokens and rules.
func accessCommand() *cobra.Command {
	c := new(accessCall)
	cmd := c.verb("access", "manage access tokens, rules and the cluster's CA", noArgsOrHelp, c.listAccess)
	cmd.Long = accessHelp
	f := cmd.PersistentFlags()
	c.bindFlags(f)
	f.StringVar(&c.dataDir, "data-dir", "",
		"data `directory` of a node on this machine, to use its admin socket instead of a token; default for "+
			"recover and enable: LOCKD_DATA_DIR, else ./lockd-data")
	f.DurationVar(&c.ttl, "ttl", 0, "token, invite: `time` until it expires; default: 2160h for a token, 1h for an invitation")
	f.IntVar(&c.uses, "uses", 1, "invite: `number` of nodes that can join with the invitation")
	cli.RefuseZero(f, "ttl", "give a time such as 24h, or leave the flag out for the default")
	cli.RefuseZero(f, "uses", "no node could join")
	f.DurationVar(&c.grace, "grace", time.Hour, "rotate, rotate-lease-key: `time` until the old token or key expires")
	f.BoolVar(&c.yes, "yes", false, "enable: skip the confirmation prompt")
	recoverToken := c.verb("recover", "create a new admin token, given access to a node's data directory",
		cli.NoArgs, c.recoverAdminToken)
	enable := c.verb("enable", "turn on access control in an open cluster, permanently", cli.NoArgs, c.secureCluster)
	findNode := func(*cobra.Command, []string) { c.dataDir = cmp.Or(c.dataDir, datadir.Find()) }
	recoverToken.PreRun, enable.PreRun = findNode, findNode
	cmd.AddCommand(recoverToken, enable,
		c.verb("list", "list tokens and rules (the default)", cli.NoArgs, c.listAccess),
		c.verb("token NAME RULE...", "create a token with these rules and print it",
			cobra.MinimumNArgs(2), c.createToken),
		c.verb("revoke ID", "revoke a token", cobra.ExactArgs(1), c.revokeToken),
		c.verb("rotate ID", "replace a token and print the new one", cobra.ExactArgs(1), c.rotateToken),
		c.verb("rotate-lease-key", "replace the key that signs leases", cli.NoArgs, c.rotateLeaseKey),
		c.verb("allow NAME [RULE...]", "set the rules for a client certificate's name, or for anyone",
			cobra.MinimumNArgs(1), c.setGrant),
		c.verb("can NAME VERB [TARGET]", "check whether a name has a permission, and show the rule",
			cobra.RangeArgs(2, 3), c.checkAccess),
		c.verb("invite NODE", "print the command that lets a new node join a secured cluster",
			cobra.ExactArgs(1), c.inviteNode),
		c.verb("ca", "print the cluster's CA certificate, for clients", cli.NoArgs, c.printAuthorities),
		c.verb("rotate-authority", "replace the CA that signs the nodes' certificates", cli.NoArgs, c.rotateAuthority))
	return cmd
}

// adminHTTPClient returns a client that sends all requests to the admin socket of a node.
func adminHTTPClient(dir string) *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "unix", filepath.Join(dir, datadir.AdminSocket))
		if err != nil {
			return nil, fmt.Errorf("%w; name the directory of a running node with --data-dir", err)
		}
		return conn, nil
	}}}
}

// changeAccess returns a request that changes tokens or rules. Its key makes the retries of the client safe.
func changeAccess(method, path string, body any) client.Request {
	return client.Request{Method: method, Path: "/v1/access/" + path, IdempotencyKey: rand.Text(), Body: body}
}

func (c *accessCall) graceBody() any { return map[string]string{"grace": c.grace.String()} }

func (c *accessCall) listAccess(ctx context.Context) error {
	return show(ctx, &c.call, client.Request{Path: "/v1/access"}, func(out io.Writer, p *api.AccessPolicy) {
		if !p.Secured {
			fmt.Fprint(out, "the cluster is open: everybody may do everything\n\n")
		}
		var rows [][]string
		for _, t := range p.Tokens {
			expiry := t.ExpiresAt.Format("2006-01-02 15:04")
			if time.Now().After(t.ExpiresAt.Time) {
				expiry = "expired"
			}
			rows = append(rows, []string{t.Name, t.ID, expiry, strings.Join(t.Rules, " ")})
		}
		for _, g := range p.Grants {
			rows = append(rows, []string{g.Name, "", "", strings.Join(g.Rules, " ")})
		}
		writeTable(out, "NAME TOKEN EXPIRES RULES", rows)
	})
}

// expiryFormat is the form in which the ends of tokens and invitations are shown.
const expiryFormat = "2006-01-02 15:04 MST"

// showNewToken prints a token alone on stdout, for scripts, and the rest on stderr.
func (c *accessCall) showNewToken(ctx context.Context, path string, body any) error {
	return show(ctx, &c.call, changeAccess(http.MethodPost, path, body), func(out io.Writer, t *api.NewAccessToken) {
		fmt.Fprintln(out, t.Token)
		fmt.Fprintf(c.Stderr, "token %s of %s, until %s; it is not shown again\n", t.ID, cli.SanitizeText(t.Name), t.ExpiresAt.Format(expiryFormat))
	})
}

func (c *accessCall) newTokenRequest(name string, rules ...string) *api.NewTokenRequest {
	return &api.NewTokenRequest{Name: name, Rules: rules, TTL: cmp.Or(c.ttl, access.DefaultTokenTTL).String()}
}

func (c *accessCall) createToken(ctx context.Context) error {
	return c.showNewToken(ctx, "tokens", c.newTokenRequest(c.Args[0], c.Args[1:]...))
}

func (c *accessCall) rotateToken(ctx context.Context) error {
	return c.showNewToken(ctx, "tokens/"+url.PathEscape(c.Args[0])+"/rotate", c.graceBody())
}

func (c *accessCall) rotateLeaseKey(ctx context.Context) error {
	return show(ctx, &c.call, changeAccess(http.MethodPost, "rotate-lease-key", c.graceBody()), func(out io.Writer, r *api.LeaseKeyRotation) {
		fmt.Fprintf(out, "the new lease key is known to %s; the old one is accepted for %v\n", strings.Join(r.Nodes, ", "), c.grace)
	})
}

func (c *accessCall) revokeToken(ctx context.Context) error {
	return show(ctx, &c.call, changeAccess(http.MethodDelete, "tokens/"+url.PathEscape(c.Args[0]), nil), func(out io.Writer, r *api.AccessRevocation) {
		fmt.Fprintf(out, "%s is refused by %s\n", r.ID, strings.Join(r.Nodes, ", "))
	})
}

func grantRequest(name string, rules ...string) client.Request {
	return changeAccess(http.MethodPut, "grants/"+url.PathEscape(name), map[string][]string{"rules": append([]string{}, rules...)})
}

func (c *accessCall) setGrant(ctx context.Context) error {
	return show(ctx, &c.call, grantRequest(c.Args[0], c.Args[1:]...), func(out io.Writer, g *api.AccessGrant) {
		if len(g.Rules) == 0 {
			fmt.Fprintf(out, "%s has no rules\n", cli.SanitizeText(g.Name))
			return
		}
		fmt.Fprintf(out, "%s has the rules %s\n", cli.SanitizeText(g.Name), strings.Join(g.Rules, ", "))
	})
}

// checkAccess exits with cli.ExitFailed if the answer is no.
func (c *accessCall) checkAccess(ctx context.Context) error {
	q := url.Values{"name": {c.Args[0]}, "needs": {strings.Join(c.Args[1:], ":")}}
	var a api.AccessCheck
	answer, err := c.ask(ctx, client.Request{Path: "/v1/access/check?" + q.Encode()}, &a)
	if err != nil {
		return err
	}
	text := "no"
	if a.Allowed {
		text = "yes, by the rule " + a.Rule
	}
	if err = c.print(answer, func(out io.Writer) { fmt.Fprintln(out, text) }); err == nil && !a.Allowed {
		return cli.StatusError{Status: cli.ExitFailed}
	}
	return err
}

// recoverAdminToken makes a new admin token through the admin socket, and stores it where the
// commands on this machine find it.
func (c *accessCall) recoverAdminToken(ctx context.Context) error {
	var t api.NewAccessToken
	if _, err := c.ask(ctx, changeAccess(http.MethodPost, "tokens", c.newTokenRequest("admin", "admin")), &t); err != nil {
		return err
	}
	if err := datadir.WriteAdminToken(c.dataDir, t.Token); err != nil {
		return err
	}
	_, err := fmt.Fprintf(c.Stdout, "%s has a new admin token, until %s\n", filepath.Join(c.dataDir, datadir.AdminToken), t.ExpiresAt.Format(expiryFormat))
	return err
}

// secureCluster makes the cluster ask every caller for a rule. It makes an admin token before,
// so that its user is not locked out.
func (c *accessCall) secureCluster(ctx context.Context) error {
	var cluster api.Cluster
	if err := c.read(ctx, "/v1/cluster", &cluster); err != nil {
		return err
	}
	names := make([]string, 0, len(cluster.Nodes))
	for _, n := range cluster.Nodes {
		names = append(names, n.Name)
	}
	if !c.yes {
		fmt.Fprintf(c.Stderr, "%s will get certificates, and refuse every client without a token or a rule, for good. Until all nodes have one, no other node can join. Type yes to go on: ", strings.Join(names, ", "))
		var answer string
		if fmt.Scanln(&answer); answer != "yes" { // an error leaves no answer
			return errors.New("nothing was changed")
		}
	}
	if err := c.recoverAdminToken(ctx); err != nil {
		return err
	}
	if err := c.keepLocksOfAnyone(ctx); err != nil {
		return err
	}
	var policy api.AccessPolicy
	if _, err := c.ask(ctx, changeAccess(http.MethodPost, "secure", nil), &policy); err != nil {
		return err
	}
	if policy.Authorities != "" {
		if err := c.replaceFirstKeys(ctx); err != nil {
			return err
		}
	}
	_, err := fmt.Fprint(c.Stdout, "the cluster is secured, but clients without a token may still take locks\n"+
		"when all clients use https:// and a token, end that with: lockd access allow anyone\n")
	return err
}

// keepLocksOfAnyone lets clients go on that have no token yet. They would lose their locks.
func (c *accessCall) keepLocksOfAnyone(ctx context.Context) error {
	var p api.AccessPolicy
	if err := c.read(ctx, "/v1/access", &p); err != nil {
		return err
	}
	if p.Secured || slices.ContainsFunc(p.Grants, func(g api.AccessGrant) bool { return g.Name == access.Anyone }) {
		return nil
	}
	_, err := c.ask(ctx, grantRequest(access.Anyone, "lock"), nil)
	return err
}

const (
	// certificatesTimeout is how long secureCluster waits until all nodes have certificates.
	certificatesTimeout      = 30 * time.Second
	certificatesPollInterval = 20 * time.Millisecond
)

// replaceFirstKeys replaces the authority and the lease key as soon as the nodes encrypt their
// connections. The first ones have crossed the network in plain text.
func (c *accessCall) replaceFirstKeys(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, certificatesTimeout)
	defer cancel()
	for {
		_, err := c.ask(ctx, changeAccess(http.MethodPost, "rotate-authority", nil), nil)
		if err == nil {
			break
		}
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != api.ProblemCode(api.ChangeConflict) {
			return err
		}
		select {
		case <-time.After(certificatesPollInterval):
		case <-ctx.Done():
			return fmt.Errorf("the cluster is secured, but %w; after that, run \"lockd access rotate-authority\" and \"lockd access rotate-lease-key\"", err)
		}
	}
	c.grace = maxHold // the longest TTL that a lease can have, so that no client loses its locks
	_, err := c.ask(ctx, changeAccess(http.MethodPost, "rotate-lease-key", c.graceBody()), nil)
	return err
}

// inviteNode prints the command that starts a new node of a secured cluster.
func (c *accessCall) inviteNode(ctx context.Context) error {
	body := &api.InvitationRequest{Node: c.Args[0], Uses: c.uses, TTL: cmp.Or(c.ttl, time.Hour).String()}
	return show(ctx, &c.call, changeAccess(http.MethodPost, "invitations", body), func(out io.Writer, i *api.Invitation) {
		name, hint := i.Node, ""
		if strings.HasSuffix(name, "*") { // the shell would expand it
			name, hint = "NAME", fmt.Sprintf("NAME is that of the new node, like %s. ", i.Node)
		}
		fmt.Fprintf(out, "lockd serve --secure --name %s --listen :8080 --peer-listen ADDRESS:7080 --join %s --invitation %s\n", name, strings.Join(i.Join, ","), i.Invitation)
		fmt.Fprintf(c.Stderr, "%sADDRESS is that of the new machine, as the other nodes see it. The invitation ends at %s.\n", hint, i.ExpiresAt.Format(expiryFormat))
	})
}

func (c *accessCall) printAuthorities(ctx context.Context) error {
	var p api.AccessPolicy
	answer, err := c.ask(ctx, client.Request{Path: "/v1/access"}, &p)
	if err == nil && p.Authorities == "" {
		err = errors.New("the cluster has no authority of its own")
	}
	if err != nil {
		return err
	}
	return c.print(answer, func(out io.Writer) { io.WriteString(out, p.Authorities) })
}

func (c *accessCall) rotateAuthority(ctx context.Context) error {
	return show(ctx, &c.call, changeAccess(http.MethodPost, "rotate-authority", nil), func(out io.Writer, _ *api.AccessPolicy) {
		fmt.Fprintln(out, "the cluster has a new authority; the old one is refused when all nodes have new certificates. Clients need the result of: lockd access ca")
	})
}
