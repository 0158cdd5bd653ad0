package pki_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"lockd/internal/pki"
	"lockd/internal/testing/testca"
)

var n1 = pki.NodeNames{Node: "n1", Hosts: []string{"n1.example.com"}, OptionalHosts: []string{"localhost", "127.0.0.1"}}

func newCA(t *testing.T, name string, issuer *testca.CA) *testca.CA {
	t.Helper()
	return testca.NewCA(t, testca.CARequest{Name: name, Issuer: issuer})
}

func editedCA(t *testing.T, edit func(*x509.Certificate)) *testca.CA {
	t.Helper()
	return testca.NewCA(t, testca.CARequest{Name: "edited", Edit: edit})
}

func parse(t *testing.T, certificates, key string) *pki.SharedCA {
	t.Helper()
	ca, err := pki.ParseSharedCA([]byte(certificates), []byte(key))
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func issue(t *testing.T, ca *pki.SharedCA, names pki.NodeNames) tls.Certificate {
	t.Helper()
	own, omitted, err := ca.Issue(names)
	if err != nil || len(omitted) > 0 {
		t.Fatalf("omitted %v: %v", omitted, err)
	}
	return own
}

// verifyAsClient checks a node's chain as a client does that trusts one CA.
func verifyAsClient(own tls.Certificate, trusted *testca.CA, host string) error {
	sent, err := x509.ParseCertificates(slices.Concat(own.Certificate...))
	if err != nil {
		return err
	}
	options := x509.VerifyOptions{DNSName: host, Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	options.Roots.AddCert(trusted.Certificate)
	for _, c := range sent[1:] {
		options.Intermediates.AddCert(c)
	}
	_, err = sent[0].Verify(options)
	return err
}

func block(kind string, content []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content}))
}

