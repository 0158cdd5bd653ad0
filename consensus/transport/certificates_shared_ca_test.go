package transport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/pki"
	"lockd/internal/testing/testca"
)

// signingNode is a node with --peer-ca-key.
type signingNode struct {
	*Certificates
	t       *testing.T
	dir     string
	log     logBuffer
	refuses atomic.Bool // in Admit
}

func newSigningNode(t *testing.T, name string, key *testca.CA, file ...*testca.CA) *signingNode {
	t.Helper()
	n := &signingNode{t: t, dir: t.TempDir()}
	n.write("ca.key", key.KeyPEM(t))
	n.write("ca.crt", testca.PEM(file...))
	var err error
	n.Certificates, err = LoadSharedCA(SharedCAConfig{
		CertificateFile: filepath.Join(n.dir, "ca.crt"), KeyFile: filepath.Join(n.dir, "ca.key"),
		Names: pki.NodeNames{Node: name}, Logger: zerolog.New(&n.log),
		Admit: n.admit, OnReload: func(*pki.SharedCA) {},
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *signingNode) admit(*pki.SharedCA) error {
	if n.refuses.Load() {
		return errors.New("related to client-ca")
	}
	return nil
}

func (n *signingNode) write(name, text string) {
	n.t.Helper()
	if err := os.WriteFile(filepath.Join(n.dir, name), []byte(text), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

func (n *signingNode) reload(name, text string) {
	n.t.Helper()
	n.write(name, text)
	if _, err := n.files.Reload(); err != nil {
		n.t.Fatal(err)
	}
}

// shakeHands returns the errors of both sides of a connection to the node with a name.
func shakeHands(client, server *Certificates, name string) (clientErr, serverErr error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err, err
	}
	served := make(chan error)
	go func() {
		conn, err := l.Accept()
		if err == nil {
			defer conn.Close()
			err = tls.Server(conn, server.serverConfig()).Handshake()
		}
		served <- err
	}()
	conn, clientErr := tls.Dial("tcp", l.Addr().String(), client.clientConfig(name, 0))
	if clientErr == nil {
		defer conn.Close()
	}
	l.Close()
	return clientErr, <-served
}

func wantConnected(t *testing.T, when string, n1, n2 *Certificates) {
	t.Helper()
	if err := errors.Join(errors.Join(shakeHands(n1, n2, "n2")), errors.Join(shakeHands(n2, n1, "n1"))); err != nil {
		t.Errorf("%s: %v", when, err)
	}
}

// wantDistrusted checks that n1 refuses n2's certificate in both roles, although n2 trusts n1.
func wantDistrusted(t *testing.T, who string, n1, n2 *Certificates) {
	t.Helper()
	asClient, _ := shakeHands(n1, n2, "n2")
	_, asServer := shakeHands(n2, n1, "n1")
	for _, err := range []error{asClient, asServer} {
		if !errors.As(err, new(x509.UnknownAuthorityError)) {
			t.Errorf("%s: got %v, want an unknown authority", who, err)
		}
	}
}

// withPeerCert returns a node with --peer-cert, whose certificate comes from the first CA, and is followed by all.
func withPeerCert(t *testing.T, name, trusted string, chain ...*testca.CA) *Certificates {
	t.Helper()
	leaf := testca.NewCA(t, testca.CARequest{Name: name, Issuer: chain[0], Edit: func(c *x509.Certificate) {
		c.IsCA, c.KeyUsage, c.DNSNames = false, 0, []string{name}
	}})
	files := &signingNode{t: t, dir: t.TempDir()}
	files.write("own.pem", testca.PEM(leaf)+testca.PEM(chain...)+leaf.KeyPEM(t))
	files.write("ca.crt", trusted)
	own := filepath.Join(files.dir, "own.pem")
	c, err := LoadCertificates(CertificateConfig{
		NodeName: name, CertificateFile: own, KeyFile: own, AuthorityFile: filepath.Join(files.dir, "ca.crt"),
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestPeersTrustOnlySigningCAs(t *testing.T) {
	root := testca.NewCA(t, testca.CARequest{Name: "root"})
	ca := testca.NewCA(t, testca.CARequest{Name: "lockd", Issuer: root})
	sibling := testca.NewCA(t, testca.CARequest{Name: "web", Issuer: root})
	child := testca.NewCA(t, testca.CARequest{Name: "clients", Issuer: ca})
	n1 := newSigningNode(t, "n1", ca, root, ca).Certificates

	wantConnected(t, "peer-cert of the same CA", n1, withPeerCert(t, "n2", testca.PEM(ca), ca))
	wantConnected(t, "a peer that trusts the root", n1, withPeerCert(t, "n2", testca.PEM(root), ca))
	// crypto/tls sends a chain only if it has a certificate from a CA that the server names, so all have child.
	wantDistrusted(t, "the issuer", n1, withPeerCert(t, "n2", testca.PEM(root), root, child))
	wantDistrusted(t, "a sibling", n1, withPeerCert(t, "n2", testca.PEM(root), sibling, child))
	wantDistrusted(t, "a CA below", n1, withPeerCert(t, "n2", testca.PEM(root), child, ca))
}

// Nodes get each step at different times, so a node must connect to one that is a step behind.
func TestSharedCAIsReplacedInSteps(t *testing.T) {
	old, next := testca.NewCA(t, testca.CARequest{Name: "lockd"}), testca.NewCA(t, testca.CARequest{Name: "lockd"})
	n1, n2 := newSigningNode(t, "n1", old, old), newSigningNode(t, "n2", old, old)
	for _, step := range []struct{ name, file, text string }{
		{"trust both", "ca.crt", testca.PEM(old, next)},
		{"sign with the new key", "ca.key", next.KeyPEM(t)},
		{"trust only the new CA", "ca.crt", testca.PEM(next)},
	} {
		for _, n := range []*signingNode{n1, n2} {
			n.reload(step.file, step.text)
			wantConnected(t, step.name, n1.Certificates, n2.Certificates)
		}
	}
	wantDistrusted(t, "the old key", n1.Certificates, newSigningNode(t, "n2", old, old, next).Certificates)
}

func TestRenewedCAKeepsConnections(t *testing.T) {
	old := testca.NewCA(t, testca.CARequest{Name: "lockd"})
	renewed := testca.NewCA(t, testca.CARequest{Name: "lockd", Key: old.Key, Edit: func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().Add(-time.Minute), time.Now().Add(100*time.Hour)
	}})
	n1, n2 := newSigningNode(t, "n1", old, old), newSigningNode(t, "n2", old, old)
	own, _ := n2.Own()
	conn := &inboundConnection{
		isEncrypted: true, certificates: []*x509.Certificate{own.Leaf}, openedAt: time.Now().Add(-30 * time.Minute),
	}
	n1.reload("ca.crt", testca.PEM(renewed))
	if !n1.accepts(n1.current.Load(), conn) {
		t.Error("a connection that is older than the renewed CA is closed")
	}
	wantConnected(t, "one node has the renewed CA", n1.Certificates, n2.Certificates)
	if want := renewed.Certificate.NotAfter; !n1.ExpiresAt().Equal(want) || !n1.AuthorityExpiresAt().Equal(want) {
		t.Errorf("the certificate expires at %v, and the CA at %v, want %v", n1.ExpiresAt(), n1.AuthorityExpiresAt(), want)
	}
}

func TestUnusableSharedCAChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, next := testca.NewCA(t, testca.CARequest{Name: "old"}), testca.NewCA(t, testca.CARequest{Name: "next"})
		n := newSigningNode(t, "n1", old, old)
		check := func(want *testca.CA, logged string) {
			t.Helper()
			synctest.Sleep(time.Minute)
			if got := n.SharedCA().Own(); !got.Equal(want.Certificate) || strings.Count(n.log.String(), logged) != 1 {
				t.Errorf("signed by %s; want %q once in the log: %s", got.Subject, logged, n.log.String())
			}
		}
		n.refuses.Store(true)
		go n.WatchFiles(t.Context())
		n.write("ca.key", next.KeyPEM(t))
		check(old, "fits no certificate")
		n.write("ca.crt", testca.PEM(old, next))
		check(old, "related to client-ca")
		n.refuses.Store(false)
		check(next, `"signed_by":"CN=next","trusts":["CN=old","CN=next"]`)
	})
}
