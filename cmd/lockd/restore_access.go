package main

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/access"
	"lockd/sharding"
)

// reportCA writes the CA certificate of a restored secured cluster, and says whether clients need it.
func (r *restoreOptions) reportCA(stdout io.Writer, restored sharding.RestoreSummary) error {
	if !restored.IsSecured || r.config.TLS.Cert != "" || r.config.TLS.PeerCA != "" {
		return nil // clients get no certificate of the cluster's CA
	}
	path := filepath.Join(r.config.DataDir, datadir.Authorities)
	if err := datadir.ReplaceFile(path, restored.CACertificate); err != nil {
		return fmt.Errorf("the cluster is restored, but its CA certificate is not written; lockd serve --secure "+
			"tries again: %w", err)
	}
	if restored.KeepsClientTrust {
		fmt.Fprintf(stdout, "Clients can keep their ca.pem: the old CA has signed the new one, which refuses the old "+
			"nodes. Give them %s before you next rotate the CA.\n", path)
	} else {
		fmt.Fprintf(stdout, "Warning: the cluster has a new CA, because the key of the old one is not in the restored "+
			"data. Clients cannot connect until you give them %s: copy it into each client's directory "+
			"(LOCKD_CLIENT_DIR), or over the file in LOCKD_CACERT. They need no new file if you serve them a "+
			"certificate of your own with --tls-cert.\n", path)
	}
	return nil
}

// reportAdminToken writes the new admin token, and lists the dropped tokens. It runs only after the restore has
// succeeded, because a directory that was refused may have the token of a working cluster.
func (r *restoreOptions) reportAdminToken(stdout io.Writer, restored sharding.RestoreSummary) error {
	if restored.AdminToken == "" {
		return nil
	}
	if dropped := describeUnexpiredTokens(restored.DroppedTokens); len(dropped) > 0 {
		printEntries(stdout, "These tokens are dropped, because they have the rule admin, operate, force or backup, and "+
			"the data cannot show whether they were revoked since. Give new ones to those who still need them, such "+
			"as the backup job:", dropped)
	}
	if err := datadir.WriteAdminToken(r.config.DataDir, restored.AdminToken); err != nil {
		return fmt.Errorf("the cluster is restored, but its admin token is not written; restore again into an empty "+
			`directory, or run "lockd access recover" when the node runs: %w`, err)
	}
	fmt.Fprintf(stdout, "The only admin token is the new one in %s.\n",
		filepath.Join(r.config.DataDir, datadir.AdminToken))
	return nil
}

func describeUnexpiredTokens(tokens []access.Token) (entries []string) {
	for _, t := range tokens {
		if time.Now().Before(t.ExpiresAt) {
			rules := strings.Join(t.Rules.Strings(), " ")
			entries = append(entries, fmt.Sprintf("token %s of %s: %s", t.ID, t.Name, rules))
		}
	}
	return entries
}

func printEntries(stdout io.Writer, heading string, entries []string) {
	fmt.Fprintln(stdout, heading)
	for _, entry := range entries {
		fmt.Fprintf(stdout, "  %s\n", cli.SanitizeText(entry))
	}
}

// printRestoredAccess lists everything that lets a caller in. The source cannot show what was revoked after it was
// written, so only the operator can tell which entries must go again.
func (r *restoreOptions) printRestoredAccess(stdout io.Writer, restored sharding.RestoreSummary) {
	entries := describeUnexpiredTokens(restored.Tokens)
	if r.config.AccessFile != "" {
		fmt.Fprintf(stdout, "The issuers, the rules of names and the declared access tokens come from %s.\n",
			r.config.AccessFile)
		if len(entries) > 0 {
			printEntries(stdout, "These stored tokens work again. If you have since revoked one, do so again with "+
				`"lockd access revoke ID":`, entries)
		}
		return
	}
	for _, i := range restored.Issuers {
		entries = append(entries, fmt.Sprintf("issuer %s: %s", i.Name, i.URL))
	}
	for _, g := range restored.Grants {
		entries = append(entries, fmt.Sprintf("rules of %s: %s", g.Name, strings.Join(g.Rules.Strings(), " ")))
	}
	if len(entries) == 0 {
		return
	}
	printEntries(stdout, "The restored data allows this access:", entries)
	fmt.Fprintf(stdout, "If you have since revoked, removed or changed any of it, do so again when the node runs, with "+
		`"lockd access revoke ID", "lockd access issuer remove NAME" or "lockd access allow NAME" with the rules `+
		"that it should have, or none. Check the result with: lockd access list --data-dir %s\n",
		cli.QuoteWord(r.config.DataDir))
}

// printNextSteps prints the commands that serve the restored cluster and add nodes to it.
func (r *restoreOptions) printNextSteps(stdout io.Writer, restored sharding.RestoreSummary) {
	c := r.config
	switch {
	case r.loan != nil:
		fmt.Fprintln(stdout, "The node now starts with the restored data, and its leases begin with their full TTL. "+
			"To restore again, first empty the data directories of all nodes.")
	case c.needsPermission(): // the command below would lack the CA or the rules
		fmt.Fprintln(stdout, "Leases begin with their full TTL when it is served: start the node with the settings "+
			"that you gave to this command. It needs no create-until.")
	default:
		serve := "lockd serve"
		if restored.IsSecured {
			serve += " --secure"
		}
		fmt.Fprintf(stdout, "Leases begin with their full TTL when it is served: "+
			"%s --name %s --data-dir %s --listen %s --peer-listen %s\n",
			serve, c.Name, cli.QuoteWord(c.DataDir), cli.QuoteWord(c.Addrs.Listen), cli.QuoteWord(c.Addrs.PeerListen))
	}
	switch {
	case restored.IsSecured && c.TLS.PeerCA == "":
		fmt.Fprintln(stdout, "Other nodes join it, with empty directories: lockd access invite NODE")
	case len(c.Cluster.Nodes) <= 1:
		fmt.Fprintln(stdout, "Other nodes join it, with empty directories: lockd help serve, --join")
	case r.loan != nil:
		fmt.Fprintln(stdout, "The other nodes join it by themselves. This shows when they have: lockd cluster status")
	default:
		fmt.Fprintln(stdout, "When it is ready, start the other nodes of --cluster with empty directories. "+
			"They join it.")
	}
}