func TestSharedCAAcceptsFilesAsToolsWriteThem(t *testing.T) {
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	withKey := func(key crypto.Signer) *testca.CA { return testca.NewCA(t, testca.CARequest{Name: "ca", Key: key}) }
	withRSA, withEC := withKey(rsaKey), withKey(nil)
	withEd25519 := withKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	withoutUsage := editedCA(t, func(c *x509.Certificate) { c.KeyUsage = 0 })
	sec1, err := x509.MarshalECPrivateKey(withEC.Key.(*ecdsa.PrivateKey))
	if err != nil {
		t.Fatal(err)
	}
	const p256 = "\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07"
	for name, tt := range map[string]struct {
		ca  *testca.CA
		key string
	}{
		"PKCS #1":            {withRSA, block("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey))},
		"RSA in PKCS #8":     {withRSA, withRSA.KeyPEM(t)},
		"SEC 1":              {withEC, block("EC PRIVATE KEY", sec1)},
		"SEC 1 with a curve": {withEC, block("EC PARAMETERS", []byte(p256)) + block("EC PRIVATE KEY", sec1)},
		"ECDSA in PKCS #8":   {withEC, withEC.KeyPEM(t)},
		"Ed25519":            {withEd25519, withEd25519.KeyPEM(t)},
		"without a keyUsage": {withoutUsage, withoutUsage.KeyPEM(t)},
	} {
		t.Run(name, func(t *testing.T) {
			certificate := testca.PEM(tt.ca)
			fromWindows := func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n") }
			for _, files := range [][2]string{
				{certificate, tt.key},
				{certificate + tt.key, certificate + tt.key},
				{fromWindows(tt.key) + fromWindows(certificate), fromWindows(tt.key)},
				{"subject=CN = ca\n" + strings.TrimSpace(certificate), "Bag Attributes\n" + strings.TrimSpace(tt.key)},
			} {
				ca := parse(t, files[0], files[1])
				if got := string(ca.PEM()); got != certificate {
					t.Errorf("clients would get %q", got)
				}
				own := issue(t, ca, n1)
				for _, host := range []string{"n1", "n1.example.com", "localhost", "127.0.0.1"} {
					if err := verifyAsClient(own, tt.ca, host); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
}

func TestSigningCAsAreThoseThatHaveIssuedNoOther(t *testing.T) {
	root := newCA(t, "root", nil)
	middle := newCA(t, "middle", root)
	own, next, sameName := newCA(t, "own", middle), newCA(t, "next", root), newCA(t, "own", nil)
	for _, tt := range []struct{ file, want []*testca.CA }{
		{[]*testca.CA{own, middle, root}, []*testca.CA{own}},
		{[]*testca.CA{root, middle, own}, []*testca.CA{own}},
		{[]*testca.CA{middle, own, root, middle}, []*testca.CA{own}},
		{[]*testca.CA{own, middle}, []*testca.CA{own}},
		{[]*testca.CA{next, root, own, middle, root}, []*testca.CA{next, own}},
		{[]*testca.CA{sameName, own, middle}, []*testca.CA{sameName, own}},
	} {
		ca := parse(t, testca.PEM(tt.file...), own.KeyPEM(t))
		if string(pki.EncodeCertificates(ca.Signers()...)) != testca.PEM(tt.want...) {
			for _, c := range ca.Signers() {
				t.Errorf("a file with %d CAs has the signing CA %s, issued by %s", len(tt.file), c.Subject, c.Issuer)
			}
			t.Fail()
		}
		for _, trusted := range []*testca.CA{own, middle, root} {
			if err := verifyAsClient(issue(t, ca, n1), trusted, "n1"); err != nil {
				t.Errorf("a client that trusts %s: %v", trusted.Certificate.Subject, err)
			}
		}
	}
}

func TestIssuerIsNeverASigningCA(t *testing.T) {
	root := newCA(t, "root", nil)
	// The OIDs of ECDSA with SHA-256 and with SHA-224, which Go lacks, as it lacks OpenSSL's default for RSA-PSS.
	const known, unknown = "\x2a\x86\x48\xce\x3d\x04\x03\x02", "\x2a\x86\x48\xce\x3d\x04\x03\x01"
	own := newCA(t, "own", root)
	// To OpenSSL, names that differ in case are equal.
	respelled := testca.NewCA(t, testca.CARequest{Name: "ROOT", Key: root.Key})
	for name, file := range map[string]string{
		"an unknown algorithm": testca.PEM(root) +
			block("CERTIFICATE", []byte(strings.ReplaceAll(string(own.Certificate.Raw), known, unknown))),
		"another spelling": testca.PEM(respelled, own),
	} {
		if signers := parse(t, file, own.KeyPEM(t)).Signers(); len(signers) != 1 {
			t.Errorf("with %s, the nodes trust %s", name, signers[0].Subject)
		}
	}
}

func TestSharedCAExpiresWithItsChain(t *testing.T) {
	root := editedCA(t, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(2 * time.Hour) })
	old := testca.NewCA(t, testca.CARequest{Name: "ca", Issuer: root, Edit: func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(-time.Minute)
	}})
	renewed := testca.NewCA(t, testca.CARequest{Name: "ca", Issuer: root, Key: old.Key})
	for _, file := range []string{testca.PEM(old, renewed, root), testca.PEM(renewed, root, old)} {
		ca := parse(t, file, old.KeyPEM(t))
		if got := issue(t, ca, n1).Leaf.NotAfter; !got.Equal(renewed.Certificate.NotAfter) {
			t.Errorf("the node's certificate expires at %v, not with the renewed CA", got)
		}
		if got := ca.ExpiresAt(); !got.Equal(root.Certificate.NotAfter) {
			t.Errorf("the CA expires at %v, not with its root", got)
		}
	}
}

func TestUselessSharedCAs(t *testing.T) {
	root, other := newCA(t, "root", nil), newCA(t, "other", nil)
	certificate, key := testca.PEM(root), root.KeyPEM(t)
	edited := func(edit func(*x509.Certificate)) [2]string {
		ca := editedCA(t, edit)
		return [2]string{testca.PEM(ca), ca.KeyPEM(t)}
	}
	expire := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }
	below := func(edit func(*x509.Certificate)) [2]string {
		issuer := editedCA(t, edit)
		ca := newCA(t, "below", issuer)
		return [2]string{testca.PEM(ca, issuer), ca.KeyPEM(t)}
	}
	exclude := func(name string) func(*x509.Certificate) {
		return func(c *x509.Certificate) { c.ExcludedDNSDomains = []string{name} }
	}
	oldEncryption := pem.EncodeToMemory(&pem.Block{
		Type: "RSA PRIVATE KEY", Headers: map[string]string{"Proc-Type": "4,ENCRYPTED"}, Bytes: []byte("x"),
	})
	for _, tt := range []struct {
		files [2]string
		want  string
	}{
		{[2]string{"", key}, "peer-ca: the file has no certificate"},
		{[2]string{key, certificate}, "peer-ca: the file has no certificate"},
		{[2]string{certificate + testca.PEM(other)[:200], key}, "peer-ca: a PEM block is damaged"},
		{[2]string{strings.TrimSpace(certificate) + testca.PEM(other), key}, "peer-ca: a PEM block is damaged"},
		{[2]string{certificate + block("CERTIFICATE", []byte("x")), key}, "peer-ca: certificate 2: "},
		{[2]string{certificate, certificate}, "peer-ca-key: the file has no private key"},
		{[2]string{certificate, key + other.KeyPEM(t)}, "peer-ca-key: the file has 2 private keys"},
		{[2]string{certificate, block("ENCRYPTED PRIVATE KEY", []byte("x"))}, "peer-ca-key: the key is encrypted"},
		{[2]string{certificate, string(oldEncryption)}, "peer-ca-key: the key is encrypted"},
		{[2]string{certificate, block("OPENSSH PRIVATE KEY", []byte("x"))}, "cannot sign with this OPENSSH PRIVATE KEY"},
		{[2]string{certificate, block("PRIVATE KEY", []byte("x"))}, "peer-ca-key: lockd needs an RSA"},
		{[2]string{certificate, other.KeyPEM(t)}, "peer-ca-key: the key fits no certificate"},
		{[2]string{testca.PEM(root, newCA(t, "next", root)), key}, `"CN=root", which has issued another CA`},
		{edited(func(c *x509.Certificate) { c.IsCA = false }), `peer-ca: "CN=edited" is not a CA`},
		{edited(func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageDigitalSignature }), "lacks keyCertSign"},
		{edited(func(c *x509.Certificate) { c.Subject.CommonName = "" }), "has no subject"},
		{edited(expire), `"CN=edited" has expired at`},
		{below(expire), `"CN=edited" has expired at`},
		{edited(func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) }), "check the clock"},
		{edited(exclude("n1")), `DNS name "n1" is excluded`},
		{below(exclude("example.com")), "peer-ca: name constraints must permit"},
		{below(func(c *x509.Certificate) { c.MaxPathLenZero = true }), "path length"},
		{
			edited(func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }),
			"valid for servers and for clients",
		},
	} {
		ca, err := pki.ParseSharedCA([]byte(tt.files[0]), []byte(tt.files[1]))
		if err == nil {
			_, _, err = ca.Issue(n1)
		}
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("got %v, want %q", err, tt.want)
		}
	}
}

