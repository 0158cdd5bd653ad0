package testca

import (
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"testing"
	"time"

	"lockd/internal/pki"
)

// CA is an operator's CA, whose key a test can give to nodes.
type CA struct {
	Certificate *x509.Certificate
	Key         crypto.Signer
}

// CARequest describes a CA. It is valid from an hour ago, for a day.
type CARequest struct {
	Name   string
	Issuer *CA                     // nil: it is a root
	Key    crypto.Signer           // nil: a new one
	Edit   func(*x509.Certificate) // changes the template, if it is set
}

// NewCA creates a CA. With the name and the key of another one, it renews that one.
func NewCA(t testing.TB, r CARequest) *CA {
	t.Helper()
	if r.Key == nil {
		key, err := pki.NewNodeKey()
		check(t, err)
		r.Key = key
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: r.Name}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
	}
	if r.Edit != nil {
		r.Edit(template)
	}
	if r.Issuer == nil {
		r.Issuer = &CA{template, r.Key}
	}
	raw, err := x509.CreateCertificate(rand.Reader, template, r.Issuer.Certificate, r.Key.Public(), r.Issuer.Key)
	check(t, err)
	certificate, err := x509.ParseCertificate(raw)
	check(t, err)
	return &CA{certificate, r.Key}
}

// KeyPEM returns the CA's key in PKCS #8.
func (ca *CA) KeyPEM(t testing.TB) string {
	t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(ca.Key)
	check(t, err)
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
}

// PEM returns a file with the certificates of CAs.
func PEM(cas ...*CA) string {
	var text []byte
	for _, ca := range cas {
		text = append(text, pki.EncodeCertificates(ca.Certificate)...)
	}
	return string(text)
}
