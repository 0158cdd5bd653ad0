package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"time"

	"lockd/internal/pki"
)

// certificateAuthority signs the certificates of all servers, so that TLS costs them the same. It is nil with --open.
type certificateAuthority struct {
	signer *pki.Authority
}

func newCertificateAuthority(h *harness) *certificateAuthority {
	signer, err := pki.NewAuthority(nil)
	h.check(err)
	return &certificateAuthority{signer}
}

// certificateFiles are the paths of PEM files.
type certificateFiles struct{ ca, certificate, key string }

// issue writes a certificate for a node on loopback, its key and the CA's certificate into dir.
func (ca *certificateAuthority) issue(h *harness, dir, name string) certificateFiles {
	key, err := pki.NewNodeKey()
	h.check(err)
	certificate, err := ca.signer.Sign(&x509.Certificate{
		DNSNames: []string{name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: ca.signer.Certificate.NotBefore, NotAfter: time.Now().AddDate(1, 0, 0),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, key.Public())
	h.check(err)
	encodedKey, err := x509.MarshalPKCS8PrivateKey(key)
	h.check(err)
	write := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		h.check(os.WriteFile(path, content, 0o600))
		return path
	}
	return certificateFiles{
		ca:          write("ca.crt", pki.EncodeCertificates(ca.signer.Certificate)),
		certificate: write("node.crt", pki.EncodeCertificates(certificate)),
		key:         write("node.key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encodedKey})),
	}
}

// clientConfig returns a configuration that trusts only ca, or nil if ca is nil.
func (ca *certificateAuthority) clientConfig() *tls.Config {
	if ca == nil {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca.signer.Certificate)
	return &tls.Config{RootCAs: roots}
}

// url returns the URL of a server on addr: with HTTPS, unless ca is nil.
func (ca *certificateAuthority) url(addr string) string {
	if ca == nil {
		return "http://" + addr
	}
	return "https://" + addr
}