func TestNameConstraintsCostOnlyOptionalHosts(t *testing.T) {
	root := editedCA(t, func(c *x509.Certificate) {
		c.PermittedDNSDomains = []string{"example.com"}
		c.PermittedIPRanges = []*net.IPNet{{IP: net.IP{127, 0, 0, 0}, Mask: net.CIDRMask(8, 32)}}
	})
	ca := newCA(t, "ca", root)
	own, omitted, err := parse(t, testca.PEM(ca, root), ca.KeyPEM(t)).Issue(pki.NodeNames{
		Node: "n1.example.com", Hosts: []string{"lockd.example.com"},
		OptionalHosts: []string{"localhost", "127.0.0.1", "::1"},
	})
	if err != nil || !slices.Equal(omitted, []string{"localhost", "::1"}) {
		t.Fatalf("omitted %v: %v", omitted, err)
	}
	for _, host := range []string{"n1.example.com", "lockd.example.com", "127.0.0.1"} {
		if err := verifyAsClient(own, root, host); err != nil {
			t.Error(err)
		}
	}
}

func TestNodeNamedLikeAnAddress(t *testing.T) {
	ca := newCA(t, "ca", nil)
	own := issue(t, parse(t, testca.PEM(ca), ca.KeyPEM(t)), pki.NodeNames{Node: "10.0.0.1", Hosts: []string{"10.0.0.1"}})
	if !slices.Equal(own.Leaf.DNSNames, []string{"10.0.0.1"}) || len(own.Leaf.IPAddresses) != 1 {
		t.Errorf("names %v, addresses %v", own.Leaf.DNSNames, own.Leaf.IPAddresses)
	}
}

func TestClientCAsAreSeparate(t *testing.T) {
	root := newCA(t, "root", nil)
	middle := newCA(t, "middle", root)
	own, next := newCA(t, "own", middle), newCA(t, "next", nil)
	nodes := parse(t, testca.PEM(own, middle, next), own.KeyPEM(t))
	for _, tt := range []struct {
		client *testca.CA
		want   string // in the error; "" for none
	}{
		{newCA(t, "own", nil), ""},
		{newCA(t, "sibling", middle), ""},
		{own, "is a signing CA"},
		{next, "is a signing CA"},
		{testca.NewCA(t, testca.CARequest{Name: "renamed", Key: own.Key}), "is a signing CA"},
		{middle, "is above"},
		{root, "is above"},
		{newCA(t, "child", own), "is below"},
		{newCA(t, "child", next), "is below"},
	} {
		clients := []*x509.Certificate{newCA(t, "clients", nil).Certificate, tt.client.Certificate}
		var nodesFirst, clientsFirst pki.Separation
		if nodesFirst.AdmitNodeCA(nodes) != nil || clientsFirst.AdmitClientCAs(clients) != nil {
			t.Fatal("one side alone is refused")
		}
		for _, err := range []error{nodesFirst.AdmitClientCAs(clients), clientsFirst.AdmitNodeCA(nodes)} {
			if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%s: got %v, want %q", tt.client.Certificate.Subject, err, tt.want)
			}
		}
		if err := nodesFirst.AdmitNodeCA(nodes); err != nil {
			t.Errorf("a refused client-ca counts: %v", err)
		}
	}
}
