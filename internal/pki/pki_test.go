package pki

import (
	"crypto/x509"
	"testing"
	"time"
)

func newAuthority(t *testing.T, replaced *Authority) *Authority {
	t.Helper()
	return storedAuthority(t, func() (*Authority, error) { return NewAuthority(replaced) })
}

// storedAuthority creates an authority, and returns it as a node reads it from the cluster's state.
func storedAuthority(t *testing.T, create func() (*Authority, error)) *Authority {
	t.Helper()
	a, err := create()
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := a.Encode()
	if err != nil {
		t.Fatal(err)
	}
	if a, err = ParseAuthority(encoded); err != nil {
		t.Fatal(err)
	}
	return a
}

// verifyNode checks a node's certificate as another process does that trusts one authority.
func verifyNode(t *testing.T, chain [][]byte, trusted *Authority, host string) error {
	t.Helper()
	key, err := NewNodeKey()
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ParseChain(chain, key)
	if err != nil {
		t.Fatal(err)
	}
	roots, intermediates := x509.NewCertPool(), x509.NewCertPool()
	roots.AddCert(trusted.Certificate)
	for _, raw := range chain[1:] {
		c, err := x509.ParseCertificate(raw)
		if err != nil {
			t.Fatal(err)
		}
		intermediates.AddCert(c)
	}
	if id := RaftID(cert.Leaf); id != 7 {
		t.Errorf("the certificate names the raft id %d", id)
	}
	_, err = cert.Leaf.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, DNSName: host, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	return err
}

func TestNodeCertificatesOfSuccessiveAuthorities(t *testing.T) {
	first := newAuthority(t, nil)
	second := newAuthority(t, first)
	stranger := newAuthority(t, nil)
	restored := storedAuthority(t, second.NewSuccessor)
	oftenRestored := restored
	for range maxCrossCertificates {
		oftenRestored = storedAuthority(t, oftenRestored.NewSuccessor)
	}
	issue := func(a *Authority) [][]byte {
		key, err := NewNodeKey()
		if err != nil {
			t.Fatal(err)
		}
		chain, err := a.IssueNodeCertificate(NodeRequest{ClusterID: "ABC234", RaftID: 7, PublicKey: key.Public(), Hosts: []string{"n1.example", "10.0.0.1"}, Lifetime: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		return chain
	}
	for _, tc := range []struct {
		name            string
		issuer, trusted *Authority
		host            string
		accepted        bool
	}{
		{"its own authority", first, first, "n1.example", true},
		{"by address", first, first, "10.0.0.1", true},
		{"another host", first, first, "n2.example", false},
		{"a new authority, for one who trusts only the old one", second, first, "n1.example", true},
		{"a new authority", second, second, "n1.example", true},
		{"the old authority, for one who trusts only the new one", first, second, "n1.example", false},
		{"a successor", restored, second, "n1.example", true},
		{"a successor, for one who has missed a rotation", restored, first, "n1.example", true},
		{"the predecessor, for one who trusts only the successor", second, restored, "n1.example", false},
		{"the longest chain", oftenRestored, restored, "n1.example", true},
		{"beyond the longest chain", oftenRestored, second, "n1.example", false},
		{"a stranger", stranger, first, "n1.example", false},
	} {
		if err := verifyNode(t, issue(tc.issuer), tc.trusted, tc.host); (err == nil) != tc.accepted {
			t.Errorf("%s: %v", tc.name, err)
		}
	}
}

func TestOtherCertificatesNameNoNode(t *testing.T) {
	if id := RaftID(newAuthority(t, nil).Certificate); id != 0 {
		t.Errorf("the authority itself names raft id %d", id)
	}
}
