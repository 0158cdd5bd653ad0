package main

import (
	"fmt"
	"io"
	"path/filepath"
	"time"

	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/datadir"
	"lockd/sharding"
)

// reportAccess writes the CA certificate of a restored secured cluster, and says how clients and the operator get in.
func (r *restoreOptions) reportAccess(stdout io.Writer, restored sharding.RestoreSummary) error {
	for _, t := range restored.Tokens {
		if time.Now().After(t.ExpiresAt) {
			continue
		}
		fmt.Fprintf(stdout, "The token %s of %s is valid again, also if it was revoked since. "+
			"Revoke it with: lockd access revoke %s\n", t.ID, cli.SanitizeText(t.Name), t.ID)
	}
	for _, i := range restored.Issuers {
		name := cli.SanitizeText(i.Name)
		fmt.Fprintf(stdout, "The issuer %s (%s) is trusted again, also if it was removed or changed since. "+
			"Remove it with: lockd access issuer remove %s\n", name, cli.SanitizeText(i.URL), name)
	}
	if !restored.IsSecured {
		return nil
	}
	fmt.Fprintf(stdout, "The directory has no admin token. Use an earlier one, or write one while the node runs: "+
		"lockd access recover --data-dir %s\n", cli.QuoteWord(r.config.DataDir))
	if r.config.TLS.Cert != "" || r.config.TLS.PeerCert != "" {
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
			"data. Clients cannot connect until you give them %s as LOCKD_CACERT, unless you serve them a "+
			"certificate of your own with --tls-cert.\n", path)
	}
	return nil
}

// printNextSteps prints the commands that serve the restored cluster and add nodes to it.
func (r *restoreOptions) printNextSteps(stdout io.Writer, restored sharding.RestoreSummary) {
	serve, join := "lockd serve", "lockd help serve, --join"
	if restored.IsSecured {
		serve += " --secure"
	}
	if restored.IsSecured && r.config.TLS.PeerCert == "" {
		join = "lockd access invite NODE"
	}
	c := r.config
	fmt.Fprintf(stdout, "Leases begin with their full TTL when it is served: "+
		"%s --name %s --data-dir %s --listen %s --peer-listen %s\n",
		serve, c.Name, cli.QuoteWord(c.DataDir), cli.QuoteWord(c.Addrs.Listen), cli.QuoteWord(c.Addrs.PeerListen))
	isJoinedByName := len(c.Cluster.Nodes) > 1 && (!restored.IsSecured || c.TLS.PeerCert != "")
	if isJoinedByName {
		fmt.Fprintln(stdout, "When it is ready, start the other nodes of --cluster one at a time, with empty "+
			"directories. They join it. Two that start while it is down would create another cluster.")
		return
	}
	fmt.Fprintf(stdout, "Other nodes join it, with empty directories: %s\n", join)
}
