// Package testca issues certificates for tests.
package testca

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"lockd/internal/pki"
)

// Authority signs certificates.
type Authority struct {
	t      testing.TB
	signer *pki.Authority
}

// New creates an authority.
func New(t testing.TB) *Authority {
	t.Helper()
	signer, err := pki.NewAuthority(nil)
	check(t, err)
	return &Authority{t, signer}
}

// Request describes a certificate. Without a use, it is valid for servers and clients.
type Request struct {
	DNSNames []string
	URIs     []string
	Lifetime time.Duration // 0: an hour; negative: it has expired
	Use      []x509.ExtKeyUsage
	// ValidIn is the time until the certificate becomes valid; 0: it is valid.
	ValidIn time.Duration
}

// Issue signs a certificate for 127.0.0.1 and the requested names.
func (a *Authority) Issue(r Request) tls.Certificate {
	a.t.Helper()
	r.Lifetime = cmp.Or(r.Lifetime, time.Hour)
	template := &x509.Certificate{
		DNSNames: r.DNSNames, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, NotBefore: time.Now().Add(-48 * time.Hour), NotAfter: time.Now().Add(r.Lifetime), ExtKeyUsage: r.Use,
	}
	if r.ValidIn > 0 {
		template.NotBefore = time.Now().Add(r.ValidIn)
	}
	if r.Use == nil {
		template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	}
	for _, text := range r.URIs {
		uri, err := url.Parse(text)
		check(a.t, err)
		template.URIs = append(template.URIs, uri)
	}
	key, err := pki.NewNodeKey()
	check(a.t, err)
	leaf, err := a.signer.Sign(template, key.Public())
	check(a.t, err)
	return tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: key, Leaf: leaf}
}

// File returns a new file with the certificate of the authority.
func (a *Authority) File() string {
	a.t.Helper()
	path := filepath.Join(a.t.TempDir(), "ca.pem")
	check(a.t, os.WriteFile(path, pki.EncodeCertificates(a.signer.Certificate), 0o600))
	return path
}

// IssueFiles signs a certificate, and writes it and its key. It replaces existing files.
func (a *Authority) IssueFiles(certificateFile, keyFile string, r Request) {
	a.t.Helper()
	writeCertificate(a.t, certificateFile, keyFile, a.Issue(r))
}

func writeCertificate(t testing.TB, certificateFile, keyFile string, cert tls.Certificate) {
	t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	check(t, err)
	check(t, os.WriteFile(certificateFile, pki.EncodeCertificates(cert.Leaf), 0o600))
	check(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
}

// Files are the paths of PEM files.
type Files struct{ Certificate, Key, Authorities string }

// FilesIn returns the paths that WriteFiles uses in a directory.
func FilesIn(dir string) Files {
	return Files{Certificate: filepath.Join(dir, "node.crt"), Key: filepath.Join(dir, "node.key"), Authorities: filepath.Join(dir, "ca.crt")}
}

// WriteFiles writes a certificate, its key and the certificates of authorities into a
// directory, which it creates if necessary.
func WriteFiles(t testing.TB, dir string, cert tls.Certificate, authorities ...*Authority) Files {
	t.Helper()
	f := FilesIn(dir)
	check(t, os.MkdirAll(dir, 0o700))
	var trusted []byte
	for _, a := range authorities {
		trusted = append(trusted, pki.EncodeCertificates(a.signer.Certificate)...)
	}
	writeCertificate(t, f.Certificate, f.Key, cert)
	check(t, os.WriteFile(f.Authorities, trusted, 0o600))
	return f
}

// check fails the test if err is not nil.
func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
