package pki

import (
	"crypto/x509"
	"testing"
	"testing/synctest"
	"time"
)

// signedAt returns a new CA, and a certificate from it, as a machine creates them whose clock shows a time.
func signedAt(t *testing.T, clock time.Time, r NodeRequest) (ca *Authority, leaf *x509.Certificate) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(clock)) // a bubble begins in 2000
		key, err := NewNodeKey()
		if err != nil {
			t.Fatal(err)
		}
		ca, r.PublicKey = newAuthority(t, nil), key.Public()
		chain, err := ca.IssueNodeCertificate(r)
		if err != nil {
			t.Fatal(err)
		}
		if leaf, err = x509.ParseCertificate(chain[0]); err != nil {
			t.Fatal(err)
		}
	})
	return ca, leaf
}

func TestCertificatesUnderWrongClocks(t *testing.T) {
	right := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	ordinary, provisional := NodeRequest{Lifetime: NodeLifetime}, NodeRequest{IsProvisional: true}
	for _, c := range []struct {
		name             string
		signer, verifier time.Time
		request          NodeRequest
		isValid          bool
	}{
		{"the signer is some days ahead", right.AddDate(0, 0, 5), right, ordinary, true},
		{"the signer is years ahead", right.AddDate(10, 0, 0), right, ordinary, true},
		{"the verifier has booted in 1970", right, time.Unix(5, 0), ordinary, true},
		{"the signer of a CA and a first certificate is decades behind", right.AddDate(-29, 0, 0), right, provisional, true},
		{"the certificate has expired", right, right.Add(NodeLifetime + time.Second), ordinary, false},
	} {
		ca, leaf := signedAt(t, c.signer, c.request)
		roots := x509.NewCertPool()
		roots.AddCert(ca.Certificate)
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: c.verifier}); (err == nil) != c.isValid {
			t.Errorf("%s: %v", c.name, err)
		}
		if got := ca.IsProvisional(leaf); got != c.request.IsProvisional {
			t.Errorf("%s: IsProvisional returns %t", c.name, got)
		}
	}
}
