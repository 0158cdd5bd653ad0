package accesscmd

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"lockd/api"
	"lockd/cmd/lockd/cli"
	"lockd/cmd/lockd/clientcmd/connect"
	"lockd/cmd/lockd/datadir"
	"lockd/internal/pki"
)

// clientRoute is how a client reaches the nodes, and verifies them. The caller of --save is often root on a node, whose
// loopback address or admin socket is of no use on other hosts.
type clientRoute struct {
	addrs []string
	ca    []byte // PEM; nil for the system's CAs
	doubt error  // why no node could be verified in this way from here
}

// findClientRoute returns the caller's own route if it differs from the advertised one, as behind a proxy.
func (c *accessCall) findClientRoute(ctx context.Context) (*clientRoute, error) {
	var cluster api.Cluster
	if err := c.Read(ctx, "/v1/cluster", &cluster); err != nil {
		return nil, err
	}
	var hosts []string
	for _, n := range cluster.Nodes {
		if n.Listen != "" {
			hosts = append(hosts, n.Listen)
		}
	}
	ca, err := c.readCallersCA()
	if err != nil {
		return nil, err
	}
	isDetour := func(addr connect.Address) bool {
		return addr.IsElsewhere() && !slices.Contains(hosts, strings.TrimPrefix(addr.String(), "https://"))
	}
	if len(hosts) == 0 || slices.ContainsFunc(c.Nodes.Addrs, isDetour) {
		return &clientRoute{addrs: c.Nodes.AddrTexts(), ca: ca}, nil
	}
	usesTLS := ca != nil || slices.ContainsFunc(c.Nodes.Addrs, connect.Address.IsHTTPS)
	if !usesTLS {
		if ca, err = c.findIssuingCA(ctx, hosts); err != nil {
			return nil, err
		}
	}
	route, scheme := &clientRoute{ca: ca, doubt: verifyAnyNode(ctx, hosts, ca)}, "https://"
	// Clients send a token over plain HTTP only to their own machine.
	lacksTLS := !usesTLS && route.doubt != nil && !errors.As(route.doubt, new(*tls.CertificateVerificationError))
	if lacksTLS && !slices.ContainsFunc(hosts, connect.IsElsewhere) {
		route.doubt, scheme = nil, "http://"
	}
	for _, host := range hosts {
		route.addrs = append(route.addrs, scheme+host)
	}
	return route, nil
}

// readCallersCA returns the certificates in the CA file that this command trusts, or nil. The cluster's own CA would be
// wrong behind a proxy, or with the operator's certificates.
func (c *accessCall) readCallersCA() ([]byte, error) {
	path := c.Nodes.Credentials.CACertFile
	if c.DataDir != "" {
		path = cmp.Or(connect.LocalNodeFile(c.DataDir, datadir.Authorities), path)
	}
	if path == "" {
		return nil, nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	certificates := pki.ReadableCertificates(text) // the file may also have the CA's key, which no client must get
	if len(certificates) == 0 {
		return nil, fmt.Errorf("%s has no certificate in PEM (read as UTF-8)", path)
	}
	return pki.EncodeCertificates(certificates...), nil
}

// findIssuingCA returns the cluster's own CA if the nodes present its certificates, or else nil. After lockd access
// enable they do, although they have not yet written ca.pem.
func (c *accessCall) findIssuingCA(ctx context.Context, hosts []string) ([]byte, error) {
	var policy api.AccessPolicy
	if err := c.Read(ctx, "/v1/access", &policy); err != nil {
		return nil, err
	}
	if ca := []byte(policy.Authorities); len(ca) > 0 && verifyAnyNode(ctx, hosts, ca) == nil {
		return ca, nil
	}
	return nil, nil
}

// verifyAnyNode returns nil if a TLS handshake with one of the hosts succeeds. Otherwise it prefers the error of a
// certificate to that of a node which is down.
func verifyAnyNode(ctx context.Context, hosts []string, ca []byte) error {
	dialer := tls.Dialer{Config: &tls.Config{MinVersion: tls.VersionTLS12}}
	if ca != nil {
		dialer.Config.RootCAs = x509.NewCertPool()
		dialer.Config.RootCAs.AppendCertsFromPEM(ca) // if there is none, the handshakes fail
	}
	var failure error
	for _, host := range hosts {
		ctx, cancel := context.WithTimeout(ctx, connect.ProbeTimeout)
		conn, err := dialer.DialContext(ctx, "tcp", host)
		cancel()
		if err == nil {
			conn.Close()
			return nil
		}
		if failure == nil || errors.As(err, new(*tls.CertificateVerificationError)) {
			failure = fmt.Errorf("%s: %w", host, err)
		}
	}
	return failure
}

// describe prints the addresses, and warns if they may not work. dir is where the route is saved.
func (r *clientRoute) describe(out io.Writer, dir string) {
	var shown []string
	for _, addr := range r.addrs {
		if u, err := url.Parse(addr); err == nil && u.User != nil {
			addr = u.Redacted()
		}
		shown = append(shown, cli.SanitizeText(addr))
	}
	fmt.Fprintf(out, "Clients will connect to %s. If they need other addresses, edit %s.\n",
		strings.Join(shown, ", "), filepath.Join(dir, connect.AddressesFileName))
	if r.doubt == nil {
		return
	}
	advice := "check the addresses"
	if errors.As(r.doubt, new(x509.UnknownAuthorityError)) {
		advice = "copy the certificate of the nodes' CA to " + filepath.Join(dir, connect.CAFileName)
	}
	fmt.Fprintf(out, "Warning: from this machine, the directory does not work yet (%s): %s.\n",
		cli.SanitizeText(r.doubt.Error()), advice)
}
