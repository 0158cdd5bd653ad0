package listener

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"lockd/internal/testing/testca"
)

type certificatePaths struct{ Cert, Key, ClientCA string }

// certificateTest is a certificate in files, with the log of the node that serves it.
type certificateTest struct {
	*servedCertificate
	paths     certificatePaths
	t         *testing.T
	authority *testca.Authority
	logs      bytes.Buffer
}

func newCertificateTest(t *testing.T) *certificateTest {
	t.Helper()
	dir := t.TempDir()
	var c certificatePaths
	c.Cert, c.Key, c.ClientCA = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), filepath.Join(dir, "client-ca.pem")
	test := &certificateTest{paths: c, t: t, authority: testca.New(t)}
	test.authority.IssueFiles(c.Cert, c.Key, testca.Request{DNSNames: []string{"first"}})
	test.write(c.ClientCA, test.read(test.authority.File()))
	var err error
	if test.servedCertificate, err = loadServedCertificate(c.Cert, c.Key, zerolog.New(&test.logs)); err != nil {
		t.Fatal(err)
	}
	return test
}

func (c *certificateTest) read(file string) string {
	c.t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(text)
}

func (c *certificateTest) write(file, text string) {
	c.t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

func (c *certificateTest) roots() *x509.CertPool {
	c.t.Helper()
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(c.read(c.authority.File()))) {
		c.t.Fatal("the authority has no certificate")
	}
	return roots
}

func (c *certificateTest) httpClient() *http.Client {
	return &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: c.roots()}}}
}

func (c *certificateTest) listenerConfig() *tls.Config {
	return configSource(c.currentConfig).listenerConfig()
}

// reload looks at the files, as the node does at intervals.
func (c *certificateTest) reload() {
	if changed, err := c.files.Reload(); changed && err != nil {
		c.reportFailure(err)
	}
}

// wantServed connects, and checks the name in the certificate.
func (c *certificateTest) wantServed(name string) {
	c.t.Helper()
	client, server := net.Pipe()
	defer client.Close()
	defer server.Close()
	go tls.Server(server, c.listenerConfig()).Handshake()
	conn := tls.Client(client, &tls.Config{RootCAs: c.roots(), ServerName: "127.0.0.1", NextProtos: []string{"h2", "http/1.1"}})
	if err := conn.Handshake(); err != nil {
		c.t.Fatal(err)
	}
	state := conn.ConnectionState()
	if got := state.PeerCertificates[0].DNSNames[0]; got != name || state.NegotiatedProtocol != "http/1.1" {
		c.t.Errorf("the certificate names %s, want %s; protocol %s", got, name, state.NegotiatedProtocol)
	}
}

// wantLogged counts the lines since the last call that have a text.
func (c *certificateTest) wantLogged(count int, text string) {
	c.t.Helper()
	if got := strings.Count(c.logs.String(), text); got != count || strings.Count(c.logs.String(), "\n") != count {
		c.t.Errorf("%d lines with %q, want %d and no others:\n%s", got, text, count, c.logs.String())
	}
	c.logs.Reset()
}

func TestNewCertificateIsUsed(t *testing.T) {
	c := newCertificateTest(t)
	c.wantServed("first")
	c.reload()
	c.wantLogged(0, "files for TLS")
	earliest := time.Now().Add(time.Hour).Truncate(time.Second)
	c.authority.IssueFiles(c.paths.Cert, c.paths.Key, testca.Request{DNSNames: []string{"second"}, Lifetime: time.Hour})
	c.reload()
	c.reload()
	c.wantServed("second")
	c.wantLogged(1, "uses the new files")
	if latest := time.Now().Add(time.Hour); c.expiresAt().Before(earliest) || c.expiresAt().After(latest) {
		t.Errorf("expires at %v, want a time from %v to %v", c.expiresAt(), earliest, latest)
	}
}

func TestUnusableCertificateIsLoggedOnce(t *testing.T) {
	for name, spoil := range map[string]func(c *certificateTest){
		"another key": func(c *certificateTest) {
			c.authority.IssueFiles(filepath.Join(t.TempDir(), "other.pem"), c.paths.Key, testca.Request{})
		},
		"no file": func(c *certificateTest) {
			if err := os.Remove(c.paths.Cert); err != nil {
				t.Fatal(err)
			}
		},
		"half a file": func(c *certificateTest) { c.write(c.paths.Cert, c.read(c.paths.Cert)[:200]) },
		"expired": func(c *certificateTest) {
			c.authority.IssueFiles(c.paths.Cert, c.paths.Key, testca.Request{DNSNames: []string{"late"}, Lifetime: -time.Hour})
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCertificateTest(t)
			spoil(c)
			c.reload()
			c.reload()
			c.wantServed("first")
			c.wantLogged(1, "keeps the old certificate")
			c.authority.IssueFiles(c.paths.Cert, c.paths.Key, testca.Request{DNSNames: []string{"second"}})
			c.reload()
			c.wantServed("second")
			c.wantLogged(1, "uses the new files")
		})
	}
}

// A thousand connections that never begin a handshake keep no client out.
func TestIdleHandshakesAreClosedForNewConnections(t *testing.T) {
	c := newCertificateTest(t)
	s := startLimited(t, 20, func(l net.Listener) net.Listener { return tls.NewListener(l, c.listenerConfig()) })
	for range 1000 {
		conn, err := net.Dial("tcp", s.listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	resp, err := c.httpClient().Get("https://" + s.listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
}
