package main

import (
	"context"
	"net"
	"slices"

	"lockd/consensus/transport"
	"lockd/internal/pki"
)

// With --peer-ca-key, every node has the key of the operator's CA and signs its own certificate. The key stays in its
// file: it is never part of the cluster's state, and so in no log and no backup.

// checkSharedCA reports the faults in the settings beside --peer-ca-key.
func (c Config) checkSharedCA(report reportFunc) {
	if c.TLS.PeerCA == "" {
		report("peer-ca", "no file; peer-ca-key needs the certificate of its CA")
	}
	if !c.Secure {
		report("peer-ca-key", "needs secure, because the node then serves only HTTPS")
	}
	const replaced = "leave it out: with peer-ca-key, the node signs its own certificate"
	if c.TLS.PeerCert != "" {
		report("peer-cert", replaced)
	}
	if c.TLS.PeerKey != "" {
		report("peer-key", replaced)
	}
	if len(c.TLS.PeerNames) > 0 {
		report("peer-names", replaced)
	}
}

// loadSharedCA signs the node's certificate, if it has --peer-ca-key. It needs the listeners, because the advertised
// addresses can depend on them.
func (r *nodeRun) loadSharedCA() error {
	c := r.config
	if c.TLS.PeerCAKey == "" {
		return nil
	}
	certificates, err := transport.LoadSharedCA(transport.SharedCAConfig{
		CertificateFile: c.TLS.PeerCA, KeyFile: c.TLS.PeerCAKey,
		Names:    c.signedNames(r.restAddr().String(), r.peers.Addr().String()),
		Admit:    r.tlsFiles.AdmitNodeCA,
		OnReload: r.publishSharedCA,
		Logger:   r.logger,
	})
	if err != nil {
		return markWrongCertificate(err)
	}
	r.metrics.AddCertificate("peer", certificates.ExpiresAt)
	r.metrics.AddCertificate("ca", certificates.AuthorityExpiresAt)
	r.security.certificates = certificates
	return nil
}

// followSharedCA writes ca.pem, and reloads the CA's files until ctx is done. It needs the data directory, which the
// store creates.
func (r *nodeRun) followSharedCA(ctx context.Context) {
	if r.config.TLS.PeerCAKey == "" {
		return
	}
	certificates := r.security.certificates
	r.publishSharedCA(certificates.SharedCA())
	r.background.Go(func() { certificates.WatchFiles(ctx) })
}

func (r *nodeRun) publishSharedCA(ca *pki.SharedCA) { r.config.writeAuthorities(ca.PEM(), r.logger) }

// signedNames returns the names for the certificate that the node signs. The arguments are its bound addresses.
func (c Config) signedNames(listen, peerListen string) pki.NodeNames {
	if !c.servesIssuedCertificate() {
		return pki.NodeNames{Node: c.Name}
	}
	rest, peer := c.advertisedAddrs(listen, peerListen)
	restHost, _, _ := net.SplitHostPort(rest) // Validate has checked the addresses
	peerHost, _, _ := net.SplitHostPort(peer)
	return pki.NodeNames{
		Node:          c.Name,
		Hosts:         slices.DeleteFunc(append([]string{restHost}, c.Addrs.AllowedHosts...), isUncertifiable),
		OptionalHosts: slices.DeleteFunc(append(c.certificateHosts(listen), peerHost), isUncertifiable),
	}
}

// operatorCAs returns httpapi.Config.OperatorCAs for a node with these certificates.
func (c Config) operatorCAs(certificates *transport.Certificates) func() []byte {
	switch {
	case !certificates.ProveNames():
		return nil
	case !c.servesIssuedCertificate():
		return func() []byte { return nil } // the node does not know who has signed --tls-cert
	}
	return func() []byte { return certificates.SharedCA().PEM() }
}
