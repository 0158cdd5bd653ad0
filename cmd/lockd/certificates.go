package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"lockd/cmd/lockd/datadir"
	"lockd/consensus/transport"
	"lockd/metrics"
	"lockd/sharding"

	"github.com/rs/zerolog"
)

// servesIssuedCertificate reports whether clients get a certificate that lockd has issued, with the cluster's own
// authority or with --peer-ca-key.
func (c Config) servesIssuedCertificate() bool {
	return c.Secure && c.TLS.Cert == "" && c.TLS.PeerCert == ""
}

// certificateHosts returns the names and addresses for which the cluster's authority issues the
// certificate of this node.
func (c Config) certificateHosts(listen string) []string {
	hosts := append(c.ownHostnames(listen), c.Addrs.AllowedHosts...)
	if name, err := os.Hostname(); err == nil {
		hosts = append(hosts, name)
	}
	hosts = append(hosts, "localhost", "127.0.0.1", "::1")
	hosts = slices.DeleteFunc(hosts, isUncertifiable)
	for i, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			hosts[i] = ip.String() // as certificates show it
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

func isUncertifiable(host string) bool { return isWildcard(host) || !isASCII(host) }

// observeCertificate returns a function for sharding.CertificateConfig.OnChange. It keeps the file for
// clients on this machine up to date, and adds the metrics of the certificates.
func observeCertificate(c Config, logger zerolog.Logger, m *metrics.Metrics) func(*transport.Certificates, []byte) {
	var addMetrics sync.Once
	return func(issued *transport.Certificates, authorities []byte) {
		c.writeAuthorities(authorities, logger)
		addMetrics.Do(func() {
			m.AddCertificate("peer", issued.ExpiresAt)
			m.AddCertificate("ca", issued.AuthorityExpiresAt)
		})
	}
}

// certificatePatience bounds awaitServedCertificate. A node that has a new host name can need its peers for a new
// certificate, and they may be started only after this node has reported that it is ready.
const certificatePatience = 30 * time.Second

// awaitServedCertificate waits until clients can connect to a node that has a certificate of the cluster's CA, and
// ca.pem is written. The first node of a cluster has neither until it has created the CA. One of several founders does
// not wait, because it depends on the others.
func awaitServedCertificate(ctx context.Context, failed <-chan struct{}, c Config, node *sharding.Node) {
	if !c.servesIssuedCertificate() || len(c.Cluster.Nodes) > 1 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, certificatePatience)
	defer cancel()
	for {
		if _, err := node.ServedCertificate(); err == nil {
			return
		}
		select {
		case <-time.After(readyPollInterval):
		case <-failed:
			return
		case <-ctx.Done():
			return
		}
	}
}

// writeAuthorities replaces the file for clients on this machine, if they get a certificate of these CAs.
func (c Config) writeAuthorities(authorities []byte, logger zerolog.Logger) {
	if !c.servesIssuedCertificate() {
		return
	}
	if err := datadir.ReplaceFile(filepath.Join(c.DataDir, datadir.Authorities), authorities); err != nil {
		logger.Warn().Err(err).Msg("cannot write the certificate of the cluster's authority for clients on this machine")
	}
}

// removeAuthorities deletes the file for clients on this machine if they get no certificate of
// the cluster's authority.
func (c Config) removeAuthorities() error {
	if c.servesIssuedCertificate() {
		return nil
	}
	if err := os.Remove(filepath.Join(c.DataDir, datadir.Authorities)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// isASCII reports whether a certificate can have a name. Others are written with "xn--".
func isASCII(name string) bool {
	return !strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII })
}

// checkPeerCertificate reports the faults in the settings of TLS between nodes.
func (c Config) checkPeerCertificate(report reportFunc) {
	if c.TLS.PeerCAKey != "" {
		c.checkSharedCA(report)
		return
	}
	usesTLS := c.TLS.PeerCert+c.TLS.PeerKey+c.TLS.PeerCA != "" || len(c.TLS.PeerNames) > 0
	for _, file := range []struct{ setting, path string }{{"peer-cert", c.TLS.PeerCert}, {"peer-key", c.TLS.PeerKey}, {"peer-ca", c.TLS.PeerCA}} {
		if usesTLS && file.path == "" {
			report(file.setting, "no file; TLS between nodes needs peer-cert, peer-key and peer-ca, or peer-ca and "+
				"peer-ca-key")
		}
	}
	for _, pattern := range c.TLS.PeerNames {
		if err := transport.CheckNamePattern(pattern); err != nil {
			report("peer-names", "%v", err)
		}
	}
}

// openPeerCertificates returns the certificates for connections between nodes, or nil without --peer-cert.
func openPeerCertificates(c Config, logger zerolog.Logger, m *metrics.Metrics) (*transport.Certificates, error) {
	if c.TLS.PeerCert == "" {
		return nil, nil
	}
	certificates, err := transport.LoadCertificates(c.peerCertificateConfig(logger))
	if err != nil {
		return nil, fmt.Errorf("certificate for connections between nodes: %w", err)
	}
	m.AddCertificate("peer", certificates.ExpiresAt)
	return certificates, nil
}

func (c Config) peerCertificateConfig(logger zerolog.Logger) transport.CertificateConfig {
	return transport.CertificateConfig{
		NodeName: c.Name, CertificateFile: c.TLS.PeerCert, KeyFile: c.TLS.PeerKey, AuthorityFile: c.TLS.PeerCA,
		NamePatterns: c.TLS.PeerNames, Logger: logger,
	}
}
