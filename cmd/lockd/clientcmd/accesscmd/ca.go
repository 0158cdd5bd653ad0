package accesscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"lockd/api"
	"lockd/client"
	"lockd/cmd/lockd/clientcmd/connect"
)

var errUnknownCA = errors.New("the cluster has no CA of its own: its clients need the certificate of the CA that has " +
	"signed the nodes' certificates; if you have that file, name it in LOCKD_CACERT")

// printCA is lockd access ca.
func (c *accessCall) printCA(ctx context.Context) error {
	var policy api.AccessPolicy
	response, err := c.Ask(ctx, client.Request{Path: "/v1/access"}, &policy)
	if err != nil {
		return err
	}
	writeCA := func(out io.Writer) { io.WriteString(out, policy.Authorities) }
	if policy.Authorities != "" {
		return c.Print(response, writeCA)
	}
	if policy.Authorities, err = c.findOperatorsCA(ctx); err != nil {
		return err
	}
	return c.Print(&policy, writeCA)
}

// findOperatorsCA returns the certificates with which this command verifies the nodes, as PEM.
func (c *accessCall) findOperatorsCA(ctx context.Context) (string, error) {
	certificates, err := c.readCallersCA()
	if err != nil {
		return "", err
	}
	if len(certificates) == 0 {
		return "", errUnknownCA
	}
	// A response through the admin socket does not prove that the file belongs to this cluster.
	lacksTLS := func(addr connect.Address) bool { return !addr.IsHTTPS() }
	if slices.ContainsFunc(c.Nodes.Addrs, lacksTLS) {
		route, err := c.findClientRoute(ctx)
		if err != nil {
			return "", err
		}
		if route.doubt != nil {
			return "", fmt.Errorf("the cluster has no CA of its own, and the CA that this command trusts verifies "+
				"no node: %w", route.doubt)
		}
	}
	return string(certificates), nil
}
