package accesscmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/cli"
	"lockd/internal/access"
)

// secureCluster makes the cluster ask every caller for a rule. It makes an admin token before,
// so that its user is not locked out.
func (c *accessCall) secureCluster(ctx context.Context) error {
	var cluster api.Cluster
	if err := c.Read(ctx, "/v1/cluster", &cluster); err != nil {
		return err
	}
	names := make([]string, 0, len(cluster.Nodes))
	for _, n := range cluster.Nodes {
		names = append(names, n.Name)
	}
	needsCertificate, err := c.requiresCertificate(ctx)
	if err != nil {
		return err
	}
	if needsCertificate {
		fmt.Fprintln(c.Stderr, "warning: a client whose certificate has no rule will lose its locks; "+
			`"lockd access allow NAME lock --data-dir DIR" gives it one`)
	}
	if !c.yes {
		fmt.Fprintf(c.Stderr, "%s will get certificates and check the rules of each caller, for good. Until all nodes "+
			"have a certificate, no other node can join. Type yes to go on: ", strings.Join(names, ", "))
		if cli.ReadYes(ctx, c.Stderr) != nil {
			return errors.New("nothing was changed; --yes skips the question")
		}
	}
	if err := c.recoverAdminToken(ctx); err != nil {
		return err
	}
	if !needsCertificate {
		if err := c.keepLocksOfAnyone(ctx); err != nil {
			return err
		}
	}
	var policy api.AccessPolicy
	if _, err := c.Ask(ctx, changeAccess(http.MethodPost, "secure", nil), &policy); err != nil {
		return err
	}
	if policy.Authorities != "" {
		if err := c.replaceFirstKeys(ctx); err != nil {
			return err
		}
	}
	if needsCertificate {
		_, err = fmt.Fprintln(c.Stdout, "the cluster is secured: clients with a certificate now need rules")
		return err
	}
	_, err = fmt.Fprint(c.Stdout, "the cluster is secured, but clients without a token may still acquire locks\n"+
		"when all clients use https:// and a token, end that with: lockd access allow anyone\n")
	return err
}

// requiresCertificate reports whether the cluster is open, but the node refuses anonymous callers because of its
// --client-ca. A rule for anyone would then let in callers that were kept out.
func (c *accessCall) requiresCertificate(ctx context.Context) (bool, error) {
	var p api.AccessPolicy
	if err := c.Read(ctx, "/v1/access", &p); err != nil || p.Secured {
		return false, err
	}
	var anonymous api.AccessCheckDetails
	if err := c.Read(ctx, "/v1/access/check?needs=lock&name="+access.Anyone, &anonymous); err != nil {
		return false, err
	}
	return !anonymous.Allowed, nil
}

// keepLocksOfAnyone lets clients go on that have no token yet. They would lose their locks.
func (c *accessCall) keepLocksOfAnyone(ctx context.Context) error {
	var p api.AccessPolicy
	if err := c.Read(ctx, "/v1/access", &p); err != nil {
		return err
	}
	if p.Secured || slices.ContainsFunc(p.Grants, func(g api.AccessGrant) bool { return g.Name == access.Anyone }) {
		return nil
	}
	_, err := c.Ask(ctx, grantRequest(access.Anyone, "lock"), nil)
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
		_, err := c.Ask(ctx, changeAccess(http.MethodPost, "rotate-authority", nil), nil)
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
	c.grace = api.MaxOrdinaryTTL // the longest that a response permits work, so that no client loses its locks
	_, err := c.Ask(ctx, changeAccess(http.MethodPost, "rotate-lease-key", c.graceBody()), nil)
	if err == nil {
		c.warnOfLongLeases()
	}
	return err
}
